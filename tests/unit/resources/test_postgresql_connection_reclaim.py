"""Test which session gives up its connection when commits hang on a full primary."""

from __future__ import annotations

from unittest.mock import Mock

import pytest

from hasys.resources.postgresql.connection_reclaim import STALL_SECONDS, ConnectionReclaimer

CLIENT = "postgres: 15/main: app shop 192.0.2.1(4000)"
WAITING = f"{CLIENT} COMMIT waiting for 0/3000148"


@pytest.mark.parametrize(
    ("committer", "other", "selected"),
    [
        (WAITING, f"{CLIENT} idle", 2),
        (WAITING, "postgres: app shop [local] idle", 2),
        (WAITING, f"{CLIENT} idle in transaction", 1),
        (WAITING, "postgres: 15/main: walsender hasys 192.0.2.2(4000) idle", 1),
        (f"{CLIENT} COMMIT waiting for 0/3000200", f"{CLIENT} idle", None),
        (f"{CLIENT} UPDATE waiting", f"{CLIENT} idle", None),
    ],
)
def test_session_is_ended_only_if_one_commit_keeps_waiting(committer: str, other: str, selected: int | None) -> None:
    reclaimer = ConnectionReclaimer(Mock())
    assert reclaimer.select_session({1: WAITING, 2: other}, 0) is None
    assert reclaimer.select_session({1: committer, 2: other}, STALL_SECONDS) == selected
