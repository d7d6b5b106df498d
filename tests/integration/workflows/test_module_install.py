"""Tests for the checks before a module is installed, for the rollback of an installation, and for upgrades."""

import asyncio
import json
import shlex
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest

from hasys.api.client import Client
from hasys.api.schema.kinds import Ref
from hasys.api.schema.manifest import load
from hasys.api.schema.node_steps.base import StepCall
from hasys.features.protect.workflow.group_change.editor import GroupEditor
from hasys.features.protect.workflow.service_manifest import render_manifest
from hasys.model.errors import Refused, TimedOut
from hasys.model.service_protection import Prerequisites, ServiceProfile
from hasys.modules.builtin import builtin_modules, find_shared_part
from hasys.modules.definition import Module, parse_module
from hasys.node.volumes import data_import
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.group_settings.layout import directories, layout_of
from hasys.workflows.installation import modules
from hasys.workflows.installation.preflight import may_accept_clients
from hasys.workflows.installation.upgrade import OBJECTS_KEY
from hasys.workflows.per_site_virtual_ips import parse_virtual_address
from hasys.workflows.volumes import module_volume_setup
from tests import ROOT
from tests.support.cli.simulated_cluster import SimulatedCluster
from tests.support.cli.simulated_nodes import exited
from tests.support.messages import has_message, pattern
from tests.support.workflows.manifests import manifest

VALUES = {
    "address": "192.0.2.9/24", "unit": "mariadb.service", "folder": "/var/lib/mysql", "socket": "/run/m.sock",
    "port": "3306", "data": "directory", "config-folder": "/etc/mysql", "config": "replicated", "config-exclude": "",
    "cloud": "", "check-address": "yes", "write-mode": "WriteThrough",
}  # fmt: skip
GROUP, CONFIG = Ref("Group", "", "db"), Ref("ReplicatedDirectory", "db", "db-config")
SERVER, OWN_MONITOR = Ref("SystemdUnit", "db", "db-server"), Ref("Monitor", "db", "disk")
DATA = Ref("ReplicatedDirectory", "db", "db-data")
TIMEOUT_SECONDS = 20
ADDITIONS = """\
apiVersion: hasys/v1
kind: Monitor
metadata: {name: disk, group: db}
spec: {volume: {path: /var/lib/mysql, usedLimit: 90}}
---
apiVersion: hasys/v1
kind: VirtualIP
metadata: {name: db-ip-backup, group: db}
spec: {address: 192.0.2.10/24}
"""


class Servers:
    """The machines n1 and n2 of a simulated cluster, on which MariaDB is enabled and running."""

    def __init__(self, simulation: SimulatedCluster) -> None:
        self.simulation, self.client = simulation, simulation.client
        self.units = {node: {"enabled", "active"} for node in ("n1", "n2")}
        self.bind_address = {"n1": "0.0.0.0", "n2": "127.0.0.1"}
        self.file_system, self.own_address_lines, self.failing = "ext2/ext3", "", ("", "")
        self.disk_risk = ""
        self.monitor_errors: dict[str, str] = {}
        self.history: list[str] = []
        self.metadata_removals: list[str] = []
        simulation.after_request, simulation.nodes.run_command = self._record, self._run_command
        simulation.answer_diagnostic(
            "TryMonitor", lambda request: api.TryMonitorResponse(trouble=self.monitor_errors.get(request.node, ""))
        )

    @property
    def objects(self) -> dict[Ref, pb.Object]:
        return self.simulation.objects("db")

    @property
    def group(self) -> pb.Group:
        return self.simulation.group("db")

    def _record(self, request: object) -> None:
        if isinstance(request, api.ApplyRequest) and not request.dry_run:
            self.history.append("apply")
        elif isinstance(request, api.CreateOperationRequest) and request.spec.type != pb.OperationSpec.Run:
            self.history.append(f"{pb.OperationSpec.Type.Name(request.spec.type)} {request.spec.node}".strip())

    async def _run_command(self, node: str, command: Sequence[str]) -> pb.RunResult:
        return exited(*self._run(node, shlex.join(command)))

    def _run(self, node: str, command: str) -> tuple[int, str]:
        unit = self.units[node]
        if self.failing[0] == node and self.failing[1] in command:
            return 1, ""
        if "[ ! -w " in command:
            self.history.append(f"wait for {shlex.split(command)[-1]} on {node}")
        if "remove-metadata" in command:
            self.metadata_removals.append(node)
        if "disable --now" in command:
            unit.clear()
        for word, state in (("enable", "enabled"), ("start", "active")):
            if f"systemctl {word} " in command:
                unit.add(state)
            if f"is-{state}" in command:
                return int(state not in unit), ""
        outputs = {
            "stat -f": self.file_system,
            "service bind": f"{self.bind_address[node]}\n/etc/mysql/server.cnf",
            "grep -rn": self.own_address_lines,
            "volume reservation": json.dumps({"risk": self.disk_risk}),
        }
        return 0, next((output for part, output in outputs.items() if part in command), "")


@pytest.fixture
def servers(simulation: SimulatedCluster) -> Servers:
    return Servers(simulation)


def plan(servers: Servers, values: Mapping[str, str] = {}, *, is_upgrade: bool = False) -> modules.InstallPlan:
    module, values = builtin_modules()["mariadb"], {**VALUES, **values}
    return servers.simulation.complete(
        modules.plan_install(servers.client, module, "db", ["n1", "n2"], values, is_upgrade=is_upgrade)
    )


def execute(servers: Servers, planned: modules.InstallPlan) -> None:
    servers.simulation.complete(modules.execute_install(servers.client, planned, TIMEOUT_SECONDS))


def install(servers: Servers, values: Mapping[str, str] = {}, *, is_upgrade: bool = False) -> None:
    execute(servers, plan(servers, values, is_upgrade=is_upgrade))


def install_and_run_on(servers: Servers, node: str, values: Mapping[str, str] = {}) -> None:
    servers.bind_address["n2"] = "0.0.0.0"
    install(servers, values)
    if node != "n1":
        servers.simulation.operate("Switchover", group="db", node=node)
    assert (servers.group.status.phase, servers.group.status.assignment.node) == ("Running", node)
    servers.history.clear()


@pytest.mark.parametrize(
    ("hosts", "address", "expected"),
    [
        ("127.0.0.1 [::1]", "192.0.2.9/24", False),
        ("localhost", "192.0.2.9/24", False),
        ("127.0.0.53%lo 192.0.2.1", "192.0.2.9/24", False),
        ("0.0.0.0", "2001:db8::9/64", False),
        ("127.0.0.1 192.0.2.9", "192.0.2.9/24", True),
        ("0.0.0.0", "192.0.2.9/24", True),
        ("[::]", "2001:db8::9/64", True),
        ("*", "192.0.2.9/24", True),
        ("db.example.com", "192.0.2.9/24", True),
        ("", "192.0.2.9/24", True),
    ],
)
def test_listen_addresses_that_exclude_the_virtual_ip_are_recognized(hosts: str, address: str, expected: bool) -> None:
    assert may_accept_clients(hosts.split(), parse_virtual_address(address)) == expected


def test_configuration_is_replicated_and_mounted_before_the_service_starts(servers: Servers) -> None:
    install(servers, {"config-exclude": "conf.d/host.cnf, ssl"})
    config = servers.objects[CONFIG].replicated_directory.spec
    assert (config.path, config.first_copy, list(config.exclude)) == ("/etc/mysql", "n1", ["conf.d/host.cnf", "ssl"])
    assert "db-config" in servers.objects[SERVER].systemd_unit.spec.after


def test_write_mode_applies_to_the_data_and_not_to_the_configuration(servers: Servers) -> None:
    install(servers, {"write-mode": "WriteBack"})
    data = servers.objects[DATA]
    assert data.replicated_directory.spec.write_mode == pb.ReplicatedDirectorySpec.WriteBack
    assert servers.objects[CONFIG].replicated_directory.spec.write_mode == pb.ReplicatedDirectorySpec.WriteThrough


@pytest.mark.parametrize(("node", "config"), [("n1", "replicated"), ("n2", "local")])
def test_service_on_loopback_is_refused_with_the_setting_to_change(servers: Servers, node: str, config: str) -> None:
    servers.bind_address[node] = "127.0.0.1"
    with pytest.raises(Refused, match=f"{node}: .*'bind-address = 0.0.0.0' in /etc/mysql/server.cnf"):
        install(servers, {"config": config})
    assert all(servers.units.values())
    install(servers, {"config": config, "check-address": "no"})
    assert not servers.objects[Ref("Monitor", "db", "db-answers")].monitor.spec.at_virtual_ip


def test_configuration_stays_local_on_a_file_system_that_cannot_be_replicated(servers: Servers) -> None:
    servers.file_system, servers.bind_address["n2"] = "overlayfs", "0.0.0.0"
    planned = plan(servers)
    assert has_message(planned.warnings[0], "module_install.config_file_system")
    assert planned.values["config"] == "local"


def test_missing_configuration_directory_is_refused(servers: Servers) -> None:
    servers.failing = "n2", "stat -f"
    with pytest.raises(Refused, match=pattern("module_install.config_missing", node="n2", path="/etc/mysql")):
        plan(servers)


def test_address_of_the_first_node_in_the_configuration_causes_a_warning(servers: Servers) -> None:
    servers.own_address_lines = "/etc/mysql/server.cnf:7\n"
    assert has_message(
        plan(servers).warnings[0], "module_install.node_specific_config", lines="/etc/mysql/server.cnf:7"
    )


def test_failed_preparation_restores_each_server_as_it_was(servers: Servers) -> None:
    servers.units["n2"], servers.failing = {"enabled"}, ("n2", "disable --now")
    with pytest.raises(Refused, match=pattern("module_install.given_back", names="n1, n2")):
        install(servers)
    assert servers.units == {"n1": {"enabled", "active"}, "n2": {"enabled"}}


class VolumeInstall:
    """An installation on a new volume, whose node has the real copy in directories. ``fault`` precedes each step."""

    def __init__(self, servers: Servers, monkeypatch: pytest.MonkeyPatch, directory: Path) -> None:
        self.source, self.volume, self.remedies = directory / "source", directory / "volume", list[str]()
        self.fault: Callable[[str], object] = lambda step: None
        self._servers = servers
        for path in (self.source, self.volume):
            path.mkdir()
        (self.source / "rows").write_text("first")
        monkeypatch.setattr(module_volume_setup, "call_step", self._call_step)
        monkeypatch.setattr("hasys.workflows.volumes.create.provision_replicas", AsyncMock())
        volume = module_volume_setup.PendingVolume(Mock(device="/dev/drbd0"), ["n1", "n2"], "/dev/sdb", "/srv", "")
        self._plan = replace(plan(servers), volume=volume)

    async def _call_step(self, cluster: Client, node: str, call: StepCall[Any], reason: str) -> object:
        (record,) = self._servers.simulation.machine.cluster().status.unfinished_commands
        self.remedies.append(record.remedy)  # A killed command would leave this one.
        self.fault(name := call.step.declaration.__name__)
        await asyncio.sleep(1)
        if name == "commit":
            data_import.commit_copy(self.volume)
            return self.fault("unmount")
        return data_import.stage_part(self.volume, str(self.source))

    def run(self, *, failing: str = "", interrupted: str = "") -> None:
        async def install() -> None:
            task = asyncio.current_task()

            def fault(step: str) -> None:
                if step == failing:
                    raise Refused("the disk is full")
                if step == interrupted and task is not None:
                    task.cancel()

            self.fault = fault
            await modules.execute_install(self._servers.client, self._plan, TIMEOUT_SECONDS)

        self._servers.simulation.complete(install())


@pytest.mark.parametrize("fault", [{"failing": "stage_part"}, {"interrupted": "stage_part"}, {"failing": "commit"}])
def test_service_is_given_back_until_its_copy_on_a_volume_is_final(
    servers: Servers, monkeypatch: pytest.MonkeyPatch, tmp_path: Path, fault: dict[str, str]
) -> None:
    install = VolumeInstall(servers, monkeypatch, tmp_path)
    with pytest.raises(Refused if "failing" in fault else asyncio.CancelledError):
        install.run(**fault)
    assert servers.units["n1"] == {"enabled", "active"}
    assert install.remedies[0] == "hasys unprotect db"
    (install.source / "rows").write_text("written meanwhile")
    install.run()
    assert (install.volume / "rows").read_text() == "written meanwhile"


def test_installation_is_completed_once_its_copy_on_a_volume_may_be_final(
    servers: Servers, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    install = VolumeInstall(servers, monkeypatch, tmp_path)
    install.run(interrupted="commit")
    assert (GROUP in servers.objects, (install.volume / "rows").read_text()) == (True, "first")
    assert install.remedies[-1].startswith("hasys protect --module")


def test_service_never_resumes_in_its_directory_beside_a_final_copy(
    servers: Servers, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    with pytest.raises(Refused, match=pattern("module_install.continue_on_volume")):
        VolumeInstall(servers, monkeypatch, tmp_path).run(failing="unmount")
    assert not servers.units["n1"]


def test_final_copy_does_not_replace_what_a_service_that_was_started_by_hand_has_written(
    servers: Servers, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    install = VolumeInstall(servers, monkeypatch, tmp_path)
    with pytest.raises(Refused):
        install.run(failing="unmount")
    servers.units["n1"].add("active")
    (install.source / "rows").write_text("written meanwhile")
    with pytest.raises(Refused, match=pattern("volume_workflow.copy_outdated", node="n1")):
        install.run()
    assert (servers.units["n1"], GROUP in servers.objects) == ({"active"}, False)

    (install.volume / "rows").unlink()  # The volume is erased, as the refusal advises.
    install.run()
    assert (install.volume / "rows").read_text() == "written meanwhile"


def fail_in_directories(servers: Servers) -> None:
    """The group fails before any node has written to its directories."""
    for name in (DATA.name, CONFIG.name):
        servers.simulation.nodes.end_starts(name, "n1", "n2", state="Failed")
    servers.simulation.nodes.end_starts(SERVER.name, "n1", "n2", state="Stopped")


def hang_after_failover(servers: Servers) -> None:
    nodes = servers.simulation.nodes
    nodes.end_starts(SERVER.name, "n1", state="Failed")
    nodes.end_starts("db-ip", "n2", state="Starting")
    nodes.end_starts(SERVER.name, "n2", state="Stopped")


def fail_after_failover_while_n1_lags(servers: Servers) -> None:
    servers.simulation.nodes.lagging.add("n1")
    servers.simulation.nodes.end_starts(SERVER.name, "n1", "n2", state="Failed")


def interrupt_after_apply(servers: Servers) -> None:
    def interrupt(request: object) -> None:
        if isinstance(request, api.ApplyRequest) and not request.dry_run and (task := asyncio.current_task()):
            servers.simulation.after(1, task.cancel)

    for name in (DATA.name, CONFIG.name):
        servers.simulation.nodes.end_starts(name, "n1", state="Starting")
    servers.simulation.nodes.end_starts(SERVER.name, "n1", state="Stopped")
    servers.simulation.after_request = interrupt


@pytest.mark.parametrize(
    ("fault", "error", "in_sync", "node"),
    [
        (fail_in_directories, Refused, ("", ["n1"]), "n1"),
        (hang_after_failover, TimedOut, ("n2", ["n1", "n2"]), "n1"),
        (fail_after_failover_while_n1_lags, Refused, ("n2", ["n2"]), "n2"),
        (interrupt_after_apply, asyncio.CancelledError, ("", ["n1"]), "n1"),
    ],
)
def test_failed_group_is_deleted_and_the_service_runs_only_where_the_data_is_current(
    servers: Servers, fault: Callable[[Servers], None], error: type[BaseException], in_sync: object, node: str
) -> None:
    records, machine = list[pb.CopySet](), servers.simulation.machine
    machine.subscribe(lambda *_: records.extend(obj.group.status.directories for obj in machine.list("Group")))
    fault(servers)
    with pytest.raises(error):
        install(servers)
    assert (records[-1].writer, sorted(records[-1].members)) == in_sync
    assert GROUP not in servers.objects
    assert {name: states for name, states in servers.units.items() if states} == {node: {"enabled", "active"}}
    assert servers.metadata_removals == [*({"n1", "n2"} - {node}), node]


def test_database_that_is_still_recovering_at_the_timeout_is_left_alone(servers: Servers) -> None:
    servers.simulation.nodes.end_starts(SERVER.name, "n1", state="Starting")
    with pytest.raises(TimedOut):
        install(servers)
    assert (GROUP in servers.objects, any(servers.units.values()), servers.history) == (True, False, ["apply"])


def test_undo_command_that_fails_is_printed(servers: Servers) -> None:
    fail_in_directories(servers)
    servers.failing = "n1", "systemctl enable"
    with pytest.raises(
        Refused, match=pattern("module_install.undo_failed", command="systemctl enable mariadb.service")
    ):
        install(servers)


@pytest.mark.parametrize("has_record", [True, False])
def test_upgrade_deletes_only_what_the_module_created(servers: Servers, has_record: bool) -> None:
    install_and_run_on(servers, "n1")
    if not has_record:
        with servers.simulation.editing(GROUP) as group:
            del group.spec.module.answers[OBJECTS_KEY]
    servers.simulation.apply(*load([("own", ADDITIONS)]).objects)
    with servers.simulation.editing(SERVER) as server:
        server.spec.after.append("db-ip-backup")
    before = set(servers.objects)
    install(servers, {"config": "local"}, is_upgrade=True)
    assert before - set(servers.objects) == {CONFIG}
    assert servers.objects[OWN_MONITOR].monitor.spec.volume.used_limit == 90
    assert servers.objects[SERVER].systemd_unit.spec.after == ["db-data", "db-ip", "db-ip-backup"]


def test_upgrade_refuses_another_storage_type_before_anything_changes(servers: Servers) -> None:
    install_and_run_on(servers, "n1")
    with servers.simulation.editing(GROUP) as group:
        group.spec.module.answers["data"] = "volume"
    with pytest.raises(Refused, match=pattern("module_install.storage_changed", group="db")):
        install(servers, {"data": "directory"}, is_upgrade=True)
    assert servers.history == []


def test_upgrade_keeps_later_changes_of_the_parts(servers: Servers) -> None:
    install_and_run_on(servers, "n1")
    editor = GroupEditor(layout_of(servers.objects.values()), "db")
    editor.remove_path("/etc/mysql")
    editor.remove_path("/var/lib/mysql/tmp")
    worker = ServiceProfile("worker.service", Prerequisites("n1", "worker.service"), data_directories=("/srv/queue",))
    editor.add(load([("added", render_manifest(worker, "db", ["n1"], None))]).objects)
    changed = editor.finish({"mariadb.service": ["worker.service"]})
    servers.simulation.operate("Stop", group="db")
    servers.simulation.apply(*changed.values(), prune=True)
    servers.simulation.operate("Start", group="db")
    for _ in range(2):
        install(servers, is_upgrade=True)
        assert servers.objects.keys() == changed.keys()
        assert sorted(list(spec.exclude) for spec in directories(servers.objects).values()) == [[], ["tmp"]]
        assert servers.objects[SERVER].systemd_unit.spec.after == changed[SERVER].systemd_unit.spec.after
        assert servers.group.spec.failover.stop_timeout.seconds == 240


def test_upgrade_keeps_the_settings_of_the_group_and_restarts_nothing(servers: Servers) -> None:
    install_and_run_on(servers, "n2")
    with servers.simulation.editing(GROUP) as group:
        group.spec.nodes[1].priority, group.spec.failover.mode = 200, pb.Failover.Manual
        group.spec.failover.stop_timeout.FromSeconds(5)
        group.metadata.labels["team"] = "shop"
    with servers.simulation.editing(CONFIG) as config:
        config.spec.first_copy, config.spec.write_mode = "", pb.ReplicatedDirectorySpec.WriteBack
    install(servers, is_upgrade=True)
    assert servers.objects[CONFIG].replicated_directory.spec.write_mode == pb.ReplicatedDirectorySpec.WriteBack
    spec = servers.group.spec
    assert ([node.priority for node in spec.nodes], spec.failover.mode) == ([100, 200], spec.failover.Manual)
    assert (spec.failover.stop_timeout.seconds, dict(servers.group.metadata.labels)) == (120, {"team": "shop"})
    assert (servers.objects[CONFIG].replicated_directory.spec.first_copy, servers.history) == ("", ["apply"])


def test_upgrade_starts_from_the_current_write_mode_and_can_change_it(servers: Servers) -> None:
    install_and_run_on(servers, "n2")
    with servers.simulation.editing(DATA) as data:
        data.spec.write_mode = pb.ReplicatedDirectorySpec.WriteBack
    _, saved = servers.simulation.complete(
        modules.select_nodes_and_saved_values(servers.client, "db", (), "", is_upgrade=True)
    )
    assert saved["write-mode"] == "WriteBack"
    install(servers, {"write-mode": "WriteThrough"}, is_upgrade=True)
    assert servers.objects[DATA].replicated_directory.spec.write_mode == pb.ReplicatedDirectorySpec.WriteThrough


def test_upgrade_that_adds_the_configuration_restarts_the_group_on_the_active(servers: Servers) -> None:
    install_and_run_on(servers, "n2", {"config": "local"})
    servers.bind_address["n2"] = "127.0.0.1"
    with pytest.raises(Refused, match=pattern("module_install.unreachable_service", node="n2")):
        install(servers, is_upgrade=True)
    servers.bind_address = {"n1": "127.0.0.1", "n2": "0.0.0.0"}
    install(servers, is_upgrade=True)
    assert (CONFIG in servers.objects, servers.history) == (True, ["Stop", "apply", "Start n2"])


def test_upgrade_starts_the_group_only_after_a_removed_directory_is_writable(servers: Servers) -> None:
    install_and_run_on(servers, "n2")
    install(servers, {"config": "local"}, is_upgrade=True)
    assert servers.history == ["Stop", "apply", "wait for /etc/mysql on n1", "wait for /etc/mysql on n2", "Start n2"]


def test_added_config_file_starts_after_the_configuration_directory_while_that_exists(servers: Servers) -> None:
    install_and_run_on(servers, "n1", {"config": "local"})
    for name, path in (("inside", "/etc/mysql/own.cnf"), ("outside", "/etc/mysql-router.conf")):
        servers.simulation.apply(manifest("ConfigFile", name, "db", path=path, content="x"))

    def dependencies() -> list[list[str]]:
        files = (servers.objects[Ref("ConfigFile", "db", name)].config_file for name in ("inside", "outside"))
        return [list(file.spec.after) for file in files]

    install(servers, is_upgrade=True)
    assert dependencies() == [["db-config"], []]
    install(servers, {"config": "local"}, is_upgrade=True)
    assert dependencies() == [[], []]


def test_upgrade_is_refused_if_its_monitor_would_restart_a_running_service(servers: Servers) -> None:
    install_and_run_on(servers, "n2")
    servers.monitor_errors["n2"] = "cannot connect"
    with pytest.raises(Refused, match=pattern("module_install.monitor_would_fail", name="db-answers")):
        install(servers, {"port": "3307"}, is_upgrade=True)
    assert servers.history == []


@pytest.mark.parametrize(
    ("failing", "code"),
    [(("n2", "test -b"), "new_service.shared_disk_missing"), (("n1", "blkid"), "module_install.disk_unformatted")],
)
def test_unusable_shared_disk_is_refused_before_any_node_is_prepared(
    servers: Servers, failing: tuple[str, str], code: str
) -> None:
    servers.failing, values = failing, {**VALUES, "data": "disk", "device": "/dev/sdb"}
    cluster, module = servers.client, builtin_modules()["mariadb"]
    with pytest.raises(Refused, match=pattern(code)):
        servers.simulation.complete(
            modules.plan_install(cluster, module, "db", ["n1", "n2"], values, is_provisional=True)
        )


def test_disk_that_cannot_be_reserved_is_reported_once_before_any_change(servers: Servers) -> None:
    servers.disk_risk = "hasys cannot reserve /dev/sdb"
    assert plan(servers, {"data": "disk", "device": "/dev/sdb"}).warnings.count(servers.disk_risk) == 1
    assert servers.history == []


def plan_oracle(servers: Servers, module: Module, *, is_upgrade: bool = False) -> modules.InstallPlan:
    values = {parameter.name: parameter.default for parameter in module.parameters if not parameter.when}
    values |= {"address": "192.0.2.9/24", "data": "disk", "device": "/dev/sdb"}
    return servers.simulation.complete(
        modules.plan_install(servers.client, module, "db", ["n1", "n2"], values, is_upgrade=is_upgrade)
    )


def test_upgrade_that_replaces_the_service_stops_the_group_and_keeps_the_users_settings(servers: Servers) -> None:
    directory = ROOT / "tests/data/modules/oracle-3"
    files = {str(path.relative_to(directory)): path.read_text() for path in directory.rglob("*.*")}
    execute(servers, plan_oracle(servers, parse_module(files, "", find_shared_part)))
    servers.simulation.apply(*load([("own", ADDITIONS)]).objects)
    with servers.simulation.editing(Ref("Database", "db", "db-server")) as database:
        database.spec.after.append("db-ip-backup")
    servers.simulation.operate("Switchover", group="db", node="n2")
    servers.history.clear()
    execute(servers, plan_oracle(servers, builtin_modules()["oracle"], is_upgrade=True))
    assert servers.history == ["Stop", "apply", "Start n2"]
    assert Ref("Database", "db", "db-server") not in servers.objects
    assert "db-ip-backup" in servers.objects[Ref("OcfResource", "db", "db-server")].ocf_resource.spec.after


def test_missing_agents_are_found_before_anything_changes(servers: Servers) -> None:
    servers.failing = ("n2", "test -x oralsnr")
    with pytest.raises(Refused, match=r"n2: .*install resource-agents"):
        plan_oracle(servers, builtin_modules()["oracle"])
