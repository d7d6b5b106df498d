"""A history told step by step: no faults but those that a test makes, and an application that does what it is told."""

from __future__ import annotations

from collections.abc import Sequence
from stat import S_IFDIR, S_IFREG

from hasys.replication.changes import ROOT, Attributes, Change, Changed, Id, Linked, Made, Removed, Renamed, Written
from hasys.replication.port import Bytes, Names, Touched
from tests.sim.directories.application import Application
from tests.sim.directories.files import BLOCK, cells
from tests.sim.directories.world import Node, World


class Stage(World):
    """Paths are written as in a shell; each line of a test is over when it returns, unless it cannot be."""

    def __init__(self, count: int = 2) -> None:
        super().__init__(1, count)
        self.busy = self.faults = False
        self.record.calm = True
        self.until_all_are_in()

    # ---- time ----

    def until_all_are_in(self, seconds: float = 30) -> None:
        end = self.clock.now + seconds
        while self.clock.now < end:
            self.run(0.5)
            there = self.across(self.record.node) if self.far else ()
            wanted = {name: node.life for name, node in self.nodes.items() if name not in there}
            if self.members() == wanted and self.writer().writer:
                return
        raise AssertionError(f"not in step: {self.members()}\n" + "\n".join(self.log[-15:]))

    def members(self) -> dict[str, str]:
        return dict(self.record.copies.members)

    def writer(self) -> Node:
        return self.nodes[self.record.node]

    def app(self) -> Application:
        application = self.writer().application
        assert application is not None, "nobody serves"
        return application

    def move(self, name: str) -> None:
        """The group goes there, without an orderly stop."""
        self._assign(self.nodes[name])
        self.run(0.4)

    # ---- files ----

    def id(self, path: str, node: Node | None = None) -> Id:
        tree, number = (node or self.writer()).disk.tree, 0
        for name in filter(None, path.split("/")):
            number = tree.inodes[number].names[name.encode()]
        return tree.inodes[number].id

    def _split(self, path: str) -> tuple[Id, bytes]:
        parent, _, name = path.rpartition("/")
        return self.id(parent), name.encode()

    def do(self, touched: Sequence[Touched], change: Change, *locked: Id) -> bool:
        """Was it confirmed in time?"""
        before, end = self.history.confirmations, self.clock.now + 4
        self.app()._do(touched, change, *locked)
        while self.history.confirmations == before and self.clock.now < end:
            self.run(0.05)
        return self.history.confirmations > before

    def make(self, path: str, directory: bool = False) -> bool:
        parent, name = self._split(path)
        mode = S_IFDIR | 0o755 if directory else S_IFREG | 0o644
        return self.do([Names(parent)], Made(parent, name, self.app().writer.new_id(), mode, 0, 0, 1), parent)

    def write(self, path: str, text: str, offset: int = 0) -> bool:
        id, data = self.id(path), text.ljust(-(-len(text) // BLOCK) * BLOCK).encode()
        return self.do([Bytes(id, offset, len(data))], Written(id, offset, data, self.app()._unique()), id)

    def rename(self, old: str, new: str) -> bool:
        (parent, name), (to, new_name) = self._split(old), self._split(new)
        over = self.app()._id(to, new_name)
        change = Renamed(parent, name, to, new_name, self.id(old), over)
        return self.do([Names(parent), Names(to)], change, parent, to)

    def remove(self, path: str) -> bool:
        parent, name = self._split(path)
        return self.do([Names(parent)], Removed(parent, name, self.id(path)), parent)

    def link(self, old: str, new: str) -> bool:
        (parent, _), (to, name) = self._split(old), self._split(new)
        return self.do([Names(parent), Names(to)], Linked(self.id(old), to, name), to)

    def chmod(self, path: str, mode: int) -> bool:
        parent, _ = self._split(path)
        return self.do([Names(parent)], Changed(self.id(path), Attributes(mode=mode)), self.id(path))

    def flush(self, path: str) -> bool:
        before = self.history.confirmations
        self.app()._flush(self.id(path))
        self.run(0.4)
        return self.history.confirmations > before

    def link_anew(self, one: Node, other: Node) -> None:
        """That worker connects, whatever anybody else thinks of it."""
        assert one.writer is not None
        self.rng.seed(3)
        self.connect(one, other, one.process, one.writer)

    def text(self, path: str, node: str) -> str:
        """What a copy has there; empty when there is nothing."""
        tree, number = self.nodes[node].disk.tree, 0
        for name in filter(None, path.split("/")):
            if name.encode() not in tree.inodes[number].names:
                return ""
            number = tree.inodes[number].names[name.encode()]
        blocks = tree.inodes[number].blocks
        return b"".join(data for _, data in sorted(blocks.items())).replace(b"\0", b"").decode().strip()

    def kept(self, node: str) -> str:
        """All that a copy has set aside for its operator."""
        tree = self.nodes[node].disk.tree
        files = [tree.inodes[n] for n in tree.reachable(2) if tree.inodes[n].blocks]
        return " ".join(b"".join(data for _, data in sorted(file.blocks.items())).decode() for file in files)

    def same(self) -> bool:
        """Are all copies equal, byte for byte?"""
        first, *others = [cells(node.disk.tree) for node in self.nodes.values()]
        return all(other == first for other in others)


__all__ = ["ROOT", "Stage"]
