"""Simulate the store's record of the group.

Requests may be applied long after they were sent, and replies may be lost.
"""

import random
from collections.abc import Callable
from functools import partial

from hasys.config import ARBITER, TAKEOVER_POLICIES
from hasys.directories.protocol.environment_interfaces import StoreResponse
from hasys.model.errors import Refused
from hasys.model.in_sync_set import (
    SUPERSEDE_GENERATION_STEP,
    Add,
    Begin,
    Change,
    CopySet,
    Drop,
    Report,
    Settle,
    apply_change,
)
from tests.sim.directories.clock import Clock, Process

REQUEST_TIMEOUT_SECONDS = 2.0


class FakeStore:
    """The state that the quorum has committed, and the model of what each node may do without quorum."""

    def __init__(
        self,
        clock: Clock,
        rng: random.Random,
        first_node: str,
        on_change: Callable[[Process, Change, CopySet], None],
        policy: str = "",
    ) -> None:
        self.clock = clock
        self.rng = rng
        self.copy_set = CopySet({first_node: ""}, generation=1, permitted=first_node)
        self.node, self.epoch = "", 0
        """The group's assignment."""
        self.reliable = False
        self.alone = False
        """Whether quorum is lost. The holder of the ownership token may then continue without it."""
        self.token_holder = ""
        """The node that had the group when quorum was lost."""
        self.gave_back: dict[str, int] = {}
        """The term whose in-sync set each node has asked to give back, unless it has begun through the store since.

        A real agent persists this fact on disk.
        """
        self.stopping_alone: set[str] = set()
        """The nodes on which the group was thawed only to stop."""
        self.policy = policy
        self.allows_takeover = policy in TAKEOVER_POLICIES
        self.taken_over_by, self.override_epoch = "", 0
        """The node that took the group over without quorum, and its epoch."""
        self.arbiter_marks: set[str] = set()
        """Under the ``arbiter`` policy, the nodes that have recorded on the disk that they continue without the other
        replica.
        """
        self.known_to_all = self.copy_set
        """The record that the other node is certain to know, which is the one before the latest change."""
        self.has_quorum: Callable[[], bool] = lambda: True
        """Returns whether a two-node cluster has quorum."""
        self._on_change = on_change

    def commit(self, process: Process, node: str, epoch: int, change: Change, generation: int) -> StoreResponse:
        if isinstance(change, Begin) and (node, epoch) != (self.node, self.epoch):
            return StoreResponse(self.copy_set, "the group is assigned elsewhere")
        before = self.copy_set
        try:
            assigned = self.node if self.allows_takeover else None
            self.copy_set = apply_change(self.copy_set, change, node, epoch, generation, assigned)
        except Refused as e:
            return StoreResponse(self.copy_set, str(e))
        self.known_to_all = before
        if isinstance(change, Add | Begin):
            self.arbiter_marks.clear()
        if isinstance(change, Begin):
            self.gave_back.pop(node, None)
            self.taken_over_by = ""
        self._on_change(process, change, before)
        return StoreResponse(self.copy_set)

    def may_continue(self, node: str, epoch: int) -> bool:
        """Return whether ``node`` may continue as primary in ``epoch`` without quorum."""
        if node == self.taken_over_by:
            return epoch == self.override_epoch
        lost_arbitration = self.policy == ARBITER and self.taken_over_by
        return (node, epoch) == (self.token_holder or self.node, self.epoch) and not lost_arbitration

    def mark(self, node: str) -> bool:
        """Record on the arbiter disk that ``node`` continues without the other replica.

        Return ``False`` if the other node has taken the group over.
        """
        if self.taken_over_by in ("", node):
            self.arbiter_marks.add(node)
            return True
        return False


class FakeAgent:
    """One node's connection to the store in one epoch.

    It implements :class:`hasys.directories.protocol.environment_interfaces.InSyncStore`.
    """

    def __init__(self, store: FakeStore, process: Process, node: str, epoch: int) -> None:
        self._store = store
        self._process = process
        self._node = node
        self._epoch = epoch
        self.get_copy_set: Callable[[], CopySet] = CopySet
        """Returns the record as the primary knows it."""

    def _drops_peer(self, change: Change) -> bool:
        """Return whether the primary continues without the other replica after ``change``."""
        may_drop = (
            isinstance(change, Settle) and self._store.alone and self.get_copy_set().members.keys() == {self._node}
        )
        return isinstance(change, Drop) or may_drop

    def request(self, change: Change, generation: int, on_response: Callable[[StoreResponse], None]) -> None:
        store, rng, clock = self._store, self._store.rng, self._store.clock
        answered = [False]
        if self._node in store.stopping_alone:
            return self._process.later(0.01, partial(on_response, StoreResponse(stops_alone=True)))
        if store.policy == ARBITER and self._drops_peer(change) and not store.mark(self._node):
            return self._process.later(REQUEST_TIMEOUT_SECONDS, partial(on_response, StoreResponse()))
        if store.alone:
            allowed = store.may_continue(self._node, self._epoch)
            is_start = isinstance(change, Begin) or (
                isinstance(change, Report) and change.copies.generation > generation
            )
            if is_start and self._node != store.taken_over_by:
                allowed = allowed and store.gave_back.get(self._node, -1) < store.copy_set.begun
            return self._process.later(
                0.01 if allowed else REQUEST_TIMEOUT_SECONDS,
                partial(on_response, StoreResponse(standalone=allowed)),
            )

        def respond_once(response: StoreResponse) -> None:
            if not answered[0]:
                answered[0] = True
                on_response(response)

        def deliver() -> None:
            if store.allows_takeover and not store.has_quorum():
                return  # The request is not committed without quorum.
            response = store.commit(self._process, self._node, self._epoch, change, generation)
            if (
                store.allows_takeover
                and isinstance(change, Drop | Report)
                and response.record
                and len(response.record.members) == 1
            ):
                response = self.settle(response.record)
            if store.reliable or rng.random() < 0.9:
                self._process.later(rng.choice((0.001, 0.01, 0.3)), partial(respond_once, response))

        chance = 0 if store.reliable else rng.random()
        if chance < 0.97:
            clock.at(clock.now + (rng.choice((0.001, 0.02)) if chance < 0.85 else rng.uniform(0, 8)), deliver)
        return self._process.later(REQUEST_TIMEOUT_SECONDS, partial(respond_once, StoreResponse()))

    def settle(self, copy_set: CopySet) -> StoreResponse:
        """Commit a ``Settle`` change, so that the other node knows that it was dropped before any write is confirmed
        without it.
        """
        settle = Settle(above=copy_set.generation + SUPERSEDE_GENERATION_STEP)
        return self._store.commit(self._process, self._node, self._epoch, settle, copy_set.generation)
