"""Is a history of concurrent operations on one register linearizable? Small, and independent of the product.

The algorithm is Wing and Gong's search with Lowe's memory of configurations (J. Wing, C. Gong: Testing and Verifying
Concurrent Objects, 1993; G. Lowe: Testing for Linearizability, 2016): take, in every possible order, an operation that
no other one wholly precedes; never look twice at the same set of operations taken and the same state.
Registers are independent of each other, so each is checked alone.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Sequence
from dataclasses import dataclass

NEVER = math.inf
"""Return time of an operation whose outcome nobody knows: it may have happened at any time after its call, or not."""


@dataclass(frozen=True, slots=True)
class Operation:
    """One call of a client. Times are of one clock; a change of ``expected`` to ``value`` has no effect otherwise."""

    client: str
    register: str
    kind: str
    """read | change"""
    called: float
    returned: float
    value: str
    """What was read, or written."""
    expected: str = ""
    """change: the value that it replaces."""

    def __str__(self) -> str:
        action = f"read {self.value!r}" if self.kind == "read" else f"change {self.expected!r} to {self.value!r}"
        end = "unknown" if self.returned == NEVER else f"{self.returned:.4f}"
        return f"{self.called:.4f}..{end} {self.client}: {action}"


@dataclass(frozen=True, slots=True)
class Verdict:
    """``stuck``: where the longest attempt could not go on; empty when the history is linearizable."""

    register: str
    operations: int
    stuck: tuple[Operation, ...] = ()
    state: str = ""

    def __bool__(self) -> bool:
        return not self.stuck


def check(history: Iterable[Operation], initial: str) -> list[Verdict]:
    """One verdict per register; each begins with ``initial``."""
    by_register: dict[str, list[Operation]] = {}
    for operation in history:
        by_register.setdefault(operation.register, []).append(operation)
    return [_Search(name, operations, initial).run() for name, operations in sorted(by_register.items())]


def _relevant_operations(operations: Sequence[Operation]) -> list[Operation]:
    """Without changes of unknown outcome whose value nobody saw: they may just as well not have happened."""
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
    """Depth first, without recursion. A set of operations is the bits of a number."""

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
        """Operations not taken that were called before any other one not taken had returned."""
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
