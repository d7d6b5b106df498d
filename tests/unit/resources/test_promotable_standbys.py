"""Test when the agent of MariaDB's primary drops a Standby that acknowledges no commit, in virtual time."""

from unittest.mock import AsyncMock, Mock

import anyio
import pytest

from hasys.resources.ocf_promotable.mysql import PrimaryStatus
from hasys.resources.ocf_promotable.standbys import Standbys

pytestmark = pytest.mark.anyio


@pytest.mark.parametrize("timeout", [10.0, 30.0])
async def test_standby_is_dropped_well_before_the_server_stops_waiting(
    timeout: float, monkeypatch: pytest.MonkeyPatch
) -> None:
    instance, started_at, delays = Mock(node="n1"), anyio.current_time(), list[float]()
    instance.group.holder, instance.state.record.current = "n1", frozenset({"n1", "n2"})
    standbys = Standbys(instance, Mock())

    async def drop(nodes: frozenset[str]) -> None:
        instance.state.record.current -= nodes
        delays.append(anyio.current_time() - started_at)

    monkeypatch.setattr(standbys, "_drop_nodes", drop)
    status = PrimaryStatus("0-1-6", stall="5", timeout=timeout)
    with anyio.move_on_after(timeout):
        await standbys._drop_when_alone(Mock(read_primary=AsyncMock(return_value=status)))
    assert delays == [pytest.approx(0.6 * timeout, abs=status.poll_interval)]
