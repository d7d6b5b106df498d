"""An in-memory disk that may lose unsynced data when the power is cut."""

import random
from dataclasses import dataclass, field


class PowerCut(Exception):
    """The machine lost power in the middle of a disk job."""


@dataclass
class _File:
    content: bytes = b""
    synced: bytes = b""
    overwritten: list[tuple[int, bytes]] = field(default_factory=list)
    """The overwrites since the last sync. Each of them can be lost independently."""


class SimulatedDisk:
    """A stand-in for ``hasys.store.log.file_operations.LogDirectory``.

    ``operations_until_crash`` is the number of operations that succeed before the machine loses power.
    """

    def __init__(self) -> None:
        self._names: dict[str, _File] = {}
        self._possible_listings: list[dict[str, _File]] = [{}]
        """The states that the directory can have after a power cut: the last synced one, and one more for each later
        change.
        """
        self.operations_until_crash: int | None = None
        self.operations = 0

    def _count_operation(self) -> None:
        self.operations += 1
        if self.operations_until_crash is not None:
            if self.operations_until_crash == 0:
                raise PowerCut
            self.operations_until_crash -= 1

    def read(self, name: str) -> bytes | None:
        file = self._names.get(name)
        return None if file is None else file.content

    def create(self, name: str, data: bytes) -> None:
        self._count_operation()
        self._names = {**self._names, name: _File(content=data)}
        self._possible_listings.append(self._names)

    def append(self, name: str, data: bytes) -> None:
        self._count_operation()
        self._names[name].content += data

    def overwrite(self, name: str, offset: int, data: bytes) -> None:
        self._count_operation()
        file = self._names[name]
        file.content = _overwrite(file.content, offset, data)
        file.overwritten.append((offset, data))

    def sync(self, name: str) -> None:
        self._count_operation()
        file = self._names[name]
        file.synced = file.content
        file.overwritten.clear()

    def rename(self, old: str, new: str) -> None:
        self._count_operation()
        names = dict(self._names)
        names[new] = names.pop(old)
        self._names = names
        self._possible_listings.append(names)

    def sync_directory(self) -> None:
        self._count_operation()
        self._possible_listings = [self._names]

    def power_cut(self, rng: random.Random) -> None:
        """Keep the synced data and a random prefix of the rest, which may be partly corrupted."""
        self.operations_until_crash = None
        names = dict(rng.choice(self._possible_listings))
        for file in {id(f): f for f in names.values()}.values():
            file.content = _content_after_power_cut(file, rng)
            file.synced = file.content
            file.overwritten.clear()
        self._names = names
        self._possible_listings = [names]

    def wipe(self) -> None:
        """Replace the disk with an empty one."""
        self.__init__()  # type: ignore[misc]

    def corrupt(self, name: str, offset: int) -> None:
        """Flip one byte of synced data."""
        file = self._names[name]
        content = bytearray(file.content)
        content[offset] ^= 0xFF
        file.content = file.synced = bytes(content)


def _overwrite(content: bytes, offset: int, data: bytes) -> bytes:
    assert offset + len(data) <= len(content)
    return content[:offset] + data + content[offset + len(data) :]


def _content_after_power_cut(file: _File, rng: random.Random) -> bytes:
    if file.overwritten:
        return _partly_overwritten(file, rng)
    assert file.content.startswith(file.synced) or not file.synced
    tail = file.content[len(file.synced) :]
    surviving = bytearray(tail[: rng.randint(0, len(tail))])
    if surviving and rng.random() < 0.5:
        hole = rng.randrange(len(surviving))
        surviving[hole : hole + 512] = bytes(len(surviving[hole : hole + 512]))
    return file.synced + bytes(surviving)


def _partly_overwritten(file: _File, rng: random.Random) -> bytes:
    """Apply a random subset of the unsynced overwrites. The last one may leave garbage."""
    content = file.synced
    for offset, data in file.overwritten:
        if rng.random() < 0.5:
            content = _overwrite(content, offset, data)
    offset, data = file.overwritten[-1]
    return _overwrite(content, offset, rng.randbytes(len(data))) if rng.random() < 0.2 else content
