"""Test which session gives up its connection when commits hang on a full primary."""

from unittest.mock import Mock

import anyio
import pytest

from hasys.resources.postgresql.connection_reclaim import STALL_SECONDS, ConnectionReclaimer
from hasys.resources.postgresql.sql_session import TOO_MANY_CONNECTIONS, QueryFailed

CLIENT = "postgres: 15/main: app shop 192.0.2.1(4000)"
WAITING = f"{CLIENT} COMMIT waiting for 0/3000148"


@pytest.mark.parametrize(
    ("committer", "other", "selected"),
    [
        (WAITING, f"{CLIENT} idle", 2),
        (WAITING, "postgres: app shop [local] idle", 2),
        (WAITING, f"{CLIENT} idle in transaction", 1),
        (WAITING, f"{CLIENT} UPDATE waiting", 2),
        (WAITING, "postgres: 15/main: walsender hasys 192.0.2.2(4000) idle", 1),
        (f"{CLIENT} COMMIT waiting for 0/3000200", f"{CLIENT} idle", None),
        (f"{CLIENT} UPDATE waiting", f"{CLIENT} idle", None),
    ],
)
def test_session_is_ended_only_if_one_commit_keeps_waiting(committer: str, other: str, selected: int | None) -> None:
    reclaimer = ConnectionReclaimer(Mock())
    assert reclaimer.select_sessions({1: WAITING, 2: other}, 0) == []
    assert reclaimer.select_sessions({1: committer, 2: other}, STALL_SECONDS) == ([selected] if selected else [])


@pytest.mark.anyio
@pytest.mark.parametrize("title", [WAITING, f"{CLIENT} UPDATE waiting"])
@pytest.mark.parametrize(("faster_clients", "ended_count"), [(0, 1), (1, 3), (20, 63)])
async def test_connection_is_regained_although_clients_take_freed_ones(monkeypatch, title, faster_clients, ended_count):
    titles, ended = dict.fromkeys(range(1, 101), title) | {1: WAITING}, []
    full = QueryFailed("full", TOO_MANY_CONNECTIONS)
    server = Mock(read_process_titles=lambda: titles, session=Mock(pid=0))

    async def query(sql: str) -> None:
        if 100 - len(titles) <= faster_clients:
            titles.update(dict.fromkeys(range(101 + len(ended), 201 + len(ended) - len(titles)), title))
            raise full
        server.session.pid = 1000

    server.session.query = query
    monkeypatch.setattr("os.kill", lambda pid, signal: (ended.append(pid), titles.pop(pid)))
    monkeypatch.setattr("hasys.resources.postgresql.connection_reclaim.started_at", lambda pid: pid)
    reclaimer = ConnectionReclaimer(server)
    with anyio.fail_after(3 * STALL_SECONDS):
        while not server.session.pid:
            await reclaimer.reclaim_if_stalled(full)
            await anyio.sleep(0.2)
    assert len(ended) == ended_count
