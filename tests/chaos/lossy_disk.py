"""An in-memory model of a disk that loses power.

Synced data survives. Of the unsynced data, a random subset of the pages and a random prefix of the directory changes
survive. The model needs no mount and no process; ``tests.chaos.lossy_fs`` exposes it at a real mount point.
"""

import random
from dataclasses import dataclass, field

PAGE_BYTES = 4096
ROOT_INODE = 1


@dataclass(eq=False)
class LossyFile:
    """A file with its current content and its content as of the last sync."""

    inode: int
    mode: int
    content: bytearray = field(default_factory=bytearray)
    synced: bytes = b""

    def write(self, offset: int, data: bytes) -> None:
        """Write ``data`` at ``offset``, extending the file if necessary."""
        self.truncate(max(len(self.content), offset + len(data)))
        self.content[offset : offset + len(data)] = data

    def truncate(self, size: int) -> None:
        """Shorten the file to ``size`` bytes, or extend it with zeros."""
        if size < len(self.content):
            del self.content[size:]
        else:
            self.content.extend(bytes(size - len(self.content)))

    def lose_power(self, rng: random.Random) -> None:
        """Simulate a power failure. Each page is either old or new, and the length is between the old and the new
        one.
        """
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
    """A disk that holds a single directory with no subdirectories."""

    def __init__(self) -> None:
        self.names: dict[str, LossyFile] = {}
        self._name_history: list[dict[str, LossyFile]] = [{}]
        """The directory entries as of the last sync, followed by their state after each later change."""
        self._next_inode = ROOT_INODE + 1
        self.ignore_sync = False
        """If true, a sync has no effect. This verifies that a test detects missing syncs."""

    def create(self, name: str, mode: int) -> LossyFile:
        """Create and return an empty file."""
        file = LossyFile(self._next_inode, mode)
        self._next_inode += 1
        self._set_names({**self.names, name: file})
        return file

    def rename(self, old: str, new: str) -> None:
        """Rename a file. Raise ``KeyError`` if it does not exist."""
        names = dict(self.names)
        names[new] = names.pop(old)
        self._set_names(names)

    def unlink(self, name: str) -> None:
        """Remove a file. Raise ``KeyError`` if it does not exist."""
        names = dict(self.names)
        del names[name]
        self._set_names(names)

    def _set_names(self, names: dict[str, LossyFile]) -> None:
        self.names = names
        self._name_history.append(names)

    def sync(self, file: LossyFile) -> None:
        """Make the content of the file durable."""
        if not self.ignore_sync:
            file.synced = bytes(file.content)

    def sync_names(self) -> None:
        """Make the directory entries durable."""
        if not self.ignore_sync:
            self._name_history = [self.names]

    def lose_power(self, rng: random.Random) -> int:
        """Discard a random part of the unsynced changes, and return the number of files that changed as a result."""
        before = {name: bytes(file.content) for name, file in self.names.items()}
        self.names = dict(rng.choice(self._name_history))
        self._name_history = [self.names]
        for file in {id(f): f for f in self.names.values()}.values():
            file.lose_power(rng)
        after = {name: bytes(file.content) for name, file in self.names.items()}
        return sum(before.get(name) != after.get(name) for name in before.keys() | after.keys())
