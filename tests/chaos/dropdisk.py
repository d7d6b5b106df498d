"""The memory of a disk that loses power: what was synced stays; of the rest any pages, and any first changes of names.

Pure: no mount, no process. ``dropfs`` puts it behind a real mount point.
"""

from __future__ import annotations

import random
from dataclasses import dataclass, field

PAGE_BYTES = 4096
ROOT_INODE = 1


@dataclass(eq=False)
class LossyFile:
    """Content as programs see it, and as it was when it was synced last."""

    inode: int
    mode: int
    content: bytearray = field(default_factory=bytearray)
    synced: bytes = b""

    def write(self, offset: int, data: bytes) -> None:
        """Also beyond the end."""
        self.truncate(max(len(self.content), offset + len(data)))
        self.content[offset : offset + len(data)] = data

    def truncate(self, size: int) -> None:
        """Cut, or make longer with zeros."""
        if size < len(self.content):
            del self.content[size:]
        else:
            self.content.extend(bytes(size - len(self.content)))

    def lose_power(self, rng: random.Random) -> None:
        """The power fails: each page is the old one or the new one, the length is the old one or some newer one."""
        new, old = bytes(self.content), self.synced
        if new == old:
            return
        size = rng.choice((len(old), len(new), rng.randint(min(len(old), len(new)), max(len(old), len(new)))))
        surviving = bytearray(size)
        for offset in range(0, size, PAGE_BYTES):
            source = rng.choice((old, new))[offset : min(offset + PAGE_BYTES, size)]
            surviving[offset : offset + len(source)] = source
        self.content, self.synced = surviving, bytes(surviving)


class LossyDisk:
    """One flat folder."""

    def __init__(self) -> None:
        self.names: dict[str, LossyFile] = {}
        self._name_history: list[dict[str, LossyFile]] = [{}]
        """The synced state of the names, then the state after each change since."""
        self._next_inode = ROOT_INODE + 1
        self.ignore_sync = False
        """Sync does nothing: to see whether a test would notice."""

    def create(self, name: str, mode: int) -> LossyFile:
        """A new empty file."""
        file = LossyFile(self._next_inode, mode)
        self._next_inode += 1
        self._set_names({**self.names, name: file})
        return file

    def rename(self, old: str, new: str) -> None:
        """Raises KeyError."""
        names = dict(self.names)
        names[new] = names.pop(old)
        self._set_names(names)

    def unlink(self, name: str) -> None:
        """Raises KeyError."""
        names = dict(self.names)
        del names[name]
        self._set_names(names)

    def _set_names(self, names: dict[str, LossyFile]) -> None:
        self.names = names
        self._name_history.append(names)

    def sync(self, file: LossyFile) -> None:
        """The content of the file stays."""
        if not self.ignore_sync:
            file.synced = bytes(file.content)

    def sync_names(self) -> None:
        """The names stay."""
        if not self.ignore_sync:
            self._name_history = [self.names]

    def lose_power(self, rng: random.Random) -> int:
        """Forget; answers how many files are not what programs last saw."""
        before = {name: bytes(file.content) for name, file in self.names.items()}
        self.names = dict(rng.choice(self._name_history))
        self._name_history = [self.names]
        for file in {id(f): f for f in self.names.values()}.values():
            file.lose_power(rng)
        after = {name: bytes(file.content) for name, file in self.names.items()}
        return sum(before.get(name) != after.get(name) for name in before.keys() | after.keys())
