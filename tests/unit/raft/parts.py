"""A member without its core, to try one part alone."""

from __future__ import annotations

from hasys.model.timing import PROFILES
from hasys.store.machine import ClusterStateMachine
from hasys.store.port import ApplyResult
from hasys.store.raft.journal import open_journal
from hasys.store.raft.state import RaftState
from tests.memory import voters
from tests.sim.raft_disk import SimulatedDisk

TIMING = PROFILES["default"]


def member_state(name: str = "n1", *, voting: bool = True) -> RaftState:
    """One of three, whose clock shows 100."""
    journal = open_journal(SimulatedDisk()).journal
    state = RaftState(
        name, voters("n1", "n2", "n3"), TIMING, journal, ClusterStateMachine(), 100.0, lambda _: ApplyResult(0, b"")
    )
    if voting:
        journal.become_voter()
        flush_journal(state)
    return state


def flush_journal(state: RaftState) -> None:
    """The disk is quick."""
    while (job := state.journal.take_job()) is not None:
        job.run()
        state.journal.complete_job(job)
    state.release_held()


def sent_messages(state: RaftState) -> list[tuple[str, str | None]]:
    """What it has said since, and to whom."""
    flush_journal(state)
    return [(out.peer, out.message.WhichOneof("body")) for out in state.take_outgoing()]
