"""Test that commands outlast a policy change whose steps each take a long lease."""

from contextlib import nullcontext
from unittest.mock import AsyncMock, Mock

import pytest

from hasys.cli.commands import member
from hasys.model.errors import TimedOut
from hasys.util import waiting
from hasys.util.commands import IdleTimeout
from hasys.v1 import api_pb2 as api
from hasys.workflows.membership.policy_changes import wait_for_policy_change
from hasys.workflows.progress import ignore_progress

pytestmark = pytest.mark.anyio
DEFAULT_TIMEOUT = IdleTimeout(60)


def make_client(monkeypatch: pytest.MonkeyPatch, duration: float) -> AsyncMock:
    """Return a client of a cluster with a detection time of 30 s, whose change takes ``duration`` of virtual time."""
    pauses: list[float] = []
    clock = Mock(loop_time=lambda: sum(pauses), sleep_async=AsyncMock(side_effect=pauses.append))
    monkeypatch.setattr(waiting, "clock", clock)
    client = AsyncMock()
    client.status.side_effect = lambda: api.StatusResponse(
        cluster={"quorum": True, "detection_time": {"seconds": 30}, "policy_change": "step" * (sum(pauses) < duration)}
    )
    return client


@pytest.mark.parametrize(
    ("timeout", "duration", "completes"), [(DEFAULT_TIMEOUT, 130, True), (DEFAULT_TIMEOUT, 900, False), (60, 70, False)]
)
async def test_only_the_default_timeout_grows_with_the_detection_time(
    monkeypatch: pytest.MonkeyPatch, timeout: float, duration: float, completes: bool
) -> None:
    with nullcontext() if completes else pytest.raises(TimedOut):
        assert (await wait_for_policy_change(make_client(monkeypatch, duration), timeout, ignore_progress)).quorum


@pytest.mark.parametrize("names", [["n1", "n2"], ["n1", "n2", "w"]])
async def test_removal_of_the_third_voter_outlasts_its_call(monkeypatch: pytest.MonkeyPatch, names: list[str]) -> None:
    client = make_client(monkeypatch, 95)
    client.remove_member.side_effect = TimedOut("no response")
    client.members.return_value = api.ListMembersResponse(members=[{"name": name} for name in names])
    monkeypatch.setattr(member.cluster_connection, "connect", lambda: nullcontext(client))
    with pytest.raises(TimedOut) if "w" in names else nullcontext():
        response, _ = await member._remove_member("w", False, DEFAULT_TIMEOUT)
        assert [view.name for view in response.members] == names
