"""Test the check of the directories that ``hasys apply`` adds to a running group."""

import asyncio
from typing import Any

import pytest
from google.protobuf.message import Message

from hasys.api.schema.errors import Denied
from hasys.api.schema.kinds import Ref
from hasys.api.schema.node_steps import group_change_steps
from hasys.api.schema.node_steps.base import StepCall
from hasys.model.service_protection import Findings
from tests.support.cli.fixtures import Run
from tests.support.cli.samples import group_manifest
from tests.support.cli.simulated_cluster import SimulatedCluster
from tests.support.cli.simulated_nodes import exited, reply_to_steps
from tests.support.messages import has_message

DIRECTORY = Ref("ReplicatedDirectory", "web", "uploads")
REFUSAL = "/srv/uploads/disk is mounted inside /srv/uploads"


@pytest.fixture(autouse=True)
def asked(simulated: SimulatedCluster) -> list[str]:
    """Run a group whose Standby would refuse every directory. Return the nodes that have been asked."""
    simulated.apply(group_manifest("web"), manifest("data", "/srv/data"))
    nodes: list[str] = []

    async def reply_to(node: str, call: StepCall[Any]) -> Findings:
        if call.step is group_change_steps.check_flags:
            return Findings()
        nodes.append(node)
        return Findings((REFUSAL,) if node == "n2" else ())

    simulated.nodes.run_command = reply_to_steps(reply_to)
    return nodes


def manifest(name: str = DIRECTORY.name, path: str = "/srv/uploads", group: str = "web") -> str:
    head = f"apiVersion: hasys/v1\nkind: ReplicatedDirectory\nmetadata: {{name: {name}, group: {group}}}\n"
    return f"{head}spec: {{path: {path}}}\n"


def is_stored(cluster: SimulatedCluster) -> bool:
    return DIRECTORY in cluster.objects("web")


@pytest.mark.parametrize("options", [(), ("-o", "json"), ("--dry-run",)])
def test_directory_that_a_node_would_refuse_is_not_stored(
    hasys: Run, simulated: SimulatedCluster, options: tuple[str, ...]
) -> None:
    result = hasys("apply", "-f", "-", *options, text=manifest())
    assert (result.exit_code, is_stored(simulated)) == (1, False)
    assert f"n2: {REFUSAL}" in result.output


def test_only_a_valid_new_path_of_a_started_group_is_checked(
    hasys: Run, simulated: SimulatedCluster, asked: list[str]
) -> None:
    assert hasys("apply", "-f", "-", text=manifest("data", "/srv/data")).exit_code == 0
    assert has_message(hasys("apply", "-f", "-", text=manifest(path="srv/")).stderr, "format.directory")
    new_group = f"{group_manifest('new')}\n---\n{manifest(path='/srv/new', group='new')}"
    assert hasys("apply", "-f", "-", text=new_group).exit_code == 0
    assert hasys("stop", "web").exit_code == 0
    assert hasys("apply", "-f", "-", text=manifest()).exit_code == 0
    assert (asked, is_stored(simulated)) == ([], True)


def test_node_that_is_down_causes_only_a_warning(hasys: Run, simulated: SimulatedCluster, asked: list[str]) -> None:
    simulated.nodes.cut_power("n2", boots=False)
    simulated.sleep(5)
    result = hasys("apply", "-f", "-", text=manifest())
    assert (result.exit_code, asked, is_stored(simulated)) == (0, ["n1"], True)
    assert has_message(result.stderr, "directory_check.node_down", node="n2")


def test_warning_of_a_node_is_shown(hasys: Run, simulated: SimulatedCluster) -> None:
    missing = Findings(warnings=("/srv/uploads is missing",))
    simulated.nodes.run_command = reply_to_steps(lambda node, _: asyncio.sleep(0, missing))
    result = hasys("apply", "-f", "-", text=manifest())
    assert (result.exit_code, is_stored(simulated)) == (0, True)
    assert "n2: /srv/uploads is missing" in result.stderr


def test_node_without_the_step_causes_only_a_warning(hasys: Run, simulated: SimulatedCluster) -> None:
    simulated.nodes.run_command = lambda node, command: asyncio.sleep(0, exited(2))
    result = hasys("apply", "-f", "-", text=manifest())
    assert (result.exit_code, is_stored(simulated)) == (0, True)
    assert has_message(result.stderr, "node_call.too_old")


def test_user_who_may_not_call_the_nodes_can_still_apply(hasys: Run, simulated: SimulatedCluster) -> None:
    def deny(request: Message) -> None:
        if "check-replicable" in str(request):
            raise Denied("only for administrators")

    simulated.before_request = deny
    result = hasys("apply", "-f", "-", text=manifest())
    assert (result.exit_code, is_stored(simulated)) == (0, True)
    assert has_message(result.stderr, "directory_check.unchecked", node="n1")


def test_directory_with_immutable_files_is_refused_also_in_a_new_group(hasys: Run, simulated: SimulatedCluster) -> None:
    flagged = Findings(("/srv/new/user.ini is immutable",))
    simulated.nodes.run_command = reply_to_steps(lambda node, _: asyncio.sleep(0, flagged))
    result = hasys("apply", "-f", "-", text=f"{group_manifest('new')}\n---\n{manifest(path='/srv/new', group='new')}")
    assert (result.exit_code, simulated.names("Group")) == (1, ["web"])
    assert "n1: /srv/new/user.ini is immutable" in result.stderr
    assert hasys("apply", "-f", "-", text=manifest("data", "/srv/data")).exit_code == 0
