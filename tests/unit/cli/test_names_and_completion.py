"""Tests for shell completion and for the argument forms that users know from kubectl, pcs, crm and systemctl."""

from collections.abc import Callable
from pathlib import Path

import click
import pytest
from click.shell_completion import BashComplete

from hasys.api.schema.kinds import Ref
from hasys.cli.foreign_command_hints import COMMAND_SUGGESTIONS
from hasys.cli.main import app
from hasys.model.errors import Unreached
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from tests.support.cli.fixtures import Run
from tests.support.cli.samples import (
    WEB_MANIFEST,
    group_manifest,
    make_event,
    web_group,
    web_ip,
)
from tests.support.cli.simulated_cluster import SimulatedCluster
from tests.support.messages import english, has_message

Completer = Callable[[str], list[str]]


@pytest.fixture
def populated_cluster(simulated: SimulatedCluster) -> SimulatedCluster:
    """Return a cluster with two groups and one virtual IP."""
    simulated.apply(WEB_MANIFEST, group_manifest("mail").replace("name: mail", "name: mail, labels: {team: post}"))
    return simulated


@pytest.fixture
def complete(populated_cluster: SimulatedCluster) -> Completer:
    """Return a function that lists the completions for the end of a command line."""

    def completions(line: str) -> list[str]:
        *args, incomplete = line.split(" ")
        return [item.value for item in BashComplete(app, {}, "hasys", "_X").get_completions(args, incomplete)]

    return completions


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("st", ["status", "start", "stop"]),
        ("config get gr", ["groups"]),
        ("config get groups,no", ["groups,nodes"]),
        ("config get group ", ["mail", "web"]),
        ("config get group web ", ["mail"]),
        ("config get vip/", ["vip/web-ip"]),
        ("describe vip w", ["web-ip"]),
        ("config delete group m", ["mail"]),
        ("config get all -g ", ["mail", "web"]),
        ("status ", ["mail", "web"]),
        ("events ", ["mail", "n1", "n2", "w", "web"]),
        ("switchover web --to ", ["n1", "n2", "w"]),
        ("switchover web ", ["n1", "n2", "w"]),
        ("retry web ", ["web-ip"]),
        ("node exec n", ["n1", "n2"]),
        ("node restart-process n", ["n1", "n2"]),
        ("config get nothing ", []),
    ],
)
def test_completion_offers_commands_kinds_and_names(complete: Completer, line: str, expected: list[str]) -> None:
    assert complete(line) == expected


def test_completion_offers_files_and_no_names_when_cluster_is_unreachable(
    complete: Completer, populated_cluster: SimulatedCluster
) -> None:
    items = BashComplete(app, {}, "hasys", "_X").get_completions(["apply", "-f"], "we")
    assert [(item.type, item.value) for item in items] == [("file", "we")]
    populated_cluster.fail_requests(Unreached("no server reached"))
    assert complete("status ") == []


def test_several_objects_can_be_named_and_missing_ones_are_reported(
    hasys: Run, populated_cluster: SimulatedCluster
) -> None:
    result = hasys("config", "get", "group", "web", "no", "mail")
    assert [line.split()[0] for line in result.stdout.splitlines()] == ["NAME", "web", "mail"]
    assert (result.exit_code, result.stderr) == (
        1,
        "hasys: " + english("selection.not_found", kind="Group", name="no") + "\n",
    )
    assert hasys("config", "get", "group/web", "vip/web-ip", "-o", "name").stdout == "Group/web\nVirtualIP/web-ip\n"
    assert hasys("describe", "groups").stdout.count("kind: Group") == 2
    assert hasys("config", "delete", "group", "web", "mail", "--wait=false").exit_code == 0
    assert [request.key.name for request in populated_cluster.sent(api.DeleteRequest)] == ["web", "mail"]
    populated_cluster.sleep(1)
    assert populated_cluster.names("Group") == []


@pytest.mark.parametrize(
    ("command", "lines"),
    [
        ("config get groups", 3), ("config get group,nodes -A", 10), ("config get groups -l team=post", 2),
        ("config get vip -g web", 2),
        ("config get vip -g mail", 0), ("status -g web", 7), ("status group/web", 7), ("events --history -g web", 10),
    ],
)  # fmt: skip
def test_list_commands_accept_kubectl_style_arguments(
    hasys: Run, populated_cluster: SimulatedCluster, command: str, lines: int
) -> None:
    result = hasys(*command.split())
    assert (result.exit_code, len(result.stdout.splitlines())) == (0, lines), result.output


@pytest.mark.parametrize(
    ("args", "reasons"),
    [
        ("web", ["GroupRunning", "DriftRepaired"]), ("-g web", ["GroupRunning", "DriftRepaired"]),
        ("group/web", ["GroupRunning", "DriftRepaired"]), ("vip/web-ip", ["DriftRepaired"]), ("mail", []),
        ("n1", ["GroupRunning", "DriftRepaired", "NodeReady"]), ("node n2", []),
    ],
)  # fmt: skip
def test_events_can_be_selected_by_group_node_or_resource(
    hasys: Run, store: SimulatedCluster, args: str, reasons: list[str]
) -> None:
    store.put(web_group(), web_ip(), pb.Group(metadata={"name": "mail"}))
    subjects = {"GroupRunning": "Group//web", "DriftRepaired": "VirtualIP/web/web-ip", "NodeReady": "Node//n1"}
    store.put(*(make_event(reason, Ref(*subject.split("/"))) for reason, subject in subjects.items()))
    result = hasys("events", *args.split())
    assert result.exit_code == 0, result.output
    assert [line.split()[2] for line in result.stdout.splitlines()[1:]] == reasons


def test_labels_select_objects_if_an_older_server_ignores_them(hasys: Run, populated_cluster: SimulatedCluster) -> None:
    populated_cluster.before_request = lambda request: request.ClearField("labels")
    assert hasys("config", "get", "groups", "-l", "team=post", "-o", "name").stdout == "Group/mail\n"


def test_target_node_can_be_positional_but_must_not_contradict_option(
    hasys: Run, populated_cluster: SimulatedCluster
) -> None:
    hasys("switchover", "group/web", "n2")
    (operation,) = populated_cluster.operations()
    assert (operation.spec.group, operation.spec.node) == ("web", "n2")
    assert has_message(
        hasys("switchover", "web", "n2", "--to", "n1").stderr, "cli.conflicting_names", argument="n2", option="n1"
    )
    assert has_message(hasys("switchover", "node/n1").stderr, "cli.wrong_kind_in_name", value="'node/n1'", kind="group")


def test_commands_of_other_tools_suggest_the_hasys_equivalent(hasys: Run) -> None:
    for command, hint in COMMAND_SUGGESTIONS.items():
        result = hasys(command)
        assert (result.exit_code, hint in result.stderr) == (2, True)
        assert not isinstance(app, click.Group) or command not in app.list_commands(click.Context(app))


def test_help_and_version_work_in_conventional_forms(hasys: Run) -> None:
    assert hasys("help").stdout == hasys("--help").stdout
    assert hasys("help", "config", "get").stdout == hasys("config", "get", "--help").stdout
    assert hasys("--version").stdout.splitlines() == hasys("version").stdout.splitlines()[:1]
    assert has_message(hasys("config", "get").stderr, "selection.kind_required", kinds="groups, nodes")
    assert has_message(hasys("apply").stderr, "cli_apply.no_input")


def test_flags_accept_explicit_values(hasys: Run, populated_cluster: SimulatedCluster, tmp_path: Path) -> None:
    path = tmp_path / "web.yaml"
    path.write_text("apiVersion: hasys/v1\nkind: Group\nmetadata: {name: web}\nspec: {nodes: [{name: n1}]}\n")
    for value, dry in (("client", True), ("server", True), ("none", False)):
        assert hasys("apply", path, f"--dry-run={value}").exit_code == 0
        assert len(populated_cluster.get("Group", "web").spec.nodes) == (2 if dry else 1)
    assert hasys("apply", "-f", path, "--dry-run=maybe").exit_code == 2
