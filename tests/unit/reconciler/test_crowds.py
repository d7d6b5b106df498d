"""An agent among a thousand does not make a busy leader busier."""

from __future__ import annotations

import pytest

from hasys.model.errors import TimedOut
from hasys.reconciler.cluster import SLOWEST, Cluster, Report
from hasys.v1 import api_pb2

pytestmark = pytest.mark.anyio


class Leader:
    """Stands where the client would."""

    spread, behind = 0.0, False

    def __init__(self, pause):
        self._pause = pause

    async def report(self, *args, **more):
        if self.behind:
            raise TimedOut("no answer")
        return api_pb2.ReportResponse(pause=self._pause)


@pytest.mark.parametrize(("asked", "pauses"), [(12, [24, 48, 12 * SLOWEST, 12 * SLOWEST]), (0, [0] * 4)])
async def test_figures_are_told_more_and_more_rarely_until_the_leader_answers_again(asked, pauses):
    leader = Leader(asked)
    cluster = Cluster(leader, "o1")
    await cluster.report(Report({}))
    leader.behind = True
    for pause in pauses:
        with pytest.raises(TimedOut):
            await cluster.report(Report({}))
        assert cluster.pause == pause
    leader.behind = False
    await cluster.report(Report({}))
    assert cluster.pause == asked
