"""Track the guarantees given to the application, per cell: a directory entry, a block of a file, or an attribute."""

from collections.abc import Iterable, Mapping
from typing import Any

type Cell = tuple[Any, ...]
type State = Mapping[Cell, Any]


class Violation(AssertionError):
    """An invariant of the simulation was violated."""


class Branch:
    """The changes that one primary made, starting from its initial state."""

    def __init__(self, begin: int, state: State, in_sync: bool = True) -> None:
        self.state = dict(state)
        """The current state."""
        self.initial = dict(state)
        self.begin, self.in_sync = begin, in_sync
        self.values: dict[Cell, list[tuple[int, Any]]] = {}
        self._partial_values: dict[Cell, list[tuple[int, Any]]] = {}
        self.end = 1 << 60
        self.confirmed = False

    def record(self, index: int, state: State) -> list[Cell]:
        """Record ``state`` as the result of change ``index`` and return the cells that changed."""
        changed = [cell for cell in state.keys() | self.state.keys() if state.get(cell) != self.state.get(cell)]
        for cell in changed:
            self.values.setdefault(cell, [(self.begin, self.initial.get(cell))]).append((index, state.get(cell)))
        self.state = dict(state)
        return changed

    def record_partial(self, index: int, cell: Cell, values: Iterable[Any]) -> None:
        """Record the values that ``cell`` passes through during change ``index``. Its confirmation rules them out."""
        self._partial_values.setdefault(cell, []).extend((index, value) for value in values)

    def values_since(self, cell: Cell, index: int) -> list[Any]:
        """Return the values that ``cell`` has had since change ``index``."""
        values = self.values.get(cell) or [(self.begin, self.initial.get(cell))]
        complete = [value for changed_at, value in values if changed_at >= index] or [values[-1][1]]
        return complete + [value for changed_at, value in self._partial_values.get(cell, ()) if changed_at > index]


class History:
    """Every change that was ever written, and which of them were acknowledged or synced."""

    def __init__(self) -> None:
        self.branches: list[Branch] = [Branch(0, {})]
        self.acked: dict[Cell, int] = {}
        self.synced: dict[Cell, int] = {}
        self.index = 0
        self.confirmations = 0
        self._cells: dict[int, tuple[Branch, list[Cell]]] = {}

    @property
    def branch(self) -> Branch:
        return self.branches[-1]

    def start_branch(self, state: State, in_sync: bool, node: str) -> Branch:
        """Start the branch of a new primary, after checking that its ``state`` contains everything that was
        guaranteed.
        """
        self.check(state, self.acked if in_sync else self.synced, f"{node} starts without")
        self.index += 1
        self.branch.end = self.index
        self.branches.append(Branch(self.index, state, in_sync))
        return self.branch

    def record(self, branch: Branch, state: State) -> int:
        self.index += 1
        self._cells[self.index] = branch, branch.record(self.index, state)
        return self.index

    def latest_changes(self, branch: Branch, id: bytes) -> dict[Cell, int]:
        """Return the cells that an fsync of the object makes durable, each with the index of its latest change."""
        kinds = ("size", "block", "mode", "tags")
        return {c: v[-1][0] for c, v in branch.values.items() if c[0] in kinds and c[1] == id}

    def release(self, other: History, forked_at: int) -> None:
        """End the guarantees from before a fork that the other history has overwritten, until the next write."""
        changed_at = {cell: values[-1][0] for branch in other.branches for cell, values in branch.values.items()}
        for guarantees in (self.acked, self.synced):
            for cell in [c for c, index in guarantees.items() if index <= forked_at and index < changed_at.get(c, 0)]:
                del guarantees[cell]

    def confirm(self, index: int) -> None:
        branch, cells = self._cells[index]
        self._guarantee(branch, dict.fromkeys(cells, index), self.acked)

    def confirm_sync(self, branch: Branch, cells: Mapping[Cell, int]) -> None:
        self._guarantee(branch, cells, self.synced)

    def _guarantee(self, branch: Branch, cells: Mapping[Cell, int], guarantees: dict[Cell, int]) -> None:
        self.confirmations += 1
        if branch is self.branch:
            branch.confirmed = True
            for cell, index in cells.items():
                guarantees[cell] = max(guarantees.get(cell, 0), index)
            return
        # A former primary may confirm only changes that its successor has.
        successor = self.branches[self.branches.index(branch) + 1]
        if guarantees is self.acked and not successor.in_sync:
            return  # The successor started from a replica that had lost power, because no other was reachable.
        for cell, index in cells.items():
            if not _is_object_absent(successor.initial, cell) and successor.initial.get(
                cell
            ) not in branch.values_since(cell, index):
                raise Violation(f"an old writer confirms {cell}, which the next one never had")

    def check(self, state: State, guarantees: Mapping[Cell, int], message_prefix: str) -> None:
        """Raise :class:`Violation` unless ``state`` has the guaranteed value, or a newer one, for every cell."""
        last = max(position for position, branch in enumerate(self.branches) if branch.confirmed or not position)
        branches = self.branches[last:]  # Later changes that were never confirmed may still be present.
        current = self.branch.state
        for cell, index in guarantees.items():
            value = state.get(cell)
            if value == current.get(cell):
                continue
            if guarantees is self.synced:  # Stable storage may hold any state since the sync.
                branches = [branch for branch in self.branches if branch.end >= index]
            values = [value for branch in branches for value in branch.values_since(cell, index)]
            if _is_object_absent(state, cell) or value in values:
                continue
            if guarantees is self.synced and cell[0] == "block" and None in values and not any(value or b""):
                continue  # The file has grown, but the new data is not on disk yet.
            raise Violation(f"{message_prefix} {cell}: {value}, not {self.branch.values_since(cell, index)}")


def _is_object_absent(state: State, cell: Cell) -> bool:
    """Return whether the cell's object does not exist.

    The cell of its directory entry decides whether that is correct.
    """
    return ("mode", cell[1]) not in state


__all__ = ["Branch", "History", "Iterable", "Violation"]
