"""Tests for interpreting the state that an upstream server reports."""

import json

import pytest

from hasys.resources.postgresql import remote_primary_queries
from hasys.resources.postgresql.interfaces import Peer
from hasys.resources.postgresql.remote_primary_queries import UpstreamState, UpstreamUnavailable
from hasys.resources.postgresql.replication_decisions import is_wal_removed
from tests.support.messages import pattern

QUERY_RESULT = {
    "version": 15,
    "system": "7001",
    "recovers": False,
    "settled": 3,
    "names": "",
    "line": "00000003",
    "segment": 1 << 24,
    "oldest": "0000000000000002",
    "kept": [3],
    "history": "1\t0/2000100\t\n2\t0/2000200\t\n",
    "spaces": [],
    "locales": ["C.UTF-8"],
    "arrived": 0,
    "size": 0,
    "asynchronous": False,
    "files": [],
    "slots": [],
    "full": False,
    "flushed": 0,
}


def query_upstream(monkeypatch: pytest.MonkeyPatch, **overrides: object) -> UpstreamState:
    monkeypatch.setattr(remote_primary_queries, "_psql", lambda *args: json.dumps(QUERY_RESULT | overrides))
    return remote_primary_queries._query_state(None, Peer("n2", "192.0.2.2"), "n1", "", 0, release=False)


def test_server_promoted_during_query_is_not_yet_primary(monkeypatch):
    """The query found no timeline, and a moment later found the server out of recovery."""
    with pytest.raises(UpstreamUnavailable, match=pattern("postgresql.upstream_not_primary")):
        query_upstream(monkeypatch, line=None)


def test_segment_with_timeline_fork_is_looked_up_under_next_timeline(monkeypatch):
    """A standby on timeline 1 needs the segment of timeline 2, although that of timeline 3 has the same records."""
    assert is_wal_removed(0x2000050, query_upstream(monkeypatch))
    assert not is_wal_removed(0x2000050, query_upstream(monkeypatch, kept=[2, 3]))
    assert not is_wal_removed(0x2000150, query_upstream(monkeypatch))
