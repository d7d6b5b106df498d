"""Test when the agent kills the guard."""

from types import SimpleNamespace

import anyio
import pytest

from hasys.reconciler.guard import hang_watch
from hasys.util.role_lock import ProcessIdentity

HISTORIES = {
    "pings": ([(1, count) for count in range(30)], []),
    "hangs": ([(1, 5)] * 11, [1]),
    "hangs before the handshake": (([(1, 0)] * 5 + [(1, None)]) * 2, [1]),
    "is often slow": ([(1, count // 9) for count in range(40)], []),
    "starts slowly": ([(1, None)] * 30, []),
    "is replaced": ([(1, 5)] * 9 + [(2, 0)] * 9, []),
}
"""The guard's process and its number of pings at each check, and the processes that must be killed."""


@pytest.mark.anyio
@pytest.mark.parametrize("history", HISTORIES)
async def test_only_ten_silent_checks_in_a_row_kill_the_guard(history: str, monkeypatch: pytest.MonkeyPatch) -> None:
    checks, expected = HISTORIES[history]
    remaining, killed = [(0, None), *checks], []
    monkeypatch.setattr(hang_watch, "os", SimpleNamespace(kill=lambda pid, _: killed.append(pid)))
    monkeypatch.setattr(hang_watch, "CHECK_INTERVAL_SECONDS", 0)

    def count_pings() -> int | None:
        del remaining[0]
        if len(remaining) == 1:
            scope.cancel()
        return remaining[0][1]

    with anyio.CancelScope() as scope:
        lock = SimpleNamespace(recorded_holder=lambda: ProcessIdentity(remaining[0][0], 0))
        await hang_watch.kill_hung_guard(lock, count_pings)
    assert killed == expected
