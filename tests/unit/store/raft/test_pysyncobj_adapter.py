"""Test the log entries and the apply loop of PySyncObj. Its vote rule is covered by the election tests."""

from hasys.store.interfaces import ApplyResult
from hasys.store.raft.journal import open_journal
from hasys.store.raft.log import ProposalFailure
from hasys.store.raft.pysyncobj_adapter import PySyncObjAdapter
from tests.sim.raft_disk import SimulatedDisk


def test_committed_entries_are_applied_in_order_and_notify_waiters() -> None:
    journal, applied = open_journal(SimulatedDisk()).journal, list[bytes]()

    def apply(command: bytes) -> ApplyResult:
        applied.append(command)
        return ApplyResult(raft.applied_index + 1, b"")

    raft = PySyncObjAdapter("n1", journal, 1, apply)
    raft.become_candidate()
    raft.become_leader()
    assert (raft.leader, raft.term, journal.last_index, journal.last_term) == ("n1", 1, 2, 1), (
        "the empty entry of the term"
    )
    journal.append(b"\0x", 3, 1)
    journal.append(b"\0y", 4, 1)
    results: dict[str, ApplyResult | ProposalFailure] = {}
    raft.call_when_applied(3, 1, lambda result: results.update(ours=result))
    raft.call_when_applied(3, 2, lambda result: results.update(replaced=result))
    raft.call_when_applied(4, 1, lambda result: results.update(passed=result))
    raft.commit_index = 3
    raft.apply_committed()
    assert applied == [b"\1", b"\0x"]
    assert results == {"ours": ApplyResult(3, b""), "replaced": ProposalFailure.NOT_ACCEPTED}
    raft.on_snapshot_restored(9)
    assert results["passed"] is ProposalFailure.UNKNOWN
    assert (raft.commit_index, raft.applied_index) == (9, 9)
