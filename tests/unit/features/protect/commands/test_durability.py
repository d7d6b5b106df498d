"""A known change of settings that the command cannot make is refused, unless the user keeps the settings."""

import asyncio
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest

from hasys.api.schema.node_steps import service_steps
from hasys.api.schema.node_steps.base import StepCall, parse_command
from hasys.api.schema.node_steps.replies import read_reply, write_reply
from hasys.cli.commands.module.proposal_report import ProposalReport
from hasys.features.protect.commands import durability
from hasys.features.protect.steps.proof import risky_settings
from hasys.features.protect.steps.proof.setting_changes import Risk, SettingChange, risk_of_setting
from hasys.model.errors import Refused
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.node_calls import CallFailed
from tests.support.messages import has_message, pattern

UNIT = "redis.service"
PLAN: Any = SimpleNamespace(nodes=("n1", "n2"), values={"unit": UNIT, "data": "volume"})


@pytest.fixture(autouse=True)
def risks(monkeypatch: pytest.MonkeyPatch) -> list[Risk]:
    async def call_step(cluster: None, node: str, call: StepCall[Any]) -> object:
        assert (node, parse_command(call.command)) == ("n1", service_steps.check_settings((UNIT,), False))
        reply = write_reply(call.step, risky_settings.check_settings(*call.arguments.values()), as_answer=True)
        return read_reply(call.step, pb.RunResult(reply=reply))

    change = SettingChange(UNIT, ("appendfsync always",), Mock(side_effect=AssertionError), Mock(), Path("/etc/r.conf"))
    found = [risk_of_setting(UNIT, "appendfsync", "set it", change)]
    monkeypatch.setattr(risky_settings, "find_unit_risks", lambda *_, **__: [(UNIT, risk) for risk in found])
    monkeypatch.setattr(risky_settings, "_check_lookups", lambda units: ())
    for module in (durability, risky_settings):
        monkeypatch.setattr(module, "show_unit", lambda unit: None)
    monkeypatch.setattr(durability, "load_local_config", lambda: SimpleNamespace(name="n1"))
    monkeypatch.setattr(durability, "run_with_client", lambda task: asyncio.run(task(None)))
    monkeypatch.setattr(durability, "call_step", call_step)
    return found


def install(*, keeps_settings: bool = False) -> list[str]:
    """Plan and make the changes, and return the warnings."""
    with durability.plan_module_settings(PLAN, [], report := ProposalReport(), keeps_settings)():
        return report.warnings


@pytest.mark.parametrize(("uid", "refusal"), [(0, "risk.cannot_change"), (1000, "risk.needs_local_root")])
def test_known_change_is_refused_or_kept(monkeypatch: pytest.MonkeyPatch, uid: int, refusal: str) -> None:
    monkeypatch.setattr("os.geteuid", lambda: uid)
    advice = pattern("risk.set_everywhere", path="/etc/r.conf", lines="appendfsync always")
    with pytest.raises(Refused, match=f"{advice}\n{pattern(refusal)}"):
        install()
    [warning] = install(keeps_settings=True)
    assert has_message(warning, "risk.loses_commits")


@pytest.mark.parametrize("uid", [0, 1000])
def test_setting_that_hasys_cannot_change_is_refused_or_kept(
    monkeypatch: pytest.MonkeyPatch, risks: list[Risk], uid: int
) -> None:
    monkeypatch.setattr("os.geteuid", lambda: uid)
    risks[:] = [risk_of_setting(UNIT, "appendfsync", "correct its command line", None)]
    with pytest.raises(Refused, match="correct its command line"):
        install()
    [warning] = install(keeps_settings=True)
    assert has_message(warning, "risk.loses_commits")


@pytest.mark.parametrize("uid", [0, 1000])
def test_risk_without_a_known_change_is_a_warning(monkeypatch: pytest.MonkeyPatch, risks: list[Risk], uid: int) -> None:
    monkeypatch.setattr("os.geteuid", lambda: uid)
    risks[:] = [Risk("it saves late", "save at once", loses_data=True)]
    assert install() == ["it saves late; save at once"]


def test_node_that_cannot_check_its_settings_causes_a_warning(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("os.geteuid", lambda: 1000)
    monkeypatch.setattr(durability, "call_step", Mock(side_effect=CallFailed("n1", "too old")))
    [warning] = install()
    assert has_message(warning, "risk.not_checked")
