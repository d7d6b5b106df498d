"""Tests for what the command line prints about the tasks of the manager's forms."""

import asyncio
from typing import cast
from unittest.mock import Mock

import pytest

from hasys.cli.commands.approve import describe
from hasys.cli.commands.module.proposal_report import ProposalReport
from hasys.features.protect.commands import flow
from hasys.features.protect.steps.services.packages import Dpkg
from hasys.features.protect.steps.services.prerequisites import check_prerequisites
from hasys.features.protect.workflow import protect
from hasys.model.errors import Refused
from hasys.model.service_protection import Account, Findings, Fix, Prerequisites
from hasys.util import dataclass_json
from hasys.v1 import api_pb2 as api
from tests.support.messages import has_message


class NoPackages(Dpkg):
    def version(self, package: str) -> str:
        return ""


def report_fixes(needed: Prerequisites) -> list[str]:
    """Return the commands for n2 in the JSON of a proposal."""
    findings = check_prerequisites(needed, NoPackages(), has_unit=False) + Findings(("run: anything",))
    sent = dataclass_json.encode(findings)
    received = dataclass_json.decode(Findings, sent).on_node("n2")
    fixes = cast(dict[str, list[str]], ProposalReport(fixes=list(received.fixes)).to_json()["fixes"])
    assert list(fixes) == ["n2"]
    return fixes["n2"]


@pytest.mark.parametrize(("uid", "start"), [(823, "useradd --system --uid 823"), (58_123, "useradd --uid 58123")])
def test_fixes_create_the_user_before_the_package_can_choose_another_id(uid: int, start: str) -> None:
    user = Account("nosuchshop", uid, "nogroup", "/var/lib/shop")
    needed = Prerequisites("n1", "shop.service", packages={"shop": "1"}, users=(user,))
    add_user, install = report_fixes(needed)
    assert (add_user.partition(" --gid ")[0], install) == (start, "apt install shop -y")


def test_fixes_are_complete_if_the_obstacles_are_too_many_to_keep_their_codes() -> None:
    users = tuple(Account(f"nosuchshop{index}", 58_100 + index, "nogroup", "/srv") for index in range(40))
    commands = report_fixes(Prerequisites("n1", "shop.service", packages={"shop": "1"}, users=users))
    assert [command.split()[-1] for command in commands] == [*(user.name for user in users), "-y"]


def test_approval_shows_the_changed_lines_only_if_the_base_is_enforced() -> None:
    def describe_apply(*options: str) -> list[str]:
        arguments = ["apply", "-f", "-", "--base", "base.yaml", *options]
        spec = api.TaskSpec(arguments=arguments, input="a\nsleep\n", files={"base.yaml": b"a\nslep\n"})
        return list(describe(api.Task(spec=spec)))

    assert {"  | -slep", "  | +sleep"} <= set(describe_apply("--prune"))
    assert "  | -slep" not in describe_apply("--base", "other.yaml")


def test_refused_proposal_reports_the_fixes_of_each_node(monkeypatch: pytest.MonkeyPatch) -> None:
    async def check(_: object, node: str, call: object) -> Findings:
        return Findings(("in any words",), fixes=(Fix(f"useradd {node}-user"),))

    monkeypatch.setattr(protect, "call_step", check)
    findings = asyncio.run(protect.check_other_nodes(Mock(), ["n1", "n2", "n3"], Prerequisites("n1", "shop.service")))
    report = ProposalReport()
    with pytest.raises(Refused):
        flow.report_findings(report, findings, force=False)
    assert report.to_json()["fixes"] == {"n2": ["useradd n2-user"], "n3": ["useradd n3-user"]}


def test_approver_learns_that_a_client_runs_even_in_a_dry_run() -> None:
    spec = api.TaskSpec(arguments=["protect", "smbd", "--dry-run", "--client=id"])
    assert any(has_message(line, "cli_approve.runs_client") for line in describe(api.Task(spec=spec)))
