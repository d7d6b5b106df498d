"""Tests for ``apply``, ``get``, ``describe``, ``delete``, ``events`` and ``history`` with the real API."""

import json
import re
from pathlib import Path

import pytest
import yaml
from google.protobuf.message import Message

from hasys.api.schema.kinds import KINDS, Ref, ref_of
from hasys.model.errors import Unreached
from hasys.v1 import api_pb2 as api
from hasys.v1 import monitors_pb2 as mpb
from hasys.v1 import objects_pb2 as pb
from hasys.v1 import store_pb2
from tests.conformance.golden_store import MessageFiller, filled_object
from tests.support.cli.fixtures import Run
from tests.support.cli.samples import (
    WEB_MANIFEST,
    group_manifest,
    make_event,
    manifest_of,
    web_group,
    web_ip,
)
from tests.support.cli.simulated_cluster import SimulatedCluster
from tests.support.messages import english, has_message, pattern


@pytest.fixture
def manifest(tmp_path: Path) -> Path:
    path = tmp_path / "web.yaml"
    path.write_text(WEB_MANIFEST)
    return path


# ---------------------------------------------------------------- The apply command.


def test_apply_prints_action_for_each_object(hasys: Run, simulated: SimulatedCluster, manifest: Path) -> None:
    simulated.apply(manifest_of("Group", "web", "nodes: [{name: n1}]"))
    result = hasys("apply", "-f", manifest)
    assert result.stdout == "Group/web configured\nVirtualIP/web-ip created\n"
    assert result.exit_code == 0


def apply_requests(cluster: SimulatedCluster) -> list[tuple[list[str], bool, bool]]:
    """Return the objects of each apply request, and whether it was a dry run and whether it pruned."""
    return [
        ([str(ref_of(obj)) for obj in sent.objects], sent.dry_run, sent.prune)
        for sent in cluster.sent(api.ApplyRequest)
    ]


def deletions(cluster: SimulatedCluster) -> list[Ref]:
    return [Ref.of_key(sent.key) for sent in cluster.sent(api.DeleteRequest)]


def test_apply_merges_stdin_directories_and_files_into_one_request(
    hasys: Run, store: SimulatedCluster, tmp_path: Path
) -> None:
    group, address = WEB_MANIFEST.split("---\n")
    (tmp_path / "site").mkdir()
    (tmp_path / "site" / "b.yml").write_text(address)
    (tmp_path / "site" / "notes.txt").write_text("no manifest")
    assert hasys("apply", "-f", "-", "-f", tmp_path / "site", text=group).exit_code == 0
    assert apply_requests(store) == [(["Group/web", "VirtualIP/web-ip"], False, False)]


def test_dry_run_changes_nothing_and_shows_diff(hasys: Run, store: SimulatedCluster, manifest: Path) -> None:
    group = web_group()
    group.spec.nodes[0].priority = 10
    store.put(group, web_ip())
    result = hasys("apply", "-f", manifest, "--dry-run")
    assert apply_requests(store) == [(["Group/web", "VirtualIP/web-ip"], True, False)]
    assert store.get("Group", "web").spec == group.spec
    assert "Group/web configured (dry run)" in result.stdout
    changed = [line.strip() for line in result.stdout.splitlines() if line.strip().startswith(("+ ", "- "))]
    assert [line for line in changed if "priority" in line] == ["-    priority: 10", "+    priority: 100"]


@pytest.mark.parametrize("dry", [True, False])
def test_apply_json_shows_each_object_before_and_after(
    hasys: Run, store: SimulatedCluster, manifest: Path, dry: bool
) -> None:
    group = web_group()
    group.spec.nodes[0].priority = 10
    store.put(group)
    output = json.loads(hasys("apply", "-f", manifest, "-o", "json", *(["--dry-run"] if dry else [])).stdout)
    old, new = output["objects"]
    assert (old["kind"], old["name"], old["action"]) == ("Group", "web", "configured")
    assert [old[when]["spec"]["nodes"][0]["priority"] for when in ("before", "after")] == [10, 100]
    assert (new["group"], new["name"], new["action"], new["before"]) == ("web", "web-ip", "created", None)
    assert new["after"]["spec"]["address"] == "10.77.0.100/24"
    assert store.names("VirtualIP") == ([] if dry else ["web-ip"])


def test_apply_json_with_wait_tolerates_group_stopped_by_operator(
    hasys: Run, simulated: SimulatedCluster, manifest: Path
) -> None:
    """Automation also runs during maintenance."""
    simulated.apply(WEB_MANIFEST)
    assert hasys("stop", "web").exit_code == 0
    result = hasys("apply", "-f", manifest, "-o", "json", "--wait", "--timeout", "1s")
    assert (result.exit_code, json.loads(result.stdout)["warnings"]) == (
        0,
        [english("cli_apply.group_stays_stopped", group="web")],
    )
    assert hasys("apply", "-f", manifest, "--wait", "--timeout", "1s").exit_code == 1


def test_prune_removes_what_the_manifest_omits(hasys: Run, simulated: SimulatedCluster, manifest: Path) -> None:
    simulated.apply(WEB_MANIFEST, manifest_of("Delay", "settle", "duration: 1s", "web"))
    hasys("apply", "-f", manifest, "--prune")
    assert apply_requests(simulated)[0][2] is True
    simulated.sleep(1)
    assert (simulated.names("Delay"), simulated.names("VirtualIP")) == ([], ["web-ip"])


def test_apply_waits_for_object_released_by_another_group(
    hasys: Run, simulated: SimulatedCluster, manifest: Path
) -> None:
    mail = group_manifest("mail")
    simulated.apply(mail, manifest_of("VirtualIP", "old-ip", "address: 10.77.0.100/24, interface: eth0", "mail"))
    manifest.write_text(WEB_MANIFEST + mail)
    simulated.nodes.hang()
    result = hasys("apply", "--prune", "-f", manifest, "--timeout", "1s")
    assert (result.exit_code, result.stdout) == (
        4,
        "Group/web created\nGroup/mail unchanged\nVirtualIP/old-ip pruned\n",
    )
    state = english("object_wait.state_on_node", state="Running", node="n1")
    waiting = pattern("object_wait.being_deleted", ref="VirtualIP/old-ip", detail=f": {state}")
    assert has_message(result.stderr, "apply_workflow.partly_applied", error=re.compile(f".*{waiting}"))
    simulated.after(1, simulated.nodes.resume)
    result = hasys("apply", "--prune", "-f", manifest)
    assert (result.exit_code, result.stdout) == (
        0,
        "Group/web unchanged\nGroup/mail unchanged\nVirtualIP/web-ip created\n",
    )


def test_wait_returns_when_objects_are_running(hasys: Run, simulated: SimulatedCluster, manifest: Path) -> None:
    assert hasys("apply", "-f", manifest, "--wait").exit_code == 0
    assert simulated.get("VirtualIP", "web-ip", "web").status.state == "Running"


def test_wait_timeout_exits_with_4_after_change_is_applied(
    hasys: Run, simulated: SimulatedCluster, manifest: Path
) -> None:
    simulated.nodes.hang()
    result = hasys("apply", "-f", manifest, "--wait", "--timeout", "3s")
    assert result.exit_code == 4
    assert "Group/web created" in result.stdout
    assert "Group/web is Starting" in result.stderr


def test_wait_with_unreachable_servers_exits_with_4_after_change_is_applied(
    hasys: Run, store: SimulatedCluster, manifest: Path
) -> None:
    store.fail_requests(Unreached("no server reached"), api.WatchRequest)
    result = hasys("apply", "-f", manifest, "--wait")
    assert "Group/web created" in result.stdout
    assert (result.exit_code, result.stderr) == (
        4,
        "hasys: " + english("object_wait.applied_unconfirmed") + ": no server reached\n",
    )


@pytest.mark.parametrize(
    ("text", "message"),
    [
        (
            WEB_MANIFEST.replace("interface", "interfaces"),
            "spec.interfaces: " + english("manifest.unknown_field", hint=""),
        ),
        (WEB_MANIFEST.replace("priority: 50", "priority: low"), ":4: spec.nodes[1].priority"),
        (WEB_MANIFEST.replace("kind: Group", "kind: Pod"), ":2: kind"),
        ("", english("manifest.no_objects", names="web.yaml")),
        ("a: [", "web.yaml:"),
    ],
)
def test_invalid_manifest_is_refused_locally_with_file_line_and_field(
    hasys: Run, store: SimulatedCluster, manifest: Path, text: str, message: str
) -> None:
    manifest.write_text(text)
    result = hasys("apply", "-f", manifest)
    assert result.exit_code == 1
    assert message in result.stderr
    assert str(manifest) in result.stderr
    assert apply_requests(store) == []


def test_server_validation_error_is_reported_with_file_and_line(
    hasys: Run, store: SimulatedCluster, manifest: Path
) -> None:
    manifest.write_text(WEB_MANIFEST.replace("n2", "n9"))
    result = hasys("apply", "-f", manifest)
    assert result.exit_code == 1
    assert result.stderr == f"hasys: {manifest}:4: spec.nodes[1].name: node 'n9' does not exist: use n1, n2\n"


def test_unreadable_input_is_reported_in_one_line(hasys: Run, store: SimulatedCluster, tmp_path: Path) -> None:
    (tmp_path / "empty").mkdir()
    (tmp_path / "latin.yaml").write_bytes(b"kind: Group\nname: \xe9\n")
    for name, message in (
        ("missing.yaml", "No such file"),
        ("empty", pattern("manifest_input.empty_directory")),
        ("latin.yaml", pattern("encoding.unknown", line=2)),
    ):
        result = hasys("apply", "-f", tmp_path / name)
        assert result.exit_code == 1
        assert re.search(message, result.stderr)
        assert result.stderr.count("\n") == 1


# ---------------------------------------------------------------- The get and describe commands.


def test_get_prints_plain_columns(hasys: Run, store: SimulatedCluster) -> None:
    store.put(web_group(), web_ip())
    heading, row = hasys("config", "get", "vip").stdout.splitlines()
    assert heading.split() == ["GROUP", "NAME", "ADDRESS", "INTERFACE", "NODE", "STATE", "AGE"]
    assert row.split() == ["web", "web-ip", "10.77.0.100/24", "eth0", "n1", "Running", "0s"]


def test_last_report_of_lost_node_is_not_shown_as_current(hasys: Run, store: SimulatedCluster) -> None:
    """The test covers the replicas of a database, a monitor and a virtual IP."""
    states = {"n1": "Ready", "n2": "Lost"}
    nodes = [pb.Node(metadata=pb.Metadata(name=n), status=pb.NodeStatus(state=s)) for n, s in states.items()]
    replicas = {"n1": pb.CopyStatus(state="Primary"), "n2": pb.CopyStatus(state="InStep")}
    database = pb.PostgreSQL(
        metadata=pb.Metadata(name="pg", group="db"),
        status=pb.ResourceStatus(node="n1", state="Running", copies=replicas),
    )
    results = {"n2": mpb.MonitorResult(state="OK")}
    monitor = pb.Monitor(metadata=pb.Metadata(name="page", group="db"), status=mpb.MonitorStatus(nodes=results))
    address = web_ip()
    address.status.node = "n2"
    store.put(web_group(), pb.Group(metadata={"name": "db"}), *nodes, database, monitor, address)
    assert "n1:Primary n2:Unknown" in hasys("config", "get", "postgresqls").stdout
    assert "n2:Unknown" in hasys("config", "get", "monitors").stdout
    assert has_message(
        hasys("config", "get", "vip", "-o", "wide").stdout, "object_table.last_reported", state="Running"
    )
    assert has_message(hasys("describe", "postgresql", "pg").stdout, "object_table.last_reported", state="InSync")


@pytest.mark.parametrize("kind", KINDS)
def test_every_kind_has_its_columns(hasys: Run, store: SimulatedCluster, kind: str) -> None:
    # No write would accept the values, which are arbitrary.
    snapshot = store_pb2.Snapshot(index=1, objects=[filled_object(MessageFiller(), kind)])
    store.machine.restore(snapshot.index, snapshot.SerializeToString())
    assert len(hasys("config", "get", kind, "-o", "wide").stdout.splitlines()) == 2, (
        "the columns of a resource are in its description, the others in hasys/cli/output/columns.py"
    )


@pytest.mark.parametrize("args", ["vip web-ip", "VirtualIP web-ip", "virtualips/web-ip", "vip/web-ip -g web"])
def test_kinds_and_names_accept_kubectl_spellings(hasys: Run, store: SimulatedCluster, args: str) -> None:
    store.put(web_group(), web_ip())
    assert "10.77.0.100/24" in hasys("config", "get", *args.split()).stdout


def test_get_json_prints_single_object_or_list(hasys: Run, store: SimulatedCluster) -> None:
    store.put(web_group(), web_ip())
    single = json.loads(hasys("config", "get", "group", "web", "-o", "json").stdout)
    assert (single["apiVersion"], single["kind"], single["metadata"]["name"]) == ("hasys/v1", "Group", "web")
    assert [node["priority"] for node in single["spec"]["nodes"]] == [100, 50]
    listing = json.loads(hasys("config", "get", "all", "-o", "json").stdout)
    assert [item["kind"] for item in listing["items"]] == ["Group", "VirtualIP"]


def test_yaml_can_be_applied_again(hasys: Run, store: SimulatedCluster, tmp_path: Path) -> None:
    store.put(web_group(), web_ip())
    path = tmp_path / "out.yaml"
    path.write_text(hasys("config", "get", "all", "-o", "yaml").stdout)
    assert len(list(yaml.safe_load_all(path.read_text()))) == 2
    assert hasys("apply", "-f", path).exit_code == 0


def test_missing_object_exits_with_1_but_empty_list_succeeds(hasys: Run, store: SimulatedCluster) -> None:
    missing = hasys("config", "get", "group", "mail")
    assert missing.exit_code == 1
    assert "Group/mail" in missing.stderr
    empty = hasys("config", "get", "groups")
    assert (empty.exit_code, empty.stdout) == (0, "")


def test_name_used_in_two_groups_requires_group_option(hasys: Run, store: SimulatedCluster) -> None:
    other = manifest_of("VirtualIP", "web-ip", "address: 10.77.0.101/24, interface: eth0", "mail")
    store.apply(WEB_MANIFEST, group_manifest("mail"), other)
    result = hasys("config", "get", "vip", "web-ip")
    assert result.exit_code == 1
    assert has_message(result.stderr, "selection.ambiguous_name", groups="mail, web")
    assert hasys("config", "get", "vip", "web-ip", "-g", "mail").exit_code == 0


def test_watch_prints_existing_objects_once_and_then_changes(hasys: Run, store: SimulatedCluster) -> None:
    store.put(web_group(), web_ip())
    store.after(1, lambda: store.put(web_ip("Failed")))
    store.after(2, lambda: store.write({"delete": Ref("VirtualIP", "web", "web-ip").key(), "purge": True}))
    store.press_ctrl_c_after(3)
    lines = hasys("config", "get", "vip", "-w").stdout.splitlines()
    assert len(lines) == 4
    assert "Running" in lines[1]
    assert "Failed" in lines[2]
    assert "deleted" in lines[3]


def test_describe_shows_defaults_state_and_events(hasys: Run, store: SimulatedCluster) -> None:
    store.put(
        web_group(),
        web_ip(),
        make_event("DriftRepaired", Ref("VirtualIP", "web", "web-ip")),
        make_event("Other", Ref("Group", "", "x")),
    )
    output = hasys("describe", "vip", "web-ip").stdout
    assert "address: 10.77.0.100/24" in output
    assert "state: Running" in output
    assert "DriftRepaired" in output
    assert "Other" not in output


def test_describe_of_a_node_shows_its_own_processes(hasys: Run, simulated: SimulatedCluster) -> None:
    figures = mpb.NodeFigures()
    figures.own.add(role="guard", pid=4711, restarts=2, memory=30 << 20).uptime.FromSeconds(75)
    figures.own.add(role="store")
    simulated.status_builder.metrics.put("n1", figures)
    output = [line.split() for line in hasys("describe", "node", "n1").stdout.splitlines()]
    assert ["PROCESS", "PID", "UPTIME", "RESTARTS", "MEMORY"] in output
    assert ["guard", "4711", "75s", "2", "30", "MiB"] in output
    assert ["store", *english("status_view.process_not_running").split(), "-", "-", "-"] in output
    assert "PROCESS" not in hasys("describe", "node", "n2").stdout


def test_moving_group_is_listed_as_assigned_and_not_as_active(hasys: Run, store: SimulatedCluster) -> None:
    store.put(web_group("Stopping"))
    heading, _ = hasys("config", "get", "groups").stdout.splitlines()
    assert "ASSIGNED" in heading
    assert "ACTIVE" not in heading


def test_node_list_omits_columns_that_only_status_knows(hasys: Run, store: SimulatedCluster) -> None:
    heading, *rows = hasys("config", "get", "nodes", "-o", "wide").stdout.splitlines()
    assert ("VERSION" in heading, len(rows)) == (False, 3)


def test_watch_rows_align_with_table_columns(hasys: Run, store: SimulatedCluster) -> None:
    store.put(web_group())
    store.after(1, lambda: store.put(web_group("Failed")))
    store.after(2, lambda: store.write({"delete": Ref("Group", "", "web").key(), "purge": True}))
    store.press_ctrl_c_after(3)
    heading, first_row, changed_row, deleted_row = hasys("config", "get", "groups", "-w").stdout.splitlines()
    for column in ("MODE", "PHASE", "EPOCH", "NODES", "AGE"):
        begin = heading.index(column)
        assert [line[begin - 1] for line in (first_row, changed_row, deleted_row)] == [" "] * 3
        assert " " not in {line[begin] for line in (first_row, changed_row, deleted_row)}


def test_initially_empty_watch_prints_heading_before_first_row(hasys: Run, store: SimulatedCluster) -> None:
    store.after(1, lambda: store.write({"put_spec": pb.Object(group=web_group())}))
    store.press_ctrl_c_after(2)
    heading, line = hasys("config", "get", "groups", "-w").stdout.splitlines()
    assert heading.startswith("NAME")
    assert line.startswith("web")
    assert line.index("Mirror") == heading.index("MODE")


# ---------------------------------------------------------------- The delete command.


def test_delete_waits_until_the_object_is_gone(hasys: Run, simulated: SimulatedCluster) -> None:
    simulated.apply(WEB_MANIFEST)
    result = hasys("config", "delete", "vip/web-ip")
    assert (result.exit_code, result.stdout) == (0, "VirtualIP/web-ip deleted\n")
    assert deletions(simulated) == [Ref("VirtualIP", "web", "web-ip")]
    assert simulated.names("VirtualIP") == []


def test_delete_exits_with_4_when_completion_cannot_be_observed(hasys: Run, store: SimulatedCluster) -> None:
    store.put(web_group(), web_ip())
    store.fail_requests(Unreached("no server reached"), api.WatchRequest)
    result = hasys("config", "delete", "vip/web-ip")
    assert (result.exit_code, result.stdout) == (4, "VirtualIP/web-ip deleted\n")
    assert english("object_wait.deletion_unconfirmed") + ": no server reached" in result.stderr


@pytest.mark.parametrize(("before", "status"), [(0, 3), (1, 4)])
def test_delete_of_several_exits_with_3_only_when_nothing_was_deleted(
    hasys: Run, store: SimulatedCluster, manifest: Path, monkeypatch: pytest.MonkeyPatch, before: int, status: int
) -> None:
    second_manifest = manifest.parent / "more.yaml"
    second_manifest.write_text(WEB_MANIFEST.split("---\n")[0].replace("web", "mail"))
    monkeypatch.setattr("hasys.api.client.load_context", lambda _: None)
    monkeypatch.setattr("hasys.cli.connection_diagnosis.diagnose_unreachable", lambda _: "")
    store.apply(WEB_MANIFEST, second_manifest.read_text())

    def lose_servers(request: Message) -> None:
        if len(deletions(store)) == before and isinstance(request, api.DeleteRequest):
            raise Unreached("no server reached")

    store.before_request = lose_servers
    result = hasys("config", "delete", "-f", manifest, "-f", second_manifest)
    assert result.exit_code == status, result.output
    assert len(result.stdout.splitlines()) == before
    assert (has_message(result.stderr, "apply_workflow.repeat_to_delete")) == (before > 0)


def test_delete_of_manifest_cascades_from_group_to_resources(
    hasys: Run, store: SimulatedCluster, manifest: Path
) -> None:
    store.put(web_group(), web_ip())
    result = hasys("config", "delete", "-f", manifest, "--no-wait")
    assert result.stdout == "Group/web deleted\nVirtualIP/web-ip deleted\n"
    assert deletions(store) == [Ref("Group", "", "web")]


def test_delete_needs_only_kind_and_name_in_manifest(hasys: Run, store: SimulatedCluster) -> None:
    store.put(web_group())
    brief = "{apiVersion: hasys/v1, kind: Group, metadata: {name: web}}"
    assert hasys("config", "delete", "-f", "-", "--no-wait", text=brief).stdout == "Group/web deleted\n"
    nameless = hasys("config", "delete", "-f", "-", text="{apiVersion: hasys/v1, kind: Group, metadata: {}}")
    assert (nameless.exit_code, "metadata.name" in nameless.stderr) == (1, True)


def test_delete_reports_only_existing_objects_as_deleted(
    hasys: Run, simulated: SimulatedCluster, manifest: Path
) -> None:
    simulated.apply(group_manifest("web"))
    first = hasys("config", "delete", "-f", manifest, "--no-wait")
    assert (first.exit_code, first.stdout) == (1, "Group/web deleted\n")
    assert (
        first.stderr
        == "hasys: " + english("apply_workflow.not_found_in_group", ref="VirtualIP/web-ip", group="web") + "\n"
    )
    simulated.sleep(1)
    again = hasys("config", "delete", "-f", manifest, "--no-wait")
    assert (again.exit_code, again.stdout) == (1, "")
    assert len(again.stderr.splitlines()) == 2


def test_delete_with_ignore_not_found_succeeds_for_missing_objects(
    hasys: Run, simulated: SimulatedCluster, manifest: Path
) -> None:
    simulated.apply(WEB_MANIFEST)
    manifest.write_text(group_manifest("mail") + "---\n" + WEB_MANIFEST.split("---\n")[1])
    args = ["config", "delete", "-f", manifest, "--no-wait", "--ignore-not-found"]
    dry = hasys(*args, "--dry-run")
    assert (dry.exit_code, dry.stdout, deletions(simulated)) == (0, "VirtualIP/web-ip deleted (dry run)\n", [])
    output = json.loads(hasys(*args, "-o", "json").stdout)
    assert [(item["name"], item["action"], item["after"]) for item in output["objects"]] == [
        ("web-ip", "deleted", None)
    ]
    simulated.sleep(1)
    assert (simulated.names("Group"), simulated.names("VirtualIP")) == (["web"], [])
    again = hasys(*args, "-o", "json")
    assert (again.exit_code, json.loads(again.stdout)) == (0, {"objects": [], "warnings": []})


def test_dependents_are_deleted_before_their_dependencies(
    hasys: Run, simulated: SimulatedCluster, tmp_path: Path
) -> None:
    path, delay = tmp_path / "part.yaml", manifest_of("Delay", "settle", "duration: 1s, after: [web-ip]", "web")
    simulated.apply(WEB_MANIFEST, delay)
    path.write_text(WEB_MANIFEST.split("---\n")[1] + delay)
    assert hasys("config", "delete", "-f", path, "--no-wait").exit_code == 0
    events = (obj.event for obj in simulated.machine.list("Event"))
    assert [event.regarding.name for event in events if event.reason == "ObjectDeleted"] == ["settle", "web-ip"]


def test_delete_without_exactly_one_selection_is_a_usage_error(
    hasys: Run, store: SimulatedCluster, manifest: Path
) -> None:
    for args in (
        ["config", "delete"],
        ["config", "delete", "vip"],
        ["config", "delete", "vip", "x", "-f", str(manifest)],
    ):
        assert hasys(*args).exit_code == 2


# ---------------------------------------------------------------- The events and history commands.


def test_events_are_oldest_first_and_json_carries_cause_epoch_and_duration(hasys: Run, store: SimulatedCluster) -> None:
    late, early = (
        make_event("GroupRunning", Ref("Group", "", "web"), 8),
        make_event("FailoverStarted", Ref("Group", "", "web"), 3),
    )
    late.duration.FromMilliseconds(1100)
    late.epoch = 4
    store.put(early, late)
    rows = json.loads(hasys("events", "-g", "web", "-o", "json").stdout)
    assert [row["reason"] for row in rows] == ["FailoverStarted", "GroupRunning"]
    assert (rows[1]["duration"], rows[1]["epoch"]) == ("1.1s", 4)
    assert rows[0]["regarding"] == {"kind": "Group", "group": "", "name": "web"}


@pytest.mark.parametrize(
    "command",
    [
        ("events", "-g"),
        (
            "events",
            "--history",
        ),
    ],
)
def test_unknown_group_is_refused_in_one_line(hasys: Run, store: SimulatedCluster, command: tuple[str, ...]) -> None:
    result = hasys(*command, "wbe")
    assert (result.exit_code, result.stdout) == (1, "")
    assert has_message(result.stderr, "cli_status.group_not_found", group="wbe")
    assert result.stderr.count("\n") == 1


@pytest.mark.parametrize(
    "command",
    [
        ("events", "-g"),
        (
            "events",
            "--history",
        ),
    ],
)
def test_new_group_has_empty_history_and_deleted_group_keeps_its_history(
    hasys: Run, store: SimulatedCluster, command: tuple[str, ...]
) -> None:
    store.put(web_group())
    assert hasys(*command, "web").exit_code == 0
    event = pb.Event(reason="GroupAssigned", regarding=pb.Key(kind="Group", name="old"))
    store.put(event)
    assert "GroupAssigned" in hasys(*command, "old").stdout


def test_history_merges_operations_and_moves_chronologically(hasys: Run, store: SimulatedCluster) -> None:
    operation = pb.Operation()
    operation.metadata.name = "switchover-1"
    operation.spec.type, operation.spec.group, operation.spec.actor = pb.OperationSpec.Switchover, "web", "admin"
    operation.status.state = "Succeeded"
    operation.status.started.FromSeconds(1_000_000)
    moved, other = (
        make_event("MoveStarted", Ref("Group", "", "web"), 3),
        make_event("DriftRepaired", Ref("Group", "", "web"), 4),
    )
    moved.time.FromSeconds(1_000_001)
    store.put(operation, moved, other)
    rows = json.loads(hasys("events", "--history", "web", "-o", "json").stdout)
    assert [(row["what"], row["actor"]) for row in rows] == [("Switchover", "admin"), ("MoveStarted", "")]
    assert "Switchover" in hasys("events", "--history").stdout
