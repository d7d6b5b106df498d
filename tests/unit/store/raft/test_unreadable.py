"""Test a follower that cannot decode an entry or snapshot from its leader.

The follower changes nothing, reports the problem, and accepts the data once it can decode it.
"""

import pytest

from hasys.model.timing import PROFILES
from hasys.store.raft.core import RaftCore
from hasys.store.raft.journal import open_journal
from hasys.store.raft.log import ENTRY_ADMISSION, ENTRY_COMMAND, ENTRY_MEMBERSHIP
from hasys.store.state_machine import ClusterStateMachine
from hasys.v1 import raft_pb2 as pb
from tests.sim.raft_disk import SimulatedDisk
from tests.support.memory_engine import voters
from tests.support.messages import has_message


def follower() -> RaftCore:
    opened = open_journal(SimulatedDisk())
    return RaftCore(
        "n1",
        voters("n1", "n2", "n3"),
        timing=PROFILES["default"],
        opened=opened,
        machine=ClusterStateMachine(),
        now=1.0,
    )


def receive(core: RaftCore, **body: object) -> None:
    message = pb.Message(term=2, incarnation=7, voting=True, **body)  # type: ignore[arg-type]
    core.receive(core.now + 0.01, "n2", message)


def append(command: bytes) -> pb.Append:
    return pb.Append(request=1, prev_index=1, prev_term=0, entries=[pb.Entry(term=2, command=command)], commit=2)


@pytest.mark.parametrize("kind", [ENTRY_ADMISSION, ENTRY_MEMBERSHIP])
def test_undecodable_internal_entry_is_not_appended(kind: bytes) -> None:
    core = follower()
    receive(core, append=append(kind + b"\xff"))
    assert core.journal.items[1:] == []
    assert has_message(core.non_voting_reason(), "raft.invalid_entry", index=2)
    receive(core, append=append(ENTRY_COMMAND + b"x"))
    assert [index for _, index, _ in core.journal.items[1:]] == [2]
    assert not has_message(core.non_voting_reason(), "raft.invalid_entry", index=2)


def test_undecodable_snapshot_is_not_installed() -> None:
    core = follower()
    receive(core, snapshot_chunk=pb.SnapshotChunk(index=5, index_term=2, total=1, data=b"\xff"))
    assert core.commit_index == 1
    assert has_message(core.non_voting_reason(), "raft.snapshot_unreadable")
    good = ClusterStateMachine().snapshot() or b""
    receive(core, snapshot_chunk=pb.SnapshotChunk(index=6, index_term=2, total=len(good), data=good))
    assert core.commit_index == 6
    assert not has_message(core.non_voting_reason(), "raft.snapshot_unreadable")
