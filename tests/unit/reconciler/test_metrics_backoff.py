"""Tests that an agent in a large cluster backs off instead of adding load to a busy leader."""

import pytest

from hasys.model.errors import TimedOut
from hasys.reconciler.cluster.store_client import MAX_INTERVAL_FACTOR, AgentReport, StoreClient
from hasys.v1 import api_pb2

pytestmark = pytest.mark.anyio


class FakeLeaderClient:
    """An API client whose leader requests a metrics interval of ``pause``, and times out while ``overloaded``."""

    spread, overloaded = 0.0, False

    def __init__(self, pause):
        self._pause = pause

    async def report(self, *args, **kwargs):
        if self.overloaded:
            raise TimedOut("no answer")
        return api_pb2.ReportResponse(pause=self._pause)


@pytest.mark.parametrize(
    ("requested", "intervals"), [(12, [24, 48, 12 * MAX_INTERVAL_FACTOR, 12 * MAX_INTERVAL_FACTOR]), (0, [0] * 4)]
)
async def test_metrics_interval_grows_until_leader_responds_again(requested, intervals):
    leader = FakeLeaderClient(requested)
    store = StoreClient(leader, "o1")
    await store.report(AgentReport({}))
    leader.overloaded = True
    for interval in intervals:
        with pytest.raises(TimedOut):
            await store.report(AgentReport({}))
        assert store.metrics_interval == interval
    leader.overloaded = False
    await store.report(AgentReport({}))
    assert store.metrics_interval == requested
