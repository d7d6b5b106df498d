"""An engine without consensus: one member, everything in memory. For tests, never for a cluster."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from hasys.config import Member
from hasys.model.errors import Unavailable
from hasys.store.port import ApplyResult, EngineStatus, LeadershipProof, StateMachine
from hasys.store.raft.membership import Membership


def voters(*names: str) -> Membership:
    """Without addresses: nothing dials them."""
    return Membership(tuple(Member(name, "Voter", ()) for name in names))


class _Log:
    """The state machine with the index of its last entry."""

    def __init__(self, machine: StateMachine) -> None:
        self.index = 0
        self._machine = machine

    def append(self, command: bytes) -> bytes:
        self.index += 1
        return self._machine.apply(self.index, command)


class MemoryEngine:
    """Implements ``hasys.store.port.ConsensusEngine``. ``elect`` plays elections."""

    def __init__(self, machine: StateMachine, *, name: str = "n1") -> None:
        self._name = name
        self._leader: str | None = name
        self._term = 1
        self._log = _Log(machine)
        self._is_member = True
        self._change_callbacks: list[Callable[[], None]] = []
        self._applied_callbacks: list[Callable[[int], None]] = []

    async def run(self) -> None:
        """Nothing to do: sleeps until cancelled."""
        await asyncio.Event().wait()

    async def propose(self, command: bytes, *, timeout: float) -> ApplyResult:
        """Apply at once. Raises ``Unavailable`` without a leader."""
        await asyncio.sleep(0)
        if self._leader is None:
            raise Unavailable("no leader")
        return self.apply_now(command)

    def apply_now(self, command: bytes) -> ApplyResult:
        """The same without waiting."""
        response = self._log.append(command)
        for callback in self._applied_callbacks:
            callback(self._log.index)
        return ApplyResult(self._log.index, response)

    def share_log(self, other: MemoryEngine) -> None:
        """Share the log of another member, as if replication were instant."""
        self._log = other._log

    async def confirm_leadership(self, *, timeout: float) -> None:
        """At once. Raises ``Unavailable`` unless this member leads."""
        if self._leader != self._name:
            raise Unavailable("this member does not lead")

    leading_for = 0.0
    """Seconds since an earlier leader may have had proof."""

    def leadership_proof(self) -> LeadershipProof | None:
        """Evidence as of now, while this member leads."""
        if self._leader != self._name:
            return None
        now = asyncio.get_running_loop().time()
        return LeadershipProof(term=self._term, applied=self._log.index, t_q=now, silent_since=now - self.leading_for)

    def status(self) -> EngineStatus:
        """One voter, always in agreement with itself."""
        return EngineStatus(
            role="Leader" if self._leader == self._name else "Follower",
            leader=self._leader,
            term=self._term,
            commit_index=self._log.index,
            applied_index=self._log.index,
            voters=(self._name,),
            connected=(self._name,),
            quorum=self._leader is not None,
            is_member=self._is_member,
        )

    def on_change(self, callback: Callable[[], None]) -> None:
        """Called by ``elect``."""
        self._change_callbacks.append(callback)

    def on_applied(self, callback: Callable[[int], None]) -> None:
        """Called after each command."""
        self._applied_callbacks.append(callback)

    def members(self) -> None:
        """node.yaml names them."""

    def on_members_change(self, callback: Callable[[], None]) -> None:
        """They never change."""

    async def transfer_leadership(self, successor: str = "") -> None:
        """Nobody to hand over to."""

    def simulate_removal(self) -> None:
        """The others have removed this member, and it knows."""
        self._is_member = False
        self.elect(None)

    def elect(self, leader: str | None) -> None:
        """Another term with this leader (a name; None: nobody)."""
        self._leader = leader
        self._term += 1
        for callback in self._change_callbacks:
            callback()
