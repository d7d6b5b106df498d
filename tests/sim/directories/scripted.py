"""Script a history step by step. The test injects every fault and issues every file operation."""

from collections.abc import Sequence
from stat import S_IFDIR, S_IFREG
from typing import Any

from hasys.directories.protocol.changes import (
    ROOT,
    Attributes,
    AttributesChanged,
    Change,
    Created,
    Linked,
    ObjectId,
    Removed,
    Renamed,
    Written,
)
from hasys.directories.protocol.storage_interfaces import Touched, TouchedDirectory, TouchedRange
from tests.sim.directories.application import Application
from tests.sim.directories.filesystem import BLOCK_BYTES, cells
from tests.sim.directories.world import Node, World


class ScriptedWorld(World):
    """A world without random faults or random writes.

    Paths are written as in a shell. Each operation has completed when its method returns, unless it is blocked.
    """

    def __init__(self, count: int = 2, **options: Any) -> None:
        super().__init__(1, count, **options)
        self.workload_enabled = self.faults_enabled = False
        self.store.reliable = True
        self.wait_until_in_sync()

    # ---- Time and cluster state

    def wait_until_in_sync(self, seconds: float = 30) -> None:
        deadline = self.clock.now + seconds
        while self.clock.now < deadline:
            self.run(0.5)
            remote_nodes = self.other_site_nodes(self.store.node) if self.remote_names else ()
            expected = {name: node.incarnation for name, node in self.nodes.items() if name not in remote_nodes}
            if self.members() == expected and self.primary_node().primary:
                return
        raise AssertionError(f"not in sync: {self.members()}\n" + "\n".join(self.log[-15:]))

    def members(self) -> dict[str, str]:
        return dict(self.store.copy_set.members)

    def primary_node(self) -> Node:
        return self.nodes[self.store.node]

    def app(self) -> Application:
        application = self.primary_node().application
        assert application is not None, "no node serves"
        return application

    def move_group(self, name: str) -> None:
        """Assign the group to the node ``name`` without a graceful stop."""
        self._assign(self.nodes[name])
        self.run(0.4)

    # ---- File operations

    def object_id(self, path: str, node: Node | None = None) -> ObjectId:
        tree, number = (node or self.primary_node()).disk.tree, 0
        for name in filter(None, path.split("/")):
            number = tree.inodes[number].names[name.encode()]
        return tree.inodes[number].id

    def _split(self, path: str) -> tuple[ObjectId, bytes]:
        parent, _, name = path.rpartition("/")
        return self.object_id(parent), name.encode()

    def submit(self, touched: Sequence[Touched], change: Change, *locked: ObjectId) -> bool:
        """Submit a change and return whether it was confirmed in time."""
        before, deadline = self.history.confirmations, self.clock.now + 4
        self.app()._submit(touched, change, *locked)
        while self.history.confirmations == before and self.clock.now < deadline:
            self.run(0.05)
        return self.history.confirmations > before

    def create(self, path: str, directory: bool = False) -> bool:
        parent, name = self._split(path)
        mode = S_IFDIR | 0o755 if directory else S_IFREG | 0o644
        return self.submit(
            [TouchedDirectory(parent)], Created(parent, name, self.app().primary.new_id(), mode, 0, 0, 1), parent
        )

    def write(self, path: str, text: str, offset: int = 0) -> bool:
        id, data = self.object_id(path), text.ljust(-(-len(text) // BLOCK_BYTES) * BLOCK_BYTES).encode()
        return self.submit(
            [TouchedRange(id, offset, len(data))], Written(id, offset, data, self.app()._next_unique()), id
        )

    def rename(self, old: str, new: str, exchange: bool = False) -> bool:
        (parent, name), (new_parent, new_name) = self._split(old), self._split(new)
        replaced = self.app()._entry_id(new_parent, new_name)
        change = Renamed(parent, name, new_parent, new_name, self.object_id(old), replaced, exchange)
        return self.submit([TouchedDirectory(parent), TouchedDirectory(new_parent)], change, parent, new_parent)

    def remove(self, path: str) -> bool:
        parent, name = self._split(path)
        return self.submit([TouchedDirectory(parent)], Removed(parent, name, self.object_id(path)), parent)

    def link(self, old: str, new: str) -> bool:
        (parent, _), (new_parent, name) = self._split(old), self._split(new)
        return self.submit(
            [TouchedDirectory(parent), TouchedDirectory(new_parent)],
            Linked(self.object_id(old), new_parent, name),
            new_parent,
        )

    def chmod(self, path: str, mode: int) -> bool:
        parent, _ = self._split(path)
        return self.submit(
            [TouchedDirectory(parent)],
            AttributesChanged(self.object_id(path), Attributes(mode=mode)),
            self.object_id(path),
        )

    def flush(self, path: str) -> bool:
        before = self.history.confirmations
        self.app()._flush(self.object_id(path))
        self.run(0.4)
        return self.history.confirmations > before

    def force_connect(self, source: Node, target: Node) -> None:
        """Connect the primary on ``source`` to ``target``, even if it has been superseded."""
        assert source.primary is not None
        self.rng.seed(3)
        self.connect(source, target, source.process, source.primary)

    def read_text(self, path: str, node: str) -> str:
        """Return the contents of ``path`` in the replica on ``node``, or an empty string if the file does not exist."""
        tree, number = self.nodes[node].disk.tree, 0
        for name in filter(None, path.split("/")):
            if name.encode() not in tree.inodes[number].names:
                return ""
            number = tree.inodes[number].names[name.encode()]
        blocks = tree.inodes[number].blocks
        return b"".join(data for _, data in sorted(blocks.items())).replace(b"\0", b"").decode().strip()

    def backup_text(self, node: str) -> str:
        """Return the contents of all files that resyncs have backed up on ``node`` for the operator."""
        tree = self.nodes[node].disk.tree
        files = [tree.inodes[n] for n in tree.reachable(2) if tree.inodes[n].blocks]
        return " ".join(b"".join(data for _, data in sorted(file.blocks.items())).decode() for file in files)

    def compare_replicas(self) -> bool:
        """Return whether all replicas are identical, byte for byte."""
        first, *others = [cells(node.disk.tree) for node in self.nodes.values()]
        return all(other == first for other in others)


__all__ = ["ROOT", "ScriptedWorld"]
