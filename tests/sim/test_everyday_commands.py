"""Test the everyday commands against the real controllers: maintenance, start, doctor, data and status."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest
from rich.console import Console

from hasys.api.schema.prose_fields import set_prose
from hasys.cli.output.printing import render_to_text
from hasys.cli.output.status_overview import render_overview
from hasys.model.coded_messages import msg
from hasys.workflows.rolling import runner
from tests.support.cli.simulated_cluster import Process, SimulatedCluster, simulated_cluster
from tests.support.messages import has_message

NODES = [{"name": "n1", "priority": 2}, {"name": "n2", "priority": 1}]
OBJECTS = [
    ("Group", {"name": "db"}, {"nodes": NODES}),
    ("PostgreSQL", {"name": "pg", "group": "db"}, {"cluster": "15/main"}),
    ("ReplicatedDirectory", {"name": "files", "group": "db"}, {"path": "/var/www"}),
    ("Group", {"name": "web"}, {"nodes": NODES}),
    ("SystemdUnit", {"name": "unit", "group": "web"}, {"unit": "web.service"}),
]


@pytest.fixture
def cluster(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[SimulatedCluster]:
    monkeypatch.setenv("HASYS_CONTEXT", str(tmp_path / "client" / "client.yaml"))
    documents = (
        {"apiVersion": "hasys/v1", "kind": kind, "metadata": name, "spec": spec} for kind, name, spec in OBJECTS
    )
    (tmp_path / "all.yaml").write_text("\n---\n".join(map(json.dumps, documents)))
    with simulated_cluster() as simulated:
        simulated.must_run("apply", str(tmp_path / "all.yaml"), "--wait")
        yield simulated


def run(cluster: SimulatedCluster, script: str) -> str:
    """Run commands that are separated by semicolons, and return the output of the last one."""
    return [cluster.must_run(*command.split()) for command in script.split(";")][-1]


def holds(cluster: SimulatedCluster) -> set[str]:
    node = next(obj.node for obj in cluster.machine.list("Node") if obj.node.metadata.name == "n1")
    group = cluster.machine.group("web").status
    states = {"drain": node.spec.drained, "pause": group.paused, "mode": node.status.maintenance or group.maintenance}
    return {name for name, is_set in states.items() if is_set}


def lose(cluster: SimulatedCluster, node: str) -> None:
    cluster.nodes.cut_power(node, boots=False)
    cluster.sleep(30)


@pytest.mark.parametrize(
    ("arguments", "hold"),
    [("n1", "mode"), ("web", "mode"), ("node/n1 --evacuate", "drain"), ("web --failover-only", "pause")],
)
def test_off_ends_what_on_has_set_and_a_dry_run_changes_nothing(
    cluster: SimulatedCluster, arguments: str, hold: str
) -> None:
    name = arguments.split()[0]
    run(cluster, f"maintenance on {arguments} --dry-run")
    assert holds(cluster) == set()
    run(cluster, f"maintenance on {arguments}; maintenance off {name} --dry-run")
    assert holds(cluster) == {hold}
    assert name.removeprefix("node/") in run(cluster, "maintenance status")
    assert cluster.machine.group("web").status.assignment.node == ("n2" if hold == "drain" else "n1")
    run(cluster, f"maintenance off {name}")
    assert holds(cluster) == set()


def hold_as_another_client(cluster: SimulatedCluster, hold: str, name: str) -> None:
    cluster.operate(hold.title(), **{"node" if hold == "drain" else "group": name})


@pytest.mark.parametrize(
    ("hold", "name", "code"), [("drain", "n1", "cli_maintenance.drained"), ("pause", "web", "cli_maintenance.paused")]
)
def test_hold_of_another_client_outlasts_the_mode(cluster: SimulatedCluster, hold: str, name: str, code: str) -> None:
    hold_as_another_client(cluster, hold, name)
    assert has_message(run(cluster, f"maintenance on {name}; maintenance off {name}"), code)
    assert holds(cluster) == {hold}


@pytest.mark.parametrize(("hold", "name", "flag"), [("drain", "n1", "--evacuate"), ("pause", "web", "--failover-only")])
def test_unpaired_off_keeps_a_hold_that_on_has_not_set(
    cluster: SimulatedCluster, hold: str, name: str, flag: str
) -> None:
    on, off = f"maintenance on {name} {flag} --reason {'x' * 256}", f"maintenance off {name}"
    for earlier in ("status", on, f"{on}; {off}"):
        run(cluster, earlier)
        hold_as_another_client(cluster, hold, name)
        assert f"'hasys {off} {flag}'" in run(cluster, f"{off}; {off}")
        assert holds(cluster) == {hold}
        run(cluster, f"{off} {flag}")
        assert holds(cluster) == set()
    run(cluster, f"{on}; {off}")
    assert holds(cluster) == set()


def test_off_ends_an_evacuation_after_a_shutdown(cluster: SimulatedCluster) -> None:
    run(cluster, "maintenance on n1 --evacuate")
    cluster.operate("Drain", node="n1", reason="shutdown")
    run(cluster, "maintenance off n1")
    assert holds(cluster) == set()


def test_only_an_explicit_off_ends_the_drain_of_a_patch(cluster: SimulatedCluster) -> None:
    cluster.operate("Drain", node="n1", reason=runner._REASON)
    run(cluster, "maintenance off n1")
    assert holds(cluster) == {"drain"}
    run(cluster, "maintenance off n1 --evacuate")
    assert holds(cluster) == set()


def test_off_ends_the_drain_of_a_node_that_is_down(cluster: SimulatedCluster) -> None:
    run(cluster, "maintenance on n1 --evacuate")
    lose(cluster, "n1")
    run(cluster, "maintenance off n1")
    assert holds(cluster) == set()


def test_pause_expires(cluster: SimulatedCluster) -> None:
    run(cluster, "maintenance on web --failover-only --for 10s")
    assert holds(cluster) == {"pause"}
    cluster.sleep(15)
    assert holds(cluster) == set()


@pytest.mark.parametrize(
    "arguments",
    ["web --for 2h", "n1 --job-wait 1s", "n1 --evacuate --failover-only", "web --evacuate", "n1 --failover-only", "n9"],
)
def test_unsuitable_maintenance_is_refused(cluster: SimulatedCluster, arguments: str) -> None:
    assert cluster.run("maintenance", "on", *arguments.split()).exit_status in (1, 2)
    assert holds(cluster) == set()


def test_start_retries_only_a_group_that_has_failed(cluster: SimulatedCluster) -> None:
    run(cluster, "start web; maintenance on web --failover-only; stop web")
    assert "Retry" not in run(cluster, "config get operations -o json")
    cluster.nodes.starts_fail = True
    assert cluster.run("start", "web").exit_status == 1
    assert cluster.run("start", "web").exit_status == 1
    assert cluster.machine.group("web").status.phase == "Failed"
    cluster.nodes.starts_fail = False
    assert "retry" in run(cluster, "start web")
    assert cluster.machine.group("web").status.phase == "Running"


def test_cancel_withdraws_only_the_switchover_of_that_group(cluster: SimulatedCluster) -> None:
    at = "2030-03-20T00:00:00Z"
    run(cluster, f"switchover web --at {at}; switchover db --at {at}; switchover web --cancel")
    assert has_message(cluster.run("switchover", "web", "--cancel").terminal.getvalue(), "cli_cancel.none")
    run(cluster, f"switchover db --at {at} --to n2")
    assert has_message(cluster.run("switchover", "db", "--cancel").terminal.getvalue(), "cli_cancel.several")


def test_doctor_predicts_the_failover(cluster: SimulatedCluster) -> None:
    assert has_message(run(cluster, "doctor group/web"), "doctor_group.target", node="n1", target="n2")
    checks = json.loads(run(cluster, "doctor -o json web"))
    assert [check["check"] for check in checks] == ["service", "failover", "differences", "drill"]
    lose(cluster, "n1")
    assert cluster.machine.group("web").status.assignment.node == "n2"
    assert cluster.run("doctor", "web").exit_status == 1


@pytest.mark.parametrize(
    "command", ["maintenance on --failover-only web", "maintenance on web", "maintenance on n1", "stop web"]
)
def test_advice_of_doctor_restores_the_failover(cluster: SimulatedCluster, command: str) -> None:
    run(cluster, command)
    process = cluster.run("doctor", "web")
    assert process.exit_status == 1
    advice = process.terminal.getvalue().split("run 'hasys ")[1].partition("'")[0]
    run(cluster, f"{advice}; doctor web")


def test_doctor_suggests_a_mistyped_subcommand(cluster: SimulatedCluster) -> None:
    for arguments in (["drll"], ["drll", "web"]):
        assert has_message(
            cluster.run("doctor", *arguments).terminal.getvalue(), "cli.did_you_mean_command", command="'drill'"
        )


def test_data_status_extends_the_json_of_each_kind(cluster: SimulatedCluster) -> None:
    by_kind = {item.pop("kind"): item for item in json.loads(run(cluster, "data status db -o json"))}
    assert [by_kind["PostgreSQL"]] == json.loads(run(cluster, "postgresql status -o json"))
    assert set(by_kind["ReplicatedDirectory"]) == {"group", "name", "copies"}
    assert run(cluster, "data status db/files") == run(cluster, "data status files")
    assert has_message(cluster.run("data", "status", "web").terminal.getvalue(), "cli_data.not_found")
    assert cluster.run("data", "verify", "pg").exit_status == 1


@pytest.mark.parametrize("is_paused", [False, True])
def test_status_states_a_lost_node_once(cluster: SimulatedCluster, is_paused: bool) -> None:
    assert "down" not in run(cluster, "maintenance on web --failover-only; status" if is_paused else "status")
    lose(cluster, "n1")
    text = run(cluster, "status")
    assert has_message(text, "headline.lost" if is_paused else "headline.down_since", names="n1"), text
    assert has_message(text, "headline.failed_over", node="n2")
    assert text.count("no keep-alive") == 1 + is_paused, text  # It is also the reason of a blocked group.
    assert not any(word in text for word in ("quorum", "majority", "leader", "epoch", "its node is lost")), text
    assert has_message(text, "cli_status.recover_hint") == is_paused
    assert has_message(text, "headline.repair") != is_paused
    assert json.loads(run(cluster, "status -o json"))["groups"][0]["alone"] == "n1: Lost, no keep-alive"


def test_off_reports_that_the_node_still_holds_the_group_in_maintenance(cluster: SimulatedCluster) -> None:
    assert has_message(
        run(cluster, "maintenance on web --failover-only; maintenance on n1; maintenance off web"),
        "status_view.node_maintenance",
    )
    assert holds(cluster) == {"mode"}


def test_status_names_a_group_that_recover_would_skip(cluster: SimulatedCluster) -> None:
    run(cluster, "maintenance on web")
    lose(cluster, "n1")
    assert has_message(run(cluster, "status"), "headline.recover_group", group="web")


def test_status_without_a_majority_states_that_once(cluster: SimulatedCluster) -> None:
    status = cluster.complete(Process(cluster, print).status())
    status.cluster.quorum, status.nodes[1].state = False, "Lost"
    for group in status.groups:
        group.phase = "Blocked"
        set_prose(
            group, reason=msg("group_status.no_quorum", "{node} cannot reach a majority", node="n2") + "; " + "other"
        )
    text = render_to_text(Console(width=200, color_system=None), render_overview(status))
    assert (text.count("cannot reach a majority"), text.count("other")) == (1, 1)
    assert has_message(text, "headline.unknown", names="db, web")


def test_piped_tables_of_get_keep_the_names_of_the_api(
    cluster: SimulatedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert {"COPIES", "n2:InStep"} <= set(run(cluster, "config get postgresqls").split())
    monkeypatch.setattr("tests.support.cli.simulated_cluster._Terminal.isatty", lambda self: True)
    text = run(cluster, "config get postgresqls")
    assert all(term in text for term in ("REPLICAS", "n2:InSync"))
