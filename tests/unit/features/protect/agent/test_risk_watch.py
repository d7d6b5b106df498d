"""The agent checks the settings of the units that run here, and forgets a risk once it has gone."""

from types import SimpleNamespace
from typing import Any

import anyio
import pytest

from hasys.api.schema.node_steps.replies import read_reply, write_reply
from hasys.api.schema.node_steps.service_steps import find_data_risks
from hasys.features.protect.agent.risk_watch import POLL_SECONDS, RISKY_SECONDS, SAFE_SECONDS, RiskWatch
from hasys.model.errors import Refused
from hasys.model.service_protection import Findings
from hasys.v1 import objects_pb2 as pb

UNIT = "redis.service"


@pytest.mark.anyio
async def test_risk_is_shown_for_as_long_as_it_exists(monkeypatch: pytest.MonkeyPatch) -> None:
    async def find_risks(group: str) -> dict[str, str]:
        if isinstance(reply := replies.pop(0), Refused):
            raise reply
        return reply

    async def after(seconds: float) -> tuple[str, int]:
        await anyio.sleep(seconds + 2 * POLL_SECONDS + 1)
        return watch.describe(UNIT), len(replies)

    unit = pb.SystemdUnit(spec={"unit": UNIT}, status={"node": "n2", "state": "Running"})
    agent: Any = SimpleNamespace(node="n1", cache=SimpleNamespace(groups=["cache"]))
    replies: list[dict[str, str] | Refused] = [{UNIT: "no journal"}, Refused("timeout"), {}, {UNIT: "again"}]
    monkeypatch.setattr(watch := RiskWatch(agent, lambda _: [unit]), "_find_risks", find_risks)
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(watch.run)
        assert await after(SAFE_SECONDS) == ("", 4)
        unit.status.node = "n1"
        assert await after(0) == ("no journal", 3)
        assert await after(RISKY_SECONDS) == ("no journal", 2)
        assert await after(RISKY_SECONDS) == ("", 1)
        assert await after(RISKY_SECONDS) == ("", 1)
        unit.status.restarts += 1
        assert await after(0) == ("again", 0)
        unit.status.state = "Stopped"
        assert await after(0) == ("", 0)
        tasks.cancel_scope.cancel()


def test_reply_of_the_child_can_be_read() -> None:
    risks = {UNIT: Findings(warnings=("no journal",))}
    reply = write_reply(find_data_risks, risks, as_answer=True)
    assert read_reply(find_data_risks, pb.RunResult(reply=reply)) == risks
