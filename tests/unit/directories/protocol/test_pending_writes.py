"""Test the replies and the timeouts of fsyncs, and of changes that are answered early."""

from functools import partial
from typing import Any

import pytest

from hasys.directories.protocol.connected_replica_state import Peer, PeerState, ReplicationLimits
from hasys.directories.protocol.pending_writes import PendingWrites

NO_LINK: Any = None


def with_replica() -> tuple[PendingWrites, Peer]:
    pending, peer = PendingWrites(), Peer("n2", NO_LINK, 0.0, PeerState.IN_SYNC)
    pending.needed = pending.followed = (peer,)
    pending.blocked = False
    return pending, peer


def test_nothing_is_answered_early_while_a_replica_is_missing() -> None:
    (pending, peer), replies = with_replica(), list[int]()
    pending.add_early(1, 0, partial(replies.append, 1))
    pending.blocked = True
    pending.add_early(2, 0, partial(replies.append, 2))
    pending.after_backlog(partial(replies.append, 3))
    assert replies == [1]
    pending.blocked, peer.done = False, 2
    pending.answer()
    assert replies == [1, 2, 3]


@pytest.mark.parametrize("last", ["primary", "n2", "n3"])
def test_fsync_returns_only_when_the_primary_and_every_replica_have_synced(last: str) -> None:
    (pending, n2), n3, replies = with_replica(), Peer("n3", NO_LINK, 0.0, PeerState.IN_SYNC), list[str]()
    pending.needed = pending.followed = (n2, n3)
    n2.required_from = n3.required_from = 0
    pending.flush(1, replies.append, local_only=False)
    syncs = {"primary": pending.on_local_flush, "n2": partial(pending.flushed, n2), "n3": partial(pending.flushed, n3)}
    for name in syncs.keys() - {last}:
        syncs[name](1)
    assert replies == []
    syncs[last](1)
    assert replies == [""]


def test_fsync_behind_the_backlog_makes_a_replica_slow_only_without_progress() -> None:
    (pending, peer), limits = with_replica(), ReplicationLimits(slow_timeout=5)
    for number in (1, 2, 3):
        pending.add_early(number, 0, lambda: None)
    pending.flush(4, lambda _: None, local_only=False)
    pending.on_local_flush(4)
    for now in range(12):
        peer.done = now // 4
        pending.answer()
        pending.tick(now)
        assert not pending.is_replica_slow(peer, now, limits)
    pending.tick(13)
    assert pending.is_replica_slow(peer, 13, limits)
