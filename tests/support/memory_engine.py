"""A single-member, in-memory engine without consensus. It is for tests only."""

import asyncio
from collections.abc import Callable

from hasys.config import Member
from hasys.model.errors import Unavailable
from hasys.store.interfaces import ApplyResult, EngineStatus, LeadershipProof, StateMachine
from hasys.store.log.membership import Membership
from tests.support.messages import english


def voters(*names: str) -> Membership:
    """Return a membership of voters without addresses, for tests that never connect to them."""
    return Membership(tuple(Member(name, "Voter", ()) for name in names))


class _Log:
    """A state machine and the index of the last entry applied to it."""

    def __init__(self, machine: StateMachine) -> None:
        self.index = 0
        self._machine = machine

    def append(self, command: bytes) -> bytes:
        self.index += 1
        return self._machine.apply(self.index, command)


class MemoryEngine:
    """An implementation of ``hasys.store.interfaces.ConsensusEngine`` in which :meth:`elect` simulates elections."""

    def __init__(self, machine: StateMachine, *, name: str = "n1") -> None:
        self._name = name
        self._leader: str | None = name
        self._term = 1
        self._log = _Log(machine)
        self._is_member = True
        self._change_callbacks: list[Callable[[], None]] = []
        self._applied_callbacks: list[Callable[[int], None]] = []

    async def run(self) -> None:
        """Sleep until cancelled, because this engine has no background work."""
        await asyncio.Event().wait()

    async def propose(self, command: bytes, *, timeout: float) -> ApplyResult:
        """Apply the command immediately. Raise ``Unavailable`` if there is no leader."""
        await asyncio.sleep(0)
        if self._leader is None:
            raise Unavailable("no leader")
        return self.apply_now(command)

    def apply_now(self, command: bytes) -> ApplyResult:
        """Apply the command synchronously, without checking for a leader."""
        response = self._log.append(command)
        for callback in self._applied_callbacks:
            callback(self._log.index)
        return ApplyResult(self._log.index, response)

    def share_log(self, other: MemoryEngine) -> None:
        """Share the log of another member, as if replication were instantaneous."""
        self._log = other._log

    async def confirm_leadership(self, *, timeout: float) -> None:
        """Return immediately if this member is the leader, and raise ``Unavailable`` otherwise."""
        if self._leader != self._name:
            raise Unavailable(english("consensus.not_leader"))

    leading_for = 0.0
    """The number of seconds since an earlier leader may last have had a leadership proof."""

    def leadership_proof(self) -> LeadershipProof | None:
        """Return a proof for the current time if this member is the leader."""
        if self._leader != self._name:
            return None
        now = asyncio.get_running_loop().time()
        return LeadershipProof(term=self._term, applied=self._log.index, t_q=now, silent_since=now - self.leading_for)

    def status(self) -> EngineStatus:
        """Return the status of a cluster in which this member is the only voter."""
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
        """Register a callback that :meth:`elect` calls."""
        self._change_callbacks.append(callback)

    def on_applied(self, callback: Callable[[int], None]) -> None:
        """Register a callback that is called after each command."""
        self._applied_callbacks.append(callback)

    def members(self) -> None:
        """Return ``None``, because the members come from node.yaml."""

    def on_members_change(self, callback: Callable[[], None]) -> None:
        """Ignore the callback, because the members never change."""

    async def transfer_leadership(self, successor: str = "") -> None:
        """Do nothing, because there is no other member to transfer leadership to."""

    def simulate_removal(self) -> None:
        """Simulate that this member has learned of its removal from the cluster."""
        self._is_member = False
        self.elect(None)

    def elect(self, leader: str | None) -> None:
        """Start a new term with the named leader, or with no leader if ``leader`` is ``None``."""
        self._leader = leader
        self._term += 1
        for callback in self._change_callbacks:
            callback()
