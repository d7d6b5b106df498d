"""Find another name of a file whose only known name was removed, without walking the tree in the event loop."""

from collections import deque
from collections.abc import Callable
from contextlib import ExitStack, suppress

from hasys.directories.fs.prefetch import prefetch
from hasys.directories.fs.tree import RESERVED_NAMES, Node, Tree
from hasys.directories.fs.tree_walk import find_inode
from hasys.directories.fuse.thread_pool import Threads


class HardLinkSearch:
    """Searches in a thread before a change needs the name. :meth:`Tree.find_other_hard_link` remains the fallback."""

    def __init__(self, tree: Tree, readers: Threads) -> None:
        self._tree = tree
        self._readers = readers
        self._waiting: dict[Node, list[Callable[[], None]]] = {}
        self._not_found: deque[Node] = deque(maxlen=64)
        """The files whose other names are probably outside the tree. Not every write must search for them again."""

    def is_needed(self, node: Node) -> bool:
        """Return whether a file has other names, none of which is known."""
        return node.name == b"" and node is not self._tree.root and node not in self._not_found

    def start(self, node: Node, on_done: Callable[[], None]) -> None:
        """Give the node a name if possible, and call ``on_done``."""
        waiting = self._waiting.setdefault(node, [])
        waiting.append(on_done)
        if len(waiting) == 1:
            names: list[bytes] = []
            prefetch(
                self._readers,
                self._tree.root,
                lambda root: names.extend(find_inode(root, node.inode, RESERVED_NAMES)),
                lambda _: self._on_searched(node, names),
            )

    def _on_searched(self, node: Node, names: list[bytes]) -> None:
        with suppress(OSError), ExitStack() as held:  # A rename may have outdated the names.
            step = self._tree.root
            for name in names:
                step, _ = self._tree.lookup(step, name)
                step.refs += 1
                held.callback(self._tree.unref, step)
        if node.name == b"":
            self._not_found.append(node)
        for on_done in self._waiting.pop(node):
            on_done()
