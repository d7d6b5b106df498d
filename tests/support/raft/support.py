"""Build the Raft state of a member without its core, so that one component can be tested in isolation."""

from hasys.model.timing import PROFILES
from hasys.store.interfaces import ApplyResult
from hasys.store.raft.journal import open_journal
from hasys.store.raft.state import RaftState
from hasys.store.state_machine import ClusterStateMachine
from tests.sim.raft_disk import SimulatedDisk
from tests.support.memory_engine import voters

TIMING = PROFILES["default"]


def member_state(name: str = "n1", *, voting: bool = True) -> RaftState:
    """Return the state of one of three voters, with its clock at 100."""
    journal = open_journal(SimulatedDisk()).journal
    state = RaftState(
        name, voters("n1", "n2", "n3"), TIMING, journal, ClusterStateMachine(), 100.0, lambda _: ApplyResult(0, b"")
    )
    if voting:
        journal.become_voter()
        flush_journal(state)
    return state


def flush_journal(state: RaftState) -> None:
    """Run all pending journal writes and release the messages that waited for them."""
    while (job := state.journal.take_disk_job()) is not None:
        job.run()
        state.journal.complete_disk_job(job)
    state.release_messages_after_sync()


def sent_messages(state: RaftState) -> list[tuple[str, str | None]]:
    """Flush the journal and return the peer and type of each message sent since the last call."""
    flush_journal(state)
    return [(out.peer, out.message.WhichOneof("body")) for out in state.take_outgoing_messages()]
