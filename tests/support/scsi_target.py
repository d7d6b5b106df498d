"""A LUN that implements the persistent reservations of SPC-3, of the type "write exclusive, registrants only"."""

import struct

from hasys.linux.disks.scsi import ScsiError

GOOD, CHECK_CONDITION, CONFLICT = 0x00, 0x02, 0x18
Answer = tuple[int, bytes, bytes]


def check_condition(sense_key: int, code: int) -> Answer:
    return CHECK_CONDITION, struct.pack("BxB9xB", 0x70, sense_key, code), b""


class FakeLun:
    """Each path, of whichever machine, has a name of its own."""

    def __init__(self) -> None:
        self.keys: dict[str, int] = {}
        self.holder = ""
        self.down: set[str] = set()
        self.unknown_actions: set[int] = set()
        self.is_supported = self.can_persist = True
        self.persists = False

    def accepts_writes(self, path: str) -> bool:
        return not self.holder or path in self.keys

    def execute(self, path: str, command: bytes, data: bytes) -> Answer:
        """Take the place of ``ScsiPath._execute``."""
        if path in self.down:
            raise ScsiError(f"{path}: transport error")
        if not self.is_supported:
            return check_condition(5, 0x20)
        if command[0] == 0x5E:
            if command[1] == 0:
                body = b"".join(struct.pack(">Q", key) for key in self.keys.values())
            else:
                body = struct.pack(">Q5xB2x", self.keys[self.holder], 5) if self.holder else b""
            return GOOD, b"", struct.pack(">4xI", len(body)) + body
        key, other, persists = struct.unpack(">QQ4xB3x", data)
        if command[1] in self.unknown_actions or (persists and not self.can_persist):
            return check_condition(5, 0x24)
        return self._change(path, command[1], key, other, persists=bool(persists)), b"", b""

    def _change(self, path: str, action: int, key: int, other: int, *, persists: bool) -> int:
        if action != 6 and self.keys.get(path) != key:
            return CONFLICT
        if action in (0, 6):
            self.persists = persists
            self.keys = {name: value for name, value in {**self.keys, path: other}.items() if value}
            self.holder = self.holder if self.holder in self.keys else ""
        elif action == 1:
            if self.holder not in ("", path):
                return CONFLICT
            self.holder = path
        elif action == 3:
            self.keys, self.holder = {}, ""
        else:
            if other not in self.keys.values():
                return CONFLICT
            self.holder = path if self.keys.get(self.holder) == other else self.holder
            self.keys = {name: value for name, value in self.keys.items() if value != other}
        return GOOD
