"""After an interruption at any step of a command, the service runs, or ``hasys status`` names the remedy."""

import asyncio
import json
import re
import shlex
import signal
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock

import click
import pytest

from hasys.api.schema.kinds import MEMBER_KINDS, Ref
from hasys.api.schema.node_steps import service_steps
from hasys.api.schema.node_steps.base import parse_command
from hasys.api.schema.unfinished_commands import SILENCE_SECONDS
from hasys.cli import cluster_connection
from hasys.cli.commands import member
from hasys.cli.main import app
from hasys.features.protect.workflow.jobs import hold_jobs
from hasys.model.errors import Refused
from hasys.model.group_change import FileStamp
from hasys.model.manager_protection import MANAGER_UNIT, ManagerCheck
from hasys.model.preparation import StandbyPlan
from hasys.model.scheduled_jobs import Job, JobPlan
from hasys.model.service_protection import Findings, Prerequisites, ServiceProfile, UnitProfile
from hasys.model.stored_commands import respell_command_line
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.group_settings.layout import Layout, layout_of
from hasys.workflows.membership.members import evacuate_and_remove
from hasys.workflows.timed_stops import STOP_SECONDS
from hasys.workflows.tracking import Superseded, track_command
from tests.support.cli.simulated_cluster import Process, SimulatedCluster, simulated_cluster
from tests.support.cli.simulated_nodes import exited
from tests.support.messages import has_message, pattern

ADDRESS = "192.0.2.100/24"
INSTALL = (
    f"protect --module mariadb --group db --node n1 --node n2 --set address={ADDRESS} --set check-address=no --yes"
)
PROTECT = f"protect mariadb --group db --node n2 --address {ADDRESS} --yes"
PROTECT_MANAGER = f"manager protect --group db --node n2 --address {ADDRESS} --yes"
ADD = "protect worker --group db --yes"
MERGE = "protect --group shop --merge db --yes"
TWO_GROUPS = (f"{PROTECT} --no-module", "apply shop.yaml --wait")
UPGRADE_DATABASE = "postgresql upgrade db --to 17 --yes"
RESTORE_DATABASE = "postgresql restore db --name 'before the import' --yes"
CREATE_VOLUME = "data volume create data -g db --size 1G --mount /srv/data"
SERVICE, DATABASE, TWO_SITES = (f"apply {name}.yaml --wait" for name in ("service", "database", "sites"))
BACK_UP = "data backup db --repository /backup --yes"
RESTORE = "data restore db --latest --yes"
FILES, FILES_AND_DATABASE = ((first, "apply files.yaml --wait") for first in (SERVICE, DATABASE))


@dataclass(frozen=True)
class Scenario:
    """A command, and the commands that prepare the cluster for it. Without any, systemd runs the service on n1."""

    command: str
    setup: tuple[str, ...] = ()
    starts_fail: bool = False
    has_room: bool = True
    """Whether a restore can keep the present data in the quarantine."""
    has_changed_programs: bool = False


SCENARIOS = {
    "protect --module": Scenario(f"{INSTALL} --set config=local"),
    "protect --module: rollback": Scenario(f"{INSTALL} --set config=local", starts_fail=True),
    "protect --module: volume": Scenario(f"{INSTALL} --set data=volume --set device=/dev/sdb --set resource=data"),
    "module upgrade": Scenario("module upgrade db --set config=replicated --yes", (f"{INSTALL} --set config=local",)),
    "protect": Scenario(f"{PROTECT} --no-module"),
    "protect: rollback": Scenario(f"{PROTECT} --no-module", starts_fail=True),
    "protect: application": Scenario(f"{PROTECT} worker"),
    "unprotect: application": Scenario("unprotect db --yes", (f"{PROTECT} worker",)),
    "protect: module": Scenario(f"{PROTECT} --set config=local --set check-address=no"),
    "unprotect": Scenario("unprotect db --yes", (f"{PROTECT} --no-module",)),
    "protect: add a unit": Scenario(ADD, (SERVICE,)),
    "protect: add a unit and a path": Scenario(f"{ADD} --path client", TWO_GROUPS[:1]),
    "protect: merge": Scenario(MERGE, TWO_GROUPS),
    "protect: merge a database": Scenario(MERGE, (DATABASE, TWO_GROUPS[1])),
    "unprotect: parts": Scenario("unprotect db --unit worker --path /var/lib/mysql --yes", (TWO_GROUPS[0], ADD)),
    "manager protect": Scenario(PROTECT_MANAGER),
    "manager unprotect": Scenario("manager unprotect --yes", (PROTECT_MANAGER,)),
    "apply": Scenario("apply --prune moved.yaml", (SERVICE,)),
    "data backup": Scenario(BACK_UP, ("apply new-database.yaml --wait",)),
    "data restore": Scenario(RESTORE, FILES, has_changed_programs=True),
    "data restore: no room": Scenario(RESTORE, FILES, has_room=False),
    "data restore: undo": Scenario("data restore db --undo --yes", (*FILES, RESTORE)),
    "data restore: database": Scenario(RESTORE, FILES_AND_DATABASE),
    "data restore: database and programs": Scenario(RESTORE, FILES_AND_DATABASE, has_changed_programs=True),
    "postgresql restore": Scenario(RESTORE_DATABASE, (DATABASE,)),
    "postgresql restart": Scenario("postgresql restart db --yes", (DATABASE,)),
    "postgresql reload": Scenario("postgresql reload db", (DATABASE,)),
    "postgresql upgrade": Scenario(UPGRADE_DATABASE, (DATABASE,)),
    "postgresql upgrade: rollback": Scenario("postgresql upgrade db --undo --yes", (DATABASE, UPGRADE_DATABASE)),
    "postgresql upgrade: finish": Scenario("postgresql upgrade db --finish --yes", (DATABASE, UPGRADE_DATABASE)),
    "cluster patch": Scenario("cluster patch --yes --no-reboot --skip n3 --skip w --skip dr -- true", (SERVICE,)),
    "node leave": Scenario("node leave --yes", (SERVICE,)),
    "node include": Scenario("node include n3 db --yes", (SERVICE,)),
    "node include: new site": Scenario("node include dr db --yes", (SERVICE,)),
    "node remove": Scenario("node remove n2 --update-groups", (SERVICE,)),
    "node replace": Scenario("node replace n1 n3 --address 192.0.2.3 --ca . --save-to .", (SERVICE,)),
    "config set": Scenario("config set db address=192.0.2.101", (f"{INSTALL} --set config=local",)),
    "config unset": Scenario("config unset db config", (f"{INSTALL} --set config=local",)),
    "cluster site move": Scenario("cluster site move busan --stop-time 5s --yes", (TWO_SITES,)),
    "cluster site yield": Scenario("cluster site yield --timeout 5s --yes", (TWO_SITES,)),
    "data volume create": Scenario(CREATE_VOLUME, (SERVICE,)),
    "data volume grow": Scenario("data volume grow data --size 2G", (SERVICE, CREATE_VOLUME)),
}
WITHOUT_SCENARIO = {
    "changes nothing in the cluster": """
        check, cluster backup, cluster cert show, cluster policy show, cluster site checklist, completion,
        config get, config import hasys-v5, config import keepalived, config import pacemaker,
        config import patroni, config import safekit, config show, data backups, data quarantine export,
        data quarantine inspect, data quarantine list, data status, demo, describe, doctor, doctor monitor,
        doctor networks, doctor support, doctor what-if, events, help, maintenance status, manager list,
        manager notifier export, manager notifier list, manager notifier test, manager snapshot, module check,
        module list, module new, module pack, module show, new directory, new mariadb, node here, node inventory,
        node list, node logs, ocf agents, ocf describe, postgresql backup list, postgresql config show,
        postgresql slots, postgresql status, status, version, witness list""",
    "stores one request, which the cluster carries out without the client": """
        cancel, cluster policy set, cluster policy undo, cluster site confirm, config edit, data rebuild,
        data verify, doctor diff, doctor drill, fence-confirm, maintenance off, maintenance on, manager approve,
        node exec, node restart-process, postgresql backup disable, postgresql backup run, postgresql replication,
        restart, retry, start, stop, switchover""",
    "stops nothing that it would have to start again": """
        cluster cert fetch-ca, cluster cert issue, cluster cert keep, cluster cert renew, config delete,
        data downgrade, data quarantine delete, data volume connect, data volume remove, directory relabel,
        failover, init, manager ceiling, manager invite, manager join, manager link, manager notifier invite,
        manager notifier join, manager notifier revoke, manager reset-second-factor, manager revoke, new postgresql,
        node add, node invite, node uninstall, postgresql backup setup, postgresql config reset,
        postgresql config set, postgresql config share, postgresql pooler, resolve, witness remove""",
    "is a process, a front end of other commands, or one step of another command": """
        agent run, command-files, data quarantine resolve, guard run, guard stand-in, health run,
        manager notifier run, manager run, manager standby, menu, node backup-setup, node hand-over, node job,
        node run, node service, node volume, recover, store hold, store run, telemetry run, top, witness run,
        witness serve""",
    "leaves each restart to systemd, an agent or the shared witness, which completes it without the client": """
        install, join, manager alerts, manager install, manager notifier install, witness add, witness restart""",
    "disconnects only a replica that is unused and already out of sync, and can be repeated": """
        data volume resolve""",
    "restarts the store itself; see test_renew.py, test_unfinished_restore.py and test_generations.py": """
        cluster restore, cluster site recover, node upgrade, renew""",
}


def list_commands(command: click.Command = app, *path: str) -> Iterator[str]:
    if not isinstance(command, click.Group) or command.invoke_without_command:
        yield " ".join(path)
    if not isinstance(command, click.Group):
        return
    for name in command.list_commands(context := click.Context(command)):
        yield from list_commands(command.get_command(context, name), *path, name)


def test_every_command_has_a_scenario_or_needs_none() -> None:
    listed = [name.strip() for names in WITHOUT_SCENARIO.values() for name in names.split(",")]
    listed += {name.partition(":")[0] for name in SCENARIOS}
    assert len(listed) == len(set(listed))
    assert set(list_commands()) == {name.partition(" --")[0] for name in listed}, (
        "Add a command that has several steps to SCENARIOS."
    )


@pytest.fixture(autouse=True)
def workstation(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    """Write the manifests, and replace what the commands read from the machine on which they run, which is n1."""

    def document(kind: str, name: str, group: str, **spec: object) -> str:
        metadata = {"name": name, "group": group} if group else {"name": name}
        return json.dumps({"apiVersion": "hasys/v1", "kind": kind, "metadata": metadata, "spec": spec})

    def group(name: str, *nodes: str, **spec: object) -> str:
        members = [{"name": node, "priority": 9 - i} for i, node in enumerate(nodes)]
        return document("Group", name, "", nodes=members, **spec)

    def profile(unit: str) -> ServiceProfile:
        return ServiceProfile(unit, Prerequisites("n1", unit), data_directories=("/var/lib/mysql",))

    def inspect_parts(names: list[str], paths: list[str], *_: object) -> ServiceProfile:
        parts = tuple(UnitProfile(f"{name}.service") for name in names)
        return ServiceProfile("", Prerequisites("n1", ""), data_directories=("/srv/queue",) * len(paths), parts=parts)

    def application(names: tuple[str, ...]) -> ServiceProfile:
        parts = tuple(UnitProfile(f"{name}.service", boot_units=(f"{name}.service",)) for name in names)
        return replace(profile("mariadb.service"), parts=parts if len(parts) > 1 else ())

    async def find_yielding_site(*_: object) -> tuple[tuple[str, ...], api.StatusResponse]:
        return (), await cluster_connection.connect().status()

    pair, address = group("db", "n1", "n2"), document("VirtualIP", "ip", "db", address=ADDRESS)
    backup = {"stanza": "db", "repository": "/backup"}
    manifests = {
        "service": [pair, address, document("SystemdUnit", "unit", "db", unit="mariadb.service")],
        "database": [pair, address, document("PostgreSQL", "pg", "db", cluster="15/main", backup=backup)],
        "new-database": [pair, address, document("PostgreSQL", "pg", "db", cluster="15/main")],
        "files": [
            group("db", "n1", "n2", backup={"repository": "/backup", "secrets": "set"}),
            document("ReplicatedDirectory", "files", "db", path="/var/www"),
        ],
        "sites": [group("db", "n1", "n2", "dr"), address],
        "second": [group("web", "n1", "n2", "dr")],
        "shop": [group("shop", "n1", "n2"), document("ReplicatedDirectory", "files", "shop", path="/var/www")],
        "moved": [pair, group("new", "n1", "n2"), document("VirtualIP", "ip", "new", address=ADDRESS)],
        "client": [],
    }
    for name, documents in manifests.items():
        (tmp_path / f"{name}.yaml").write_text("\n---\n".join(documents))
    monkeypatch.chdir(tmp_path)
    (tmp_path / "client").mkdir()
    monkeypatch.setenv("HASYS_CONTEXT", str(tmp_path / "client" / "client.yaml"))
    monkeypatch.setattr("hasys.node.paths.CLUSTERS_DIR", tmp_path)
    monkeypatch.setattr("os.geteuid", lambda: 0)
    replacements: dict[str, Callable[..., object]] = {
        "hasys.cli.commands.module.parameters.detect_value": lambda *_: "",
        "hasys.features.protect.commands.protect._inspect": lambda names, *_, **__: (application(names), ["n1", "n2"]),
        "hasys.features.protect.commands.protect.list_local_addresses": list,
        "hasys.features.protect.commands.addition.local_node_name": lambda: "n1",
        "hasys.features.protect.commands.addition.new_parts.inspect": inspect_parts,
        "hasys.features.protect.commands.addition.new_parts.find_new_jobs": lambda *_: JobPlan(),
        "hasys.features.protect.commands.addition.new_parts.find_uses": lambda units: {},
        "hasys.features.protect.commands.flow.plan_proof": lambda *_: None,
        "hasys.features.protect.commands.durability.show_unit": lambda unit: None,
        "hasys.features.protect.commands.durability.find_risks": lambda *_, **__: (),
        "hasys.manager.commands.manager_protection.list_local_addresses": list,
        "hasys.manager.commands.manager_protection.local_node_name": lambda: "n1",
        "hasys.manager.commands.manager_protection.load_protection": lambda: None,
        "hasys.manager.commands.manager_protection.inspect_manager": lambda wanted, node: (
            ManagerCheck(wanted, node),
            profile(MANAGER_UNIT),
        ),
        "hasys.cli.commands.rolling.rolling_resume_unit.remove": lambda: None,
        "hasys.cli.commands.member._prepare_local_server": lambda **_: None,
        "hasys.cli.commands.leave.load_local_config": lambda path: None,
        "hasys.cli.commands.leave.check_quarantine_empty": lambda config: None,
        "hasys.cli.commands.leave.leave_cluster": lambda _, echo: cluster_connection.run_with_client(
            lambda client: evacuate_and_remove(client, "n1", echo)
        ),
        "hasys.cli.commands.site.find_yielding_site": find_yielding_site,
        "hasys.cli.commands.site.surviving_servers_if_behind": AsyncMock(return_value=()),
        "hasys.cli.commands.site.run_with_client_for_servers": lambda path, servers, task: task(
            cluster_connection.connect()
        ),
    }
    for name, replacement in replacements.items():
        monkeypatch.setattr(name, replacement)


@contextmanager
def prepared(scenario: Scenario) -> Iterator[SimulatedCluster]:
    Path("client/rolling.json").unlink(missing_ok=True)
    with simulated_cluster() as cluster:
        cluster.nodes.servers["n1"].is_enabled = cluster.nodes.servers["n1"].is_active = not scenario.setup
        cluster.nodes.servers["n1"].runs_worker = True
        for command in scenario.setup:
            cluster.must_run(*shlex.split(command))
        cluster.nodes.starts_fail = scenario.starts_fail
        for backups in (server.backups for server in cluster.nodes.servers.values()):
            backups.has_room, backups.has_changed_programs = scenario.has_room, scenario.has_changed_programs
        cluster.engine.competitor = "dr" if scenario.command.startswith("cluster site yield") else ""
        yield cluster


def is_served(cluster: SimulatedCluster) -> bool:
    """Return whether clients reach the service, and would after a reboot. Fail if it runs twice or on old data."""
    units = [server for server in cluster.nodes.servers.values() if server.is_active]
    addresses = [obj for obj in cluster.machine.list("VirtualIP") if obj.virtual_ip.status.state == "Running"]
    assert len(units) + len(addresses) <= 1, "the service runs twice"
    assert not (units and cluster.nodes.is_on_volume), "the service runs on data that was already copied"
    is_in_group = bool(addresses) and not cluster.nodes.starts_fail
    return is_in_group or any(server.is_enabled for server in units) or cluster.engine.has_yielded


def is_settled(cluster: SimulatedCluster) -> bool:
    """Return whether the second service runs exactly once, and no group is left with manual failover."""
    units = [obj.systemd_unit for obj in cluster.machine.list("SystemdUnit")]
    workers = [unit.status.state == "Running" for unit in units if unit.spec.unit == "worker.service"]
    workers += (server.runs_worker for server in cluster.nodes.servers.values())
    return sum(workers) == 1 and not any(obj.group.spec.failover.mode for obj in cluster.machine.list("Group"))


def check_restores(cluster: SimulatedCluster, scenario: Scenario, *, is_complete: bool) -> None:
    """Fail if data was restored twice, if only the files or only the database were, or if a restore is missing."""
    assert cluster.nodes.restores <= 1
    if scenario.command.startswith("data restore"):
        nodes = [cluster.nodes.servers[name].backups for name in ("n1", "n2")]
        count = sum(len(node.installed) for node in nodes) - scenario.setup.count(RESTORE)
        assert is_complete <= count <= 1
        assert cluster.nodes.restores == (count if DATABASE in scenario.setup else 0)
        installed = [marker for node in nodes for marker in node.installed]
        assert not any(node.keeps_changed_programs(marker) for node in nodes for marker in installed)


def unfinished_commands(cluster: SimulatedCluster) -> list[dict[str, Any]]:
    if cluster.engine.has_yielded:  # The site has given up its log.
        return []
    return json.loads(cluster.must_run("status", "-o", "json"))["cluster"]["unfinishedCommands"]


def interrupt(cluster: SimulatedCluster, command: str, fault: str, step: int) -> Process:
    def after_step(process: Process) -> None:
        if len(process.steps) == step:
            process.terminal.is_lost = True
            process.send_signal({"hangup": signal.SIGHUP, "SIGTERM": signal.SIGTERM}.get(fault, signal.SIGKILL))
            if fault == "power loss":
                cluster.nodes.cut_power("n1")

    process = cluster.run(*shlex.split(command), after_step=after_step)
    assert process.terminal.is_lost, process.terminal.getvalue()
    return process


def run_remedy(cluster: SimulatedCluster, record: dict[str, Any]) -> None:
    assert record["interrupted"]
    text = cluster.must_run("status")
    assert f"'{respell_command_line(record['command'])}'" in text
    assert f"\n  {respell_command_line(record['remedy'])}\n" in text
    for program, *arguments in map(shlex.split, respell_command_line(record["remedy"]).split("; ")):
        assert program == "hasys"
        cluster.must_run(*arguments, *(() if arguments[0] in ("start", "apply") else ("--yes",)))
    cluster.sleep(3)


def list_cases() -> Iterator[Any]:
    """Yield each scenario with each fault. Those that mostly repeat the steps of another case are deep."""
    for name in SCENARIOS:
        for fault in ("hangup", "SIGKILL", "power loss"):
            is_repetition = name.startswith(("protect:", "unprotect:", "data restore:")) or (name, fault) == (
                "manager protect",
                "hangup",
            )
            is_repetition &= fault != "SIGKILL" or name not in ("protect: merge", "data restore: database and programs")
            is_deep = is_repetition or (
                fault == "power loss" and name not in ("protect --module", "postgresql restore")
            )
            yield pytest.param(name, fault, marks=[pytest.mark.deep] if is_deep else [])


@pytest.mark.parametrize(("name", "fault"), list(list_cases()))
def test_service_runs_or_status_names_the_remedy(name: str, fault: str) -> None:
    scenario = SCENARIOS[name]
    with prepared(scenario) as cluster:
        control = cluster.run(*shlex.split(scenario.command))
        cluster.sleep(3)
        assert control.exit_status == int(scenario.starts_fail), control.terminal.getvalue()
        assert (is_served(cluster), unfinished_commands(cluster)) == (True, [])
        check_restores(cluster, scenario, is_complete=True)
    assert len(control.steps) > 1
    for step, request in enumerate(control.steps, 1):
        with prepared(scenario) as cluster:
            process = interrupt(cluster, scenario.command, fault, step)
            cluster.sleep(SILENCE_SECONDS + 3)
            try:
                assert fault != "hangup" or is_served(cluster)
                for record in (records := unfinished_commands(cluster)):
                    run_remedy(cluster, record)
                    assert unfinished_commands(cluster) == []
                assert is_served(cluster), cluster.must_run("status")
                assert is_settled(cluster)
                check_restores(cluster, scenario, is_complete=bool(records) or process.exit_status == 0)
            except AssertionError as error:
                error.add_note(f"{fault} after step {step}:\n{request}\n{process.terminal.getvalue()}")
                raise
        if process.exit_status == 0:  # The command has run all later steps without its terminal.
            break


@pytest.mark.parametrize(
    "name", ["protect --module", "module upgrade", "protect", "cluster site move", "cluster site yield"]
)
def test_sigterm_acts_like_ctrl_c(name: str) -> None:
    with prepared(SCENARIOS[name]) as cluster:
        process = interrupt(cluster, SCENARIOS[name].command, "SIGTERM", 3 if name == "cluster site move" else 2)
        cluster.sleep(3)
        assert process.exit_status != 0
        assert (is_served(cluster), unfinished_commands(cluster)) == (True, [])


@pytest.mark.parametrize("fault", ["SIGKILL", "power loss"])
def test_installation_that_dies_after_the_final_copy_raises_one_event_and_can_be_repeated(fault: str) -> None:
    scenario = SCENARIOS["protect --module: volume"]
    with prepared(scenario) as cluster:
        steps = cluster.run(*shlex.split(scenario.command)).steps
    commit = next(number for number, request in enumerate(steps, 1) if "commit" in str(request))
    with prepared(scenario) as cluster:
        interrupt(cluster, scenario.command, fault, commit)
        cluster.sleep(3 * SILENCE_SECONDS)
        assert not is_served(cluster)
        assert [obj.event.reason for obj in cluster.machine.list("Event")].count("CommandInterrupted") == 1
        cluster.must_run(*shlex.split(scenario.command))
        cluster.sleep(3)
        assert (is_served(cluster), unfinished_commands(cluster)) == (True, [])


def test_second_interrupted_installation_is_undone_to_the_state_before_the_first() -> None:
    with prepared(scenario := SCENARIOS["protect --module"]) as cluster:
        for _ in range(2):
            assert interrupt(cluster, scenario.command, "SIGKILL", 2).exit_status == "died"
        cluster.must_run("unprotect", "db", "--yes")  # It waits until the leader has noticed the kill.
        assert is_served(cluster)


@pytest.mark.parametrize("name", ["data restore", "data restore: database", "postgresql restore"])
def test_group_starts_by_itself_after_its_restore_was_killed(name: str) -> None:
    scenario = SCENARIOS[name]
    with prepared(scenario) as cluster:
        steps = cluster.run(*shlex.split(scenario.command)).steps
    stop = next(number for number, step in enumerate(steps, 1) if "type: Stop" in str(step))
    for step in range(stop, stop + 3):
        with prepared(scenario) as cluster:
            interrupt(cluster, scenario.command, "SIGKILL", step)
            cluster.sleep(STOP_SECONDS + 5)
            assert (is_served(cluster), unfinished_commands(cluster)) == (True, [])
            check_restores(cluster, scenario, is_complete=False)


def test_restore_is_no_longer_advised_once_the_group_has_run_again() -> None:
    with prepared(SCENARIOS["postgresql restore"]) as cluster:
        interrupt(cluster, RESTORE_DATABASE, "SIGKILL", 3)
        cluster.sleep(SILENCE_SECONDS + 2)
        assert "--name=before the import" in shlex.split(unfinished_commands(cluster)[0]["remedy"])
        for command in ("start", "stop"):
            cluster.must_run(command, "db")
            assert unfinished_commands(cluster) == []
            cluster.sleep(2)


@pytest.mark.parametrize(
    ("name", "step", "remedy"),
    [
        ("cluster site move", 4, "hasys start db; hasys start web"),
        ("cluster site yield", 3, "hasys cluster site yield n1"),
    ],
)
def test_site_remedy_is_advised_until_the_last_timed_stop_has_ended(name: str, step: int, remedy: str) -> None:
    with prepared(SCENARIOS[name]) as cluster:
        cluster.must_run("apply", "second.yaml", "--wait")
        interrupt(cluster, SCENARIOS[name].command, "SIGKILL", step)
        cluster.sleep(SILENCE_SECONDS + 2)
        for command in ("start", "stop"):
            cluster.must_run(command, "db")
        assert [(item["command"], item["remedy"]) for item in unfinished_commands(cluster)] == [
            (f"hasys {name}", remedy)
        ]
        cluster.sleep(30)
        assert cluster.machine.group("web").status.phase == "Running"
        assert not cluster.machine.cluster().status.unfinished_commands


def test_notice_appears_for_a_group_that_does_not_exist_until_it_is_cancelled() -> None:
    with prepared(scenario := SCENARIOS["protect --module"]) as cluster:
        interrupt(cluster, scenario.command, "SIGKILL", 2)
        cluster.sleep(SILENCE_SECONDS + 2)
        cluster.must_run("cancel", "unfinished-db", "--dry-run")
        assert "hasys unprotect db" in cluster.run("status", "db").terminal.getvalue()
        cluster.must_run("cancel", "unfinished-db")
        assert unfinished_commands(cluster) == []


def test_running_command_writes_nothing_gets_no_remedy_and_excludes_another() -> None:
    with simulated_cluster() as cluster:
        client = cluster.connect()
        first = track_command(client, "db", "hasys protect", "hasys unprotect db")
        cluster.complete(first.__aenter__())
        stored = cluster.machine.cluster()
        cluster.sleep(3 * SILENCE_SECONDS)
        assert cluster.machine.cluster() == stored
        assert has_message(text := cluster.must_run("status"), "unfinished_command.in_progress")
        assert "hasys unprotect" not in text
        assert has_message(cluster.run("cancel", "unfinished-db").terminal.getvalue(), "unfinished_command.in_progress")
        second = api.TrackCommandRequest(command={"name": "unfinished-db", "id": "other"})
        with pytest.raises(Refused, match=pattern("unfinished_command.in_progress")):
            cluster.complete(client.call("/hasys.v1.Operations/TrackCommand", second, None, 1))
        cluster.complete(first.__aexit__(None, None, None))
        assert unfinished_commands(cluster) == []


def test_installation_is_undone_on_a_standby_with_the_data_while_the_first_node_is_off() -> None:
    with prepared(scenario := SCENARIOS["protect --module: rollback"]) as cluster:
        interrupt(cluster, scenario.command, "SIGKILL", 5)
        cluster.nodes.leases.alive.remove("n1")
        cluster.sleep(SILENCE_SECONDS + 2)
        run_remedy(cluster, *unfinished_commands(cluster))
        assert cluster.nodes.servers["n2"].is_active


def test_suspended_command_ends_if_another_has_taken_over(monkeypatch: pytest.MonkeyPatch) -> None:
    async def command() -> None:
        async with track_command(cluster.connect(), "db", "hasys protect", "hasys unprotect db"):
            await asyncio.sleep(10 * SILENCE_SECONDS)

    monkeypatch.setattr("hasys.workflows.tracking.HEARTBEAT_SECONDS", 2 * SILENCE_SECONDS)
    with simulated_cluster() as cluster:
        task = cluster.loop.create_task(command())
        cluster.sleep(1)
        cluster.must_run("cancel", "unfinished-db")
        cluster.sleep(2 * SILENCE_SECONDS)
        assert isinstance(task.exception(), Superseded)
        assert unfinished_commands(cluster) == []


@pytest.mark.parametrize(
    "name",
    ["protect", "unprotect", "module upgrade", "postgresql restore", "data restore", "apply", "cluster site move"],
)
def test_recover_runs_the_remedy(name: str) -> None:
    scenario = SCENARIOS[name]
    for step in range(2, 12):
        with prepared(scenario) as cluster:
            interrupt(cluster, scenario.command, "SIGKILL", step)
            cluster.sleep(SILENCE_SECONDS + 3)
            if not is_served(cluster):
                assert has_message(cluster.must_run("recover", "--yes"), "recover.command_interrupted")
                cluster.sleep(3)
                assert (is_served(cluster), unfinished_commands(cluster)) == (True, [])
                return
    pytest.fail("no interruption stopped the service")


def read_layout(cluster: SimulatedCluster) -> Layout:
    return layout_of(obj for kind in ("Group", *MEMBER_KINDS) for obj in cluster.machine.list(kind))


def check_refused(cluster: SimulatedCluster, command: str, code: str) -> None:
    before, process = read_layout(cluster), cluster.run(*shlex.split(command))
    output = " ".join(process.terminal.getvalue().split())
    assert (process.exit_status, has_message(output, f"group_change.{code}")) == (1, True), output
    assert read_layout(cluster) == before


def test_unit_joins_and_leaves_without_a_restart() -> None:
    with prepared(Scenario("", (SERVICE,))) as cluster:
        holders = dict(cluster.nodes.holders)
        for command, is_outside in ((ADD, False), ("unprotect db --unit worker --yes", True)):
            cluster.must_run(*command.split())
            assert (cluster.nodes.holders, cluster.nodes.servers["n1"].runs_worker) == (holders, is_outside)
            assert is_settled(cluster)


@pytest.mark.parametrize("command", [ADD, f"{MERGE} worker"])
def test_failing_unit_restores_the_groups_and_moves_none(command: str) -> None:
    with prepared(Scenario("", TWO_GROUPS)) as cluster:
        cluster.nodes.failing_units.add("worker.service")
        check_refused(cluster, command, "undone")
        cluster.sleep(3)
        assert {name: node for name, (node, _) in cluster.nodes.holders.items()} == {"db": "n1", "shop": "n1"}
        assert (is_served(cluster), is_settled(cluster), unfinished_commands(cluster)) == (True, True, [])


def test_impossible_changes_are_refused_beforehand() -> None:
    Path("report.yaml").write_text(
        "{apiVersion: hasys/v1, kind: Group, metadata: {name: report}, spec: {nodes: [{name: n1}], needs: [db]}}"
    )
    with prepared(Scenario("", (*TWO_GROUPS, "apply report.yaml"))) as cluster:
        check_refused(cluster, MERGE, "dependent")
        check_refused(cluster, "protect --group db --merge report --yes", "different_nodes")
        check_refused(cluster, "protect --group db --merge db --yes", "merge_itself")
        check_refused(cluster, "protect --group db --yes", "no_parts")
        check_refused(cluster, "unprotect db --unit mariadb --yes", "last_unit")
        check_refused(cluster, "unprotect db --unit other --yes", "unit_not_found")
        check_refused(cluster, "unprotect db --path '' --yes", "relative_path")
        cluster.nodes.cut_power("n2", boots=False)
        cluster.sleep(10)
        check_refused(cluster, ADD, "node_unreachable")
        cluster.must_run("protect", "--group", "db", "--skip", "./client", "--yes")
        assert cluster.machine.group("db").spec.local_paths == [str(Path("client").resolve())]


def test_unit_of_a_standby_does_not_replace_the_files_of_the_active(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("hasys.features.protect.commands.data_origin._sample", lambda *_: [FileStamp("digest", 1, 1)])
    with prepared(Scenario("", (SERVICE, "switchover db --to n2"))) as cluster:
        check_refused(cluster, f"{ADD} --path client", "active_has_data")
        check_refused(cluster, "protect --group db --path /data/missing --yes", "only_elsewhere")
        for _ in range(2):
            cluster.must_run("protect", "--group", "db", "--skip", "/data/missing", "--yes")
        assert cluster.machine.group("db").spec.local_paths == ["/data/missing"]
        assert cluster.run("protect", "worker", "--skip", "/data/missing").exit_status == 2


def test_merge_is_undone_without_a_standby_that_was_lost_meanwhile() -> None:
    def lose_standby(process: Process) -> None:
        if cluster.machine.group("db") is None and "n2" in cluster.nodes.leases.alive:
            cluster.nodes.cut_power("n2", boots=False)

    with prepared(Scenario("", TWO_GROUPS)) as cluster:
        before, process = read_layout(cluster), cluster.run(*MERGE.split(), after_step=lose_standby)
        assert (read_layout(cluster), is_served(cluster)) == (before, True), process.terminal.getvalue()


def test_group_continues_on_the_standby_without_a_path_that_only_the_lost_node_has() -> None:
    def lose_holder(process: Process) -> None:
        if len(cluster.machine.list("ReplicatedDirectory")) > 1 and "n1" in cluster.nodes.leases.alive:
            process.send_signal(signal.SIGKILL)
            cluster.nodes.cut_power("n1", boots=False)

    with prepared(Scenario("", TWO_GROUPS[:1])) as cluster:
        before = read_layout(cluster)
        cluster.run("protect", "--group", "db", "--path", "client", "--yes", after_step=lose_holder)
        cluster.sleep(SILENCE_SECONDS + 3)
        assert cluster.nodes.holders == {}
        check_refused(cluster, "unprotect db --yes", "unfinished")
        output = cluster.run("protect", "--group", "db", "--yes").terminal.getvalue()
        assert (read_layout(cluster), is_served(cluster), len(unfinished_commands(cluster))) == (before, True, 1), (
            output
        )


@pytest.mark.parametrize("name", ["protect", "protect: add a unit"])
def test_confirmed_proposal_covers_the_preparation(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    with prepared(scenario := SCENARIOS[name]) as cluster:
        preview = cluster.must_run(*scenario.command.split(), "--dry-run", "-o", "json")
        confirmed = (*scenario.command.split(), "--expect", *re.findall(r'"fingerprint": "(\w+)"', preview))
        with monkeypatch.context() as patch:
            plans = AsyncMock(return_value=[StandbyPlan("n2", has_work=True, fingerprint="replaces a file")])
            patch.setattr("hasys.features.protect.workflow.preparation.plan_preparation", plans)
            assert has_message(
                " ".join(cluster.run(*confirmed).terminal.getvalue().split()), "cli_module.proposal_changed"
            )
        cluster.must_run(*confirmed)


def test_confirmed_fix_is_not_applied_in_the_other_direction() -> None:
    async def plan(_: object, needs: object, nodes: list[str]) -> list[StandbyPlan]:
        return [StandbyPlan(nodes[0], ("replace /etc/db.conf",), has_work=True, fingerprint="the same file")]

    with prepared(Scenario("", (SERVICE,))) as cluster:
        cluster.patch.setattr("hasys.features.protect.workflow.repair.plan_preparation", plan)
        cluster.patch.setattr("hasys.features.protect.workflow.repair.prepare_standbys", prepare := AsyncMock())
        output = cluster.must_run("doctor", "diff", "db", "--fix", "--dry-run", "-o", "json")
        proposal = json.loads(output[output.index("{") :])
        assert proposal["standbySteps"] == {"n2": ["replace /etc/db.conf"]}
        for active, expected in (("n2", (1, 0)), ("n1", (0, 1))):
            cluster.must_run("switchover", "db", "--to", active)
            process = cluster.run("doctor", "diff", "db", "--fix", "--yes", "--expect", proposal["fingerprint"])
            assert (process.exit_status, prepare.await_count) == expected


REINSTALL = "node replace n2 n2 --address 192.0.2.2 --ca . --save-to ."


@pytest.mark.parametrize("was_drained", [False, True])
def test_reinstalled_node_takes_no_group_until_it_is_prepared(was_drained: bool) -> None:
    def is_drained() -> bool:
        return any(obj.node.spec.drained for obj in cluster.machine.list("Node"))

    async def install(*_: object) -> None:
        seen.append(is_drained())
        if len(seen) == 1:
            raise Refused("no mirror")

    seen: list[bool] = []
    with prepared(Scenario("", (SERVICE, *["maintenance on --evacuate n2"] * was_drained))) as cluster:
        cluster.patch.setattr("hasys.workflows.membership.node_preparation.install_software", install)
        assert cluster.run(*REINSTALL.split()).exit_status == 1
        assert cluster.run("switchover", "db", "--to", "n2").exit_status == 1
        remedies = [record["remedy"] for record in unfinished_commands(cluster)]
        assert remedies == ["hasys node replace n2 n2 --address 192.0.2.2"] * (not was_drained)
        process = cluster.run(*REINSTALL.split(), "--timeout", "5s")
        assert (seen, is_drained(), unfinished_commands(cluster)) == ([True, True], was_drained, [])
        if not was_drained:
            assert process.exit_status == 0
            cluster.must_run("switchover", "db", "--to", "n2")


def time_out_replacing(cluster: SimulatedCluster, node: str) -> list[str]:
    """Lose a node, let its replacement time out before the new machine joins, and return the command."""
    cluster.patch.setattr("hasys.cli.commands.member._create_member_dir", lambda *_: Path("new"))
    cluster.patch.setattr("hasys.cli.commands.member._print_join_instructions", lambda _: None)
    cluster.nodes.cut_power(node, boots=False)
    cluster.sleep(30)
    command = f"node replace {node} {node} --address 192.0.2.{node[1]} --ca . --save-to . --timeout 5s".split()
    process = cluster.run(*command)
    assert process.exit_status == 4, process.terminal.getvalue()
    return command


def record_proofs(cluster: SimulatedCluster, **outcomes: str) -> Ref:
    Path("proof.yaml").write_text(
        "{apiVersion: hasys/v1, kind: Monitor, metadata: {name: proof, group: db},"
        " spec: {tcp: {host: 127.0.0.1, port: 3306}, action: Alert, proof: {}}}"
    )
    cluster.must_run("apply", "proof.yaml")
    with cluster.nodes.editing(ref := Ref("Monitor", "db", "proof")) as status:
        for node, outcome in outcomes.items():
            status.proof.results[node].node, status.proof.results[node].outcome = node, outcome
    return ref


@pytest.mark.parametrize(("outcome", "kept"), [("Passed", []), ("Failed", ["n2"])])
def test_invitation_discards_a_proof_unless_it_has_failed(outcome: str, kept: list[str]) -> None:
    with prepared(Scenario("", (SERVICE,))) as cluster:
        ref, status = record_proofs(cluster, n2=outcome), cluster.engine.status
        cluster.nodes.cut_power("n2", boots=False)
        cluster.sleep(30)
        cluster.patch.setattr(cluster.engine, "status", lambda: replace(status(), connected=("n1", "n3", "w")))
        cluster.patch.setattr(cluster.engine, "live_voters", lambda: frozenset(("n1", "n3", "w")))
        cluster.patch.setattr(cluster_connection, "connect", cluster.connect)
        cluster.patch.setattr(member, "_prepare_new_member", lambda new, *_: SimpleNamespace(member=new))
        cluster.patch.setattr(member, "_create_member_dir", lambda *_: Path("new"))
        cluster.complete(member.recreate_member_dir("n2"))
        assert list(cluster.machine.get(ref).monitor.status.proof.results) == kept


def test_machine_that_joins_after_the_timeout_is_drained_and_unproven() -> None:
    with prepared(Scenario("", (SERVICE, "node include n3 db --yes"))) as cluster:
        ref = record_proofs(cluster, n2="Passed", n3="Failed")
        command = time_out_replacing(cluster, "n2")
        cluster.nodes.leases.alive.add("n2")
        cluster.sleep(30)
        assert cluster.run("switchover", "db", "--to", "n2").exit_status == 1
        assert list(cluster.machine.get(ref).monitor.status.proof.results) == ["n3"]
        assert len(unfinished_commands(cluster)) == 1
        cluster.must_run(*command)
        cluster.must_run("switchover", "db", "--to", "n2")
        assert unfinished_commands(cluster) == []


def test_replacement_does_not_drain_a_lost_node_on_which_a_group_waits() -> None:
    with prepared(Scenario("", (SERVICE, "maintenance on --evacuate n2"))) as cluster:
        cluster.nodes.cut_power("n1", boots=False)
        cluster.sleep(30)
        process = cluster.run("node", "replace", "n1", "n1", "--address", "192.0.2.1", "--ca", ".", "--save-to", ".")
        assert (process.exit_status, process.steps) == (1, [])
        assert "hasys switchover db" in process.terminal.getvalue()


def test_abandoned_replacement_ends_with_the_membership() -> None:
    with prepared(Scenario("", (SERVICE,))) as cluster:
        time_out_replacing(cluster, "n2")
        cluster.must_run("node", "remove", "n2", "--update-groups")
        assert unfinished_commands(cluster) == []


def test_rollback_gives_the_jobs_back_after_a_slow_step_has_taken_them() -> None:
    ended: list[str] = []

    async def run_slowly(node: str, command: Sequence[str]) -> None:
        await asyncio.sleep(5 * ("take-jobs" in command))
        ended.extend({"take-jobs", "hand-back"}.intersection(command))

    def after_step(process: Process) -> None:
        if "take-jobs" in str(process.steps[-1]):
            process.send_signal(signal.SIGTERM)

    with prepared(Scenario("")) as cluster:
        plan = JobPlan((Job("dump.timer", "daily", "root", "dump", ""),))
        cluster.nodes.run_command = run_slowly
        cluster.patch.setattr(
            "hasys.features.protect.workflow.protect.hold_jobs", lambda *args: hold_jobs(*args[:3], plan)
        )
        cluster.run(*PROTECT.split(), "--no-module", after_step=after_step)
        cluster.sleep(6)
        assert ended == ["take-jobs", "hand-back"]


@pytest.mark.parametrize("other", ["answers", "is older", "is down"])
def test_deletion_names_the_holds_that_stay(other: str) -> None:
    async def run_command(node: str, command: Sequence[str]) -> pb.RunResult | None:
        if node == "n2" and parse_command(command) == service_steps.copied_holds(("db",)):
            return exited(output=service_steps.copied_holds.reply.write(Findings(warnings=("n2 keeps a hold",))))
        return exited(2) if other == "is older" else None

    with prepared(Scenario("", (SERVICE,))) as cluster:
        cluster.nodes.run_command = run_command
        if other == "is down":
            cluster.nodes.cut_power("n1", boots=False)
            cluster.sleep(60)
        assert "warning: n2 keeps a hold" in cluster.must_run("config", "delete", "group", "db", "--no-wait")


def test_deletion_and_uninstall_name_the_command_that_gives_the_jobs_back(tmp_path: Path) -> None:
    Path("jobs.yaml").write_text(
        "{apiVersion: hasys/v1, kind: ScheduledJobs, metadata: {name: jobs, group: db}, spec: {timers: [dump.timer]}}"
    )
    config = SimpleNamespace(name="n2", cluster="shop", path=tmp_path / "node.yaml")
    config.me = SimpleNamespace(runs_groups=True)
    with prepared(Scenario("", (SERVICE, "apply jobs.yaml"))) as cluster:
        cluster.patch.setattr("hasys.model.scheduled_jobs.CONFIG_DIR", str(tmp_path))
        for module in ("hasys.features.protect.commands.orphaned_jobs", "hasys.cli.commands.uninstall"):
            cluster.patch.setattr(f"{module}.load_local_config", lambda *_: config)
        cluster.patch.setattr("hasys.cli.commands.uninstall.was_removed", AsyncMock(return_value=False))
        cluster.patch.setattr("hasys.cli.commands.uninstall.install", lambda **_: None)
        cluster.patch.setattr("hasys.reconciler.cluster.persistent_object_cache.read_objects", lambda _: [])
        assert "'hasys unprotect db'" in cluster.must_run("config", "delete", "group", "db")
        assert cluster.run("unprotect", "db", "--yes").exit_status == 1  # This machine has no gate.
        Path("db").mkdir()
        Path("db/gate").touch()
        assert "'hasys unprotect db'" in cluster.must_run("node", "uninstall", "--yes")
        assert cluster.run("unprotect", "db", "--dry-run").steps == []
        process = cluster.run("unprotect", "db", "--yes")
        releases = [step.spec for step in process.steps if "release-jobs" in step.spec.command]
        assert (process.exit_status, sorted(spec.node for spec in releases)) == (0, sorted(cluster.nodes.servers))
        assert all("n2" in " ".join(spec.command) for spec in releases)


@pytest.mark.parametrize(
    "commands",
    [
        ("protect --group db --yes", "switchover db --to n2"),
        ("cancel unfinished-db", "switchover db --to n2"),
        ("failover db --to n2 --force --accept-loss --yes",),
    ],
)
def test_group_stays_with_the_data_of_an_interrupted_change(commands: tuple[str, ...]) -> None:
    def kill(process: Process) -> None:
        if len(cluster.machine.list("ReplicatedDirectory")) > 1:
            process.send_signal(signal.SIGKILL)

    with prepared(Scenario("", TWO_GROUPS[:1])) as cluster:
        cluster.run("protect", "--group", "db", "--path", "client", "--yes", after_step=kill)
        cluster.sleep(SILENCE_SECONDS + 3)
        assert cluster.run("start", "db", "--to", "n2").exit_status == 1
        cluster.must_run("start", "db")
        for move in ("switchover db --to n2", "failover db --to n2 --force --yes"):
            output = " ".join(cluster.run(*move.split()).terminal.getvalue().split())
            assert has_message(output, "placement.change_unfinished"), output
            assert cluster.nodes.holders["db"][0] == "n1"
        for command in commands:
            cluster.must_run(*command.split())
        assert cluster.nodes.holders["db"][0] == "n2"
