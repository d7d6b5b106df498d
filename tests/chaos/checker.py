"""A small linearizability checker for register histories that shares no code with the product.

The algorithm is the search of Wing and Gong with Lowe's memoization of configurations (J. Wing, C. Gong: Testing and
Verifying Concurrent Objects, 1993; G. Lowe: Testing for Linearizability, 2016). It tries, in every possible order, each
operation that no remaining operation strictly precedes. It never visits the same pair of linearized operations and
register state twice.

Registers are independent of each other, so each one is checked separately.
"""

import math
from collections.abc import Iterable, Sequence
from dataclasses import dataclass

NEVER = math.inf
"""The return time of an operation whose outcome is unknown. It may take effect at any time after its call, or never."""


@dataclass(frozen=True, slots=True)
class Operation:
    """One call by a client.

    All times come from the same clock. A change is a compare-and-set: it writes ``value`` only if the register holds
    ``expected``.
    """

    client: str
    register: str
    kind: str
    """Either ``read`` or ``change``."""
    called: float
    returned: float
    value: str
    """The value that was read or written."""
    expected: str = ""
    """For a change, the value that it replaces."""

    def __str__(self) -> str:
        action = f"read {self.value!r}" if self.kind == "read" else f"change {self.expected!r} to {self.value!r}"
        end = "unknown" if self.returned == NEVER else f"{self.returned:.4f}"
        return f"{self.called:.4f}..{end} {self.client}: {action}"


@dataclass(frozen=True, slots=True)
class Verdict:
    """The result of the check for one register. It is true if the history is linearizable.

    Otherwise ``stuck`` holds the operations at which the longest partial linearization could not continue, and
    ``state`` holds the value of the register at that point.
    """

    register: str
    operations: int
    stuck: tuple[Operation, ...] = ()
    state: str = ""

    def __bool__(self) -> bool:
        return not self.stuck


def check(history: Iterable[Operation], initial: str) -> list[Verdict]:
    """Return one verdict per register. Every register starts with the value ``initial``."""
    by_register: dict[str, list[Operation]] = {}
    for operation in history:
        by_register.setdefault(operation.register, []).append(operation)
    return [_Search(name, operations, initial).run() for name, operations in sorted(by_register.items())]


def _relevant_operations(operations: Sequence[Operation]) -> list[Operation]:
    """Drop the changes of unknown outcome whose value was never observed, because they may as well not have
    happened.
    """
    relevant = list(operations)
    while True:
        observed = {o.value for o in relevant if o.kind == "read"} | {
            o.expected for o in relevant if o.kind == "change"
        }
        filtered = [o for o in relevant if o.returned != NEVER or (o.kind == "change" and o.value in observed)]
        if len(filtered) == len(relevant):
            return relevant
        relevant = filtered


class _Search:
    """An iterative depth-first search for a linearization. A set of operations is represented as a bit mask."""

    def __init__(self, register: str, operations: Sequence[Operation], initial: str) -> None:
        self._register = register
        self._ops = sorted(_relevant_operations(operations), key=lambda o: o.called)
        self._initial = initial
        self._required = sum(1 << i for i, o in enumerate(self._ops) if o.returned != NEVER)
        self._visited: set[tuple[int, str]] = set()
        self._deepest = (-1, 0, initial)

    def run(self) -> Verdict:
        stack = [(0, 0, self._initial)]
        while stack:
            linearized, first, state = stack.pop()
            if linearized & self._required == self._required:
                return Verdict(self._register, len(self._ops))
            if (linearized, state) in self._visited:
                continue
            self._visited.add((linearized, state))
            self._deepest = max(self._deepest, (linearized.bit_count(), linearized, state))
            stack += self._successors(linearized, first, state)
        _, linearized, state = self._deepest
        stuck = tuple(self._ops[i] for i in self._candidates(linearized, 0))
        return Verdict(self._register, len(self._ops), stuck, state)

    def _candidates(self, linearized: int, first: int) -> list[int]:
        """Return the pending operations that were called before any other pending operation returned."""
        pending: list[int] = []
        earliest_return = NEVER
        for i in range(first, len(self._ops)):
            operation = self._ops[i]
            if operation.called > earliest_return:
                break
            if not linearized >> i & 1:
                pending.append(i)
                earliest_return = min(earliest_return, operation.returned)
        return [i for i in pending if self._ops[i].called <= earliest_return]

    def _successors(self, linearized: int, first: int, state: str) -> list[tuple[int, int, str]]:
        """Return the search states that result from linearizing one more operation."""
        while linearized >> first & 1:
            first += 1
        successors = []
        for i in reversed(self._candidates(linearized, first)):
            operation = self._ops[i]
            if operation.kind == "read" and operation.value == state:
                successors.append((linearized | 1 << i, first, state))
            elif operation.kind == "change" and operation.expected == state:
                successors.append((linearized | 1 << i, first, operation.value))
        return successors
