"""The losses that ``hasys recover`` adds to the leader's forecasts."""

from unittest.mock import AsyncMock

import pytest

from hasys.cli.commands.recover.observation import fetch_forecasts
from hasys.node.recovery.diagnosis import diagnose
from hasys.node.recovery.plan import Action, Request, RiskKind, Situation, Step
from hasys.v1 import api_pb2 as api
from tests.support.messages import english

pytestmark = pytest.mark.anyio


@pytest.mark.parametrize(("primary_on_n2", "has_loss"), [("n2", True), ("n1", False)])
async def test_start_loses_writes_if_both_nodes_have_written_alone(primary_on_n2: str, has_loss: bool) -> None:
    copies = {
        node: {"directory": {"notes": {"copies": {"kept": True, "writer": primary, "members": {primary: "boot"}}}}}
        for node, primary in (("n1", "n1"), ("n2", primary_on_n2))
    }
    cluster = AsyncMock()
    cluster.list.return_value = api.ListResponse(objects=[{"replicated_directory": {"status": {"copies": copies}}}])
    cluster.what_if.return_value = api.WhatIfResponse(groups=[{"name": "web", "target": "n1"}])
    status = api.StatusResponse(nodes=[{"name": n} for n in copies], groups=[{"name": "web", "stopped": True}])
    status.cluster.quorum = True
    status.groups[0].nodes.update(n1="", n2="")
    forecasts = await fetch_forecasts(cluster, status)
    (step,) = diagnose(Situation(status, forecasts=forecasts), Request("web")).steps
    assert (step.action, step.node, step.has_risk(RiskKind.DATA_LOSS)) == (Action.START, "n1", has_loss)
    loss = forecasts[Step(Action.START, "web")].loss
    assert loss == (english("recover.directories_diverged", node="n2", group="web") if has_loss else "")
