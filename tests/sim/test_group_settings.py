"""Test ``hasys config`` for groups, and the warning of ``hasys apply``, against the real store and placement."""

import json
import shlex
from collections.abc import Iterator
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest

from hasys.api.schema.kinds import Ref, ref_of
from hasys.api.schema.render import manifest_of
from hasys.api.server.editor_permissions import check_editor_changes
from hasys.v1 import api_pb2 as api
from tests.support.cli.simulated_cluster import Process, SimulatedCluster, simulated_cluster
from tests.support.messages import has_message

OLD, NEW = "192.0.2.100", "192.0.2.101"
INSTALL = f"protect --module mariadb --group db --node n1 --node n2 --set address={OLD}/24 --set check-address=no"


@pytest.fixture
def cluster(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Iterator[SimulatedCluster]:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    monkeypatch.setattr("hasys.cli.commands.module.parameters.detect_value", lambda *_: "")
    monkeypatch.setattr(Process, "try_monitor", AsyncMock(return_value=api.TryMonitorResponse()))
    with simulated_cluster() as cluster:
        run(cluster, f"{INSTALL} --set config=local --display-name Shop --yes")
        yield cluster


def run(cluster: SimulatedCluster, command: str) -> str:
    return cluster.must_run(*shlex.split(command))


def show(cluster: SimulatedCluster, target: str) -> dict[str, str]:
    return {
        item["key"]: item["value"] for item in json.loads(run(cluster, f"config show {target} -o json"))["settings"]
    }


def apply(cluster: SimulatedCluster, kind: str, metadata: str, spec: str, options: str = "") -> str:
    Path("m.yaml").write_text(f"apiVersion: hasys/v1\nkind: {kind}\nmetadata: {{{metadata}}}\nspec: {{{spec}}}\n")
    return run(cluster, f"apply m.yaml {options}")


def stored(cluster: SimulatedCluster) -> dict[Ref, str]:
    objects = (*cluster.machine.list("Group"), *cluster.machine.members_of("db").values())
    return {ref_of(obj): json.dumps(manifest_of(obj)) for obj in objects}


def test_one_field_changes_and_the_others_stay(cluster: SimulatedCluster) -> None:
    before = show(cluster, "db")
    assert "failover.mode: Auto -> Manual" in run(cluster, "config set db failover.mode=manual --dry-run")
    assert show(cluster, "db") == before
    assert has_message(run(cluster, "config set db failover.mode=manual"), "config.effect_none")
    assert show(cluster, "db") == before | {"failover.mode": "Manual"}
    assert has_message(run(cluster, "config set db failover.mode=Manual"), "config.unchanged")


def test_editor_may_record_a_changed_field(cluster: SimulatedCluster) -> None:
    (before,) = cluster.machine.list("Group")
    run(cluster, "config set db failover.mode=Manual")
    assert list(check_editor_changes(cluster.machine.list("Group")[0], before, Mock(), ())) == []


def test_upgrade_keeps_a_changed_field_until_it_is_unset(cluster: SimulatedCluster) -> None:
    before = stored(cluster)
    run(cluster, "config set db failover.stopTimeout=45s")
    run(cluster, "config set db-answers timeout=20s action=Alert restart=")
    changed = stored(cluster)
    assert has_message(run(cluster, "module upgrade db --yes"), "config.override_kept")
    assert stored(cluster) == changed != before
    run(cluster, "config unset db failover.stopTimeout")
    run(cluster, "config unset monitor/db-answers timeout action restart")
    assert stored(cluster) == before


def test_answer_changes_the_objects_of_the_module(cluster: SimulatedCluster) -> None:
    result = json.loads(run(cluster, "config set db port=3307 -o json"))
    assert [change["key"] for change in result["changes"]] == ["port", "Monitor/db-answers script.command"]
    assert "3307" in show(cluster, "db/db-answers")["script.command"]


def test_answer_keeps_what_was_edited_or_deleted_by_other_means(cluster: SimulatedCluster) -> None:
    def edit(name: str, old: str, new: str) -> None:
        manifest = run(cluster, f"config get {name} -o yaml")
        assert old in manifest
        Path("m.yaml").write_text(manifest.replace(old, new))
        run(cluster, "apply m.yaml --yes")

    edit("Group/db", "stopTimeout: 2m", "stopTimeout: 7m")
    edit("Monitor/db-answers", "timeout: 10s", "timeout: 30s")
    result = json.loads(run(cluster, "config set db port=3307 -o json"))
    assert [change["key"] for change in result["changes"]] == ["port", "Monitor/db-answers script.command"]
    assert (show(cluster, "db")["failover.stopTimeout"], show(cluster, "db-answers")["timeout"]) == ("7m", "30s")

    edit("Monitor/db-answers", "3307", "3309")
    assert has_message(run(cluster, "config set db port=3308"), "config.override_kept")
    assert "3309" in show(cluster, "db-answers")["script.command"]

    run(cluster, "config delete monitor db-answers -g db")
    before = stored(cluster)
    run(cluster, "config set db port=3306")
    assert stored(cluster).keys() == before.keys()


@pytest.mark.parametrize(
    "spec", ["tcp: {port: 3306}", "script: {command: [check]}, action: Alert"], ids=["other check", "no restart"]
)
def test_answer_keeps_a_monitor_whose_section_was_removed(cluster: SimulatedCluster, spec: str) -> None:
    apply(cluster, "Monitor", "name: db-answers, group: db", spec, "--yes")
    before = show(cluster, "db-answers")
    run(cluster, "config set db port=3307")
    assert (show(cluster, "db")["port"], show(cluster, "db-answers")) == ("3307", before)


def test_answer_adds_and_removes_resources_in_an_edited_start_order(cluster: SimulatedCluster) -> None:
    apply(cluster, "SystemdUnit", "name: first, group: db", "unit: first.service")
    apply(
        cluster, "SystemdUnit", "name: db-server, group: db", "unit: mariadb.service, after: [first, db-data]", "--yes"
    )
    run(cluster, "config set db config=replicated config-file=/etc/my.cnf --yes")
    assert show(cluster, "db-server")["after"] == "first,db-data,db-config,db-config-file"
    assert show(cluster, "db-config-file")["path"] == "/etc/my.cnf"
    run(cluster, "config set db config=local --yes")
    assert show(cluster, "db-server")["after"] == "first,db-data"


def test_answer_asks_before_it_upgrades_the_module(cluster: SimulatedCluster) -> None:
    manifest = json.loads(run(cluster, "config get Group/db -o json"))
    manifest["spec"]["module"]["version"] = "1"
    Path("m.json").write_text(json.dumps(manifest))
    run(cluster, "apply m.json --yes")
    result = json.loads(run(cluster, "config set db port=3307 --dry-run -o json"))
    assert result["disruptive"]
    assert has_message("\n".join(result["effects"]), "config.effect_module_upgrade")


def test_address_changes_wherever_it_is_named_and_survives_an_upgrade(cluster: SimulatedCluster) -> None:
    apply(cluster, "Monitor", "name: page, group: db", f"http: {{url: 'http://{OLD}:80/'}}")
    apply(cluster, "Group", "name: shop", "nodes: [{name: n1}]")
    apply(cluster, "Monitor", "name: backend, group: shop", f"tcp: {{host: {OLD}, port: 3306}}")
    expected = {ref: text.replace(OLD, NEW) for ref, text in stored(cluster).items()}
    run(cluster, f"config set db address={NEW}")
    assert stored(cluster) == expected
    assert show(cluster, "backend")["tcp.host"] == NEW
    run(cluster, "module upgrade db --yes")
    assert stored(cluster) == expected
    run(cluster, f"config set vip/db-ip address={NEW}/25")
    assert stored(cluster) == {ref: text.replace("/24", "/25") for ref, text in expected.items()}


@pytest.mark.parametrize("choice", [OLD, NEW, "192.0.2.102"])
def test_old_address_stays_while_a_program_is_bound_to_it(
    cluster: SimulatedCluster, monkeypatch: pytest.MonkeyPatch, choice: str
) -> None:
    before = stored(cluster)
    with monkeypatch.context() as patch:
        module = "hasys.workflows.group_settings.address"
        patch.setattr(f"{module}.find_bound_programs", AsyncMock(return_value=["mariadbd (3306/tcp)"]))
        patch.setattr(f"{module}.find_files", AsyncMock(return_value=["/etc/my.cnf"]))
        process = cluster.run("config", "set", "db", f"address={NEW}")
    assert (process.exit_status, len(cluster.machine.list("VirtualIP"))) == (1, 2)
    assert "/etc/my.cnf" in process.terminal.getvalue()
    run(cluster, f"config set db address={choice}")
    assert stored(cluster) == {ref: text.replace(OLD, choice) for ref, text in before.items()}


def test_mistakes_are_explained_and_change_nothing(cluster: SimulatedCluster) -> None:
    apply(cluster, "Group", "name: n1", "nodes: [{name: n1}]")
    before = stored(cluster)
    for arguments, hint in {
        "db adress=192.0.2.5": "'address'",
        "db stoptimeout=5s": "'failover.stopTimeout'",
        "db prot=1": "'port'",
        "dbb port=1": "'db'",
        "n1 needs=db": "Group/n1, Node/n1",
        "db failover.mode=Never": "Auto, Manual",
        "db failover.stopTimeout=9h": "stopTimeout",
        "db failover={": "failover",
        "db nodes=n1": "hasys node include",
        "db folder=/srv/empty": "hasys unprotect db",
        "db module.name=redis": "module.name",
        "db port=many": "port",
        "db port": "KEY=VALUE",
        "db address=": "192.0.2.50",
        "db address=192.0.2.1": "n1",
        "db address=192.0.2.255": "192.0.2.255",
        "db address=198.51.100.7": "192.0.2.0/24",
        "db address=198.51.100.7/24": "198.51.100.0/24",
        f"db address={NEW} port=1": "address",
    }.items():
        process = cluster.run("config", "set", *arguments.split())
        assert process.exit_status in (1, 2), arguments
        assert hint in process.terminal.getvalue()
    assert stored(cluster) == before


def test_invalid_address_is_reported_under_the_name_of_the_resource(cluster: SimulatedCluster) -> None:
    output = cluster.run("config", "set", "db", "address=192.0.2.255").terminal.getvalue()
    assert "VirtualIP/db-ip:" in output
    assert "new-address" not in output


def test_edit_on_a_terminal_refuses_a_monitor_that_would_fail(
    cluster: SimulatedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    before = stored(cluster)
    monkeypatch.setattr("tempfile.tempdir", str(Path.cwd()))
    monkeypatch.setattr(Process, "try_monitor", AsyncMock(return_value=api.TryMonitorResponse(trouble="refused")))
    monkeypatch.setattr(
        "hasys.cli.commands.edit.run_editor", lambda path: path.write_text(path.read_text().replace("3306", "3360"))
    )
    with monkeypatch.context() as patch:
        patch.setattr("hasys.cli.commands.edit.sys", Mock())  # Every stream claims to be a terminal.
        output = cluster.run("config", "edit", "monitor/db-answers").terminal.getvalue()
    assert all(has_message(output, code) for code in ("module_install.monitor_would_fail", "cli_edit.file_kept"))
    assert stored(cluster) == before
    run(cluster, "config edit monitor/db-answers")  # A script's edit is applied as before.
    assert stored(cluster) != before


def test_restart_names_its_programs(cluster: SimulatedCluster) -> None:
    assert has_message(run(cluster, "restart db mariadb --dry-run"), "restart.effect", names="db-server")
    assert "'db-server'" in cluster.run("restart", "db", "db-sever").terminal.getvalue()
    for empty in ("", "app/"):  # A script's variable may be empty.
        assert has_message(cluster.run("restart", "db", empty).terminal.getvalue(), "placement.resource_not_found")
    assert has_message(cluster.run("restart", "db", "db-data").terminal.getvalue(), "restart.not_a_program")


def test_apply_on_a_terminal_can_be_cancelled_but_needs_no_answer(
    cluster: SimulatedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    before = stored(cluster)
    apply(cluster, "Group", "name: db", "nodes: [{name: n1}, {name: n2}]", "--dry-run")
    assert not Path("state").exists()
    monkeypatch.setattr("hasys.cli.commands.apply.sys", Mock())  # Every stream claims to be a terminal.
    assert has_message(run(cluster, "apply m.yaml"), "cli_apply.drop_delay")
    assert stored(cluster) != before
    (saved,) = Path("state/hasys").iterdir()
    assert saved.stat().st_mode & 0o777 == 0o600
    run(cluster, f"apply {saved}")
    assert stored(cluster) == before
    cluster.patch.setattr("hasys.util.waiting.clock.sleep", Mock(side_effect=KeyboardInterrupt))
    assert cluster.run("apply", "m.yaml").exit_status != 0
    assert stored(cluster) == before
    run(cluster, "apply m.yaml --yes")
    assert stored(cluster) != before


def test_apply_succeeds_if_it_cannot_save_the_earlier_manifest(cluster: SimulatedCluster) -> None:
    before = stored(cluster)
    Path("state").touch()
    result = json.loads(apply(cluster, "Group", "name: db", "nodes: [{name: n1}, {name: n2}]", "-o json"))
    assert has_message(result["warnings"][1], "cli_apply.not_saved")
    Path("previous.yaml").write_text(run(cluster, "config get Group/db --previous"))
    run(cluster, "apply previous.yaml")
    assert stored(cluster) == before


def test_apply_warns_before_it_drops_the_record_of_protect(cluster: SimulatedCluster) -> None:
    with cluster.editing(Ref("Group", "", "db")) as group:
        group.spec.failover.stop_timeout.FromSeconds(300)
    policy = "Group", "name: db", "nodes: [{name: n1}, {name: n2}], failover: {mode: Manual}"
    (warning,) = json.loads(apply(cluster, *policy, "--dry-run -o json"))["warnings"]
    assert all(name in warning for name in ("displayName=Shop", "module.name=mariadb", "failover.stopTimeout="))
    saved, outcome = apply(cluster, *policy).removeprefix(f"{warning}\n").splitlines()
    assert has_message(saved, "cli_apply.saved")
    assert outcome == "Group/db configured"
    assert apply(cluster, *policy) == "Group/db unchanged\n"
