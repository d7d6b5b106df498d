"""Tests for the checks before a module is installed, for the rollback of an installation, and for upgrades."""

from __future__ import annotations

import asyncio
import shlex
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any, cast
from unittest.mock import AsyncMock, Mock

import pytest

from hasys.api.client import Client
from hasys.api.schema.kinds import Ref, ref_of
from hasys.api.schema.manifest import load
from hasys.api.schema.node_steps.base import StepCall
from hasys.features.protect.workflow.group_change.editor import GroupEditor
from hasys.features.protect.workflow.service_manifest import render_manifest
from hasys.model.cluster_level import LARGE_DATA, MIGRATION_LEVEL, STAGED_COPIES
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
from tests.support.cli import virtual_time
from tests.support.cli.fake_cluster import FakeCluster
from tests.support.messages import has_message, pattern

VALUES = {
    "address": "192.0.2.9/24", "unit": "mariadb.service", "folder": "/var/lib/mysql", "socket": "/run/m.sock",
    "port": "3306", "data": "directory", "config-folder": "/etc/mysql", "config": "replicated", "config-exclude": "",
    "cloud": "", "check-address": "yes", "write-mode": "WriteThrough",
}  # fmt: skip
GROUP, CONFIG = Ref("Group", "", "db"), Ref("ReplicatedDirectory", "db", "db-config")
SERVER, OWN_MONITOR = Ref("SystemdUnit", "db", "db-server"), Ref("Monitor", "db", "disk")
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


class Servers(FakeCluster):
    """Two servers on which MariaDB is enabled and running, with a store that prunes and deletes."""

    def __init__(self) -> None:
        super().__init__()
        self.units = {node: {"enabled", "active"} for node in ("n1", "n2")}
        self.bind_address = {"n1": "0.0.0.0", "n2": "127.0.0.1"}
        self.file_system, self.own_address_lines, self.failing = "ext2/ext3", "", ("", "")
        self.history: list[str] = []
        self.metadata_removals: list[str] = []
        self.view.nodes.add(name="n1", addresses=["192.0.2.1"], state="Ready")
        self.view.nodes.add(name="n2", state="Ready")

    @property
    def group(self) -> pb.Group:
        return self.objects[GROUP].group

    async def create_operation(self, spec: pb.OperationSpec) -> pb.Operation:
        operation = pb.Operation(spec=spec, status=pb.OperationStatus(state="Succeeded"))
        if spec.type == pb.OperationSpec.Run:
            exit_code, output = self._run(spec.node, shlex.join(spec.command))
            operation.status.run.CopyFrom(pb.RunResult(exited=True, exit_code=exit_code, output=output))
        else:
            self.history.append(f"{pb.OperationSpec.Type.Name(spec.type)} {spec.node}".strip())
        return operation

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
        }
        return 0, next((output for part, output in outputs.items() if part in command), "")

    async def apply(self, objects: Sequence[pb.Object], **options: bool) -> api.ApplyResponse:
        if not options["dry_run"]:
            self.history.append("apply")
            if options["prune"]:
                self.objects = {ref: obj for ref, obj in self.objects.items() if ref in set(map(ref_of, objects))}
        return await super().apply(objects, **options)

    async def delete(self, ref: Ref) -> api.DeleteResponse:
        self.objects = {key: obj for key, obj in self.objects.items() if ref.name not in (key.name, key.group)}
        return api.DeleteResponse()


@pytest.fixture
def servers(monkeypatch: pytest.MonkeyPatch) -> Servers:
    monkeypatch.setattr(modules, "wait_until_running", AsyncMock(return_value=[]))
    return Servers()


def plan(servers: Servers, values: Mapping[str, str] = {}, *, is_upgrade: bool = False) -> modules.InstallPlan:
    module, cluster = builtin_modules()["mariadb"], cast(Client, servers)
    return virtual_time.run(
        modules.plan_install(cluster, module, "db", ["n1", "n2"], {**VALUES, **values}, is_upgrade=is_upgrade)
    )


def install(servers: Servers, values: Mapping[str, str] = {}, *, is_upgrade: bool = False) -> None:
    planned = plan(servers, values, is_upgrade=is_upgrade)
    virtual_time.run(modules.execute_install(cast(Client, servers), planned, 60))


def install_and_run_on(servers: Servers, node: str, values: Mapping[str, str] = {}) -> None:
    servers.bind_address["n2"] = "0.0.0.0"
    install(servers, values)
    servers.group.status.phase, servers.group.status.assignment.node = "Running", node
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
    data = servers.objects[Ref("ReplicatedDirectory", "db", "db-data")]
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


def test_module_installs_without_new_features_while_a_member_is_old(servers: Servers) -> None:
    servers.objects[Ref("Cluster", "", "shop")] = pb.Object(cluster=pb.Cluster(status=pb.ClusterStatus(level=19)))
    servers.bind_address["n2"] = "0.0.0.0"
    planned = plan(servers)
    assert has_message(planned.warnings[0], "module_install.level_too_low")
    objects = load([("plan", planned.manifest)]).objects
    assert CONFIG not in map(ref_of, objects)
    assert not any(obj.monitor.spec.at_virtual_ip for obj in objects)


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

    def __init__(self, servers: Servers, monkeypatch: pytest.MonkeyPatch, directory: Path, level: int) -> None:
        self.source, self.volume, self.remedies = directory / "source", directory / "volume", list[str]()
        self.fault: Callable[[str], object] = lambda step: None
        self._servers, self._send = servers, AsyncMock()
        for path in (self.source, self.volume):
            path.mkdir()
        (self.source / "rows").write_text("first")
        monkeypatch.setattr("hasys.workflows.tracking._send", self._send)
        monkeypatch.setattr(module_volume_setup, "call_step", self._call_step)
        monkeypatch.setattr("hasys.workflows.volumes.create.provision_replicas", AsyncMock())
        servers.objects[Ref("Cluster", "", "shop")] = pb.Object(cluster={"status": {"level": level}})
        volume = module_volume_setup.PendingVolume(Mock(device="/dev/drbd0"), ["n1", "n2"], "/dev/sdb", "/srv", "")
        self._plan = replace(plan(servers), volume=volume)

    async def _call_step(self, cluster: Client, node: str, call: StepCall[Any], reason: str) -> object:
        self.remedies.append(self._send.call_args.args[1].remedy)  # A killed command would leave this one.
        self.fault(name := call.step.declaration.__name__)
        await asyncio.sleep(1)
        if name == "commit":
            data_import.commit_copy(self.volume)
            return self.fault("unmount")
        copy = {"fill": data_import.copy_if_volume_unused, "stage": data_import.stage_copy}
        return copy.get(name, data_import.stage_part)(self.volume, str(self.source))

    def run(self, *, failing: str = "", interrupted: str = "") -> None:
        async def install() -> None:
            task = asyncio.current_task()

            def fault(step: str) -> None:
                if step == failing:
                    raise Refused("the disk is full")
                if step == interrupted and task is not None:
                    task.cancel()

            self.fault = fault
            await modules.execute_install(cast(Client, self._servers), self._plan, 60)

        virtual_time.run(install())


@pytest.mark.parametrize(
    ("level", "fault"),
    [
        (STAGED_COPIES, {"failing": "stage"}),
        (STAGED_COPIES, {"interrupted": "stage"}),
        (LARGE_DATA, {"interrupted": "stage_part"}),
        (LARGE_DATA, {"failing": "commit"}),
    ],
)
def test_service_is_given_back_until_its_copy_on_a_volume_is_final(
    servers: Servers, monkeypatch: pytest.MonkeyPatch, tmp_path: Path, level: int, fault: dict[str, str]
) -> None:
    install = VolumeInstall(servers, monkeypatch, tmp_path, level)
    with pytest.raises(Refused if "failing" in fault else asyncio.CancelledError):
        install.run(**fault)
    assert servers.units["n1"] == {"enabled", "active"}
    assert install.remedies[0] == "hasys unprotect db"
    (install.source / "rows").write_text("written meanwhile")
    install.run()
    assert (install.volume / "rows").read_text() == "written meanwhile"


@pytest.mark.parametrize(("level", "step"), [(LARGE_DATA, "commit"), (STAGED_COPIES - 1, "fill")])
def test_installation_is_completed_once_its_copy_on_a_volume_may_be_final(
    servers: Servers, monkeypatch: pytest.MonkeyPatch, tmp_path: Path, level: int, step: str
) -> None:
    install = VolumeInstall(servers, monkeypatch, tmp_path, level)
    install.run(interrupted=step)
    assert (GROUP in servers.objects, (install.volume / "rows").read_text()) == (True, "first")
    assert install.remedies[-1].startswith("hasys module install")


def test_service_never_resumes_in_its_directory_beside_a_final_copy(
    servers: Servers, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    with pytest.raises(Refused, match=pattern("module_install.continue_on_volume")):
        VolumeInstall(servers, monkeypatch, tmp_path, LARGE_DATA).run(failing="unmount")
    assert not servers.units["n1"]


def test_final_copy_does_not_replace_what_a_service_that_was_started_by_hand_has_written(
    servers: Servers, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    install = VolumeInstall(servers, monkeypatch, tmp_path, LARGE_DATA)
    with pytest.raises(Refused):
        install.run(failing="unmount")
    monkeypatch.setattr(modules, "find_interrupted", AsyncMock(return_value=pb.UnfinishedCommand(interrupted=True)))
    servers.units["n1"].add("active")
    (install.source / "rows").write_text("written meanwhile")
    with pytest.raises(Refused, match=pattern("volume_workflow.copy_outdated", node="n1")):
        install.run()
    assert (servers.units["n1"], GROUP in servers.objects) == ({"active"}, False)

    (install.volume / "rows").unlink()  # The volume is erased, as the refusal advises.
    install.run()
    assert (install.volume / "rows").read_text() == "written meanwhile"


def fail_after_apply(
    monkeypatch: pytest.MonkeyPatch, servers: Servers, error: BaseException, state: str = "Failed", **in_sync: Any
) -> None:
    async def wait_until_running(*_: object) -> None:
        servers.group.status.directories.CopyFrom(pb.CopySet(**in_sync))
        for directory in (obj.replicated_directory for obj in servers.objects.values()):
            for node, life in in_sync.get("members", {}).items() if directory.spec.path else ():
                directory.status.copies[node].directory.life = life
        servers.objects[SERVER].systemd_unit.status.state = state
        raise error

    monkeypatch.setattr(modules, "wait_until_running", wait_until_running)


@pytest.mark.parametrize(
    ("error", "in_sync", "node"),
    [
        (Refused("failed"), {}, "n1"),
        (TimedOut("blocked"), {"writer": "n2", "members": {"n1": "a", "n2": "b"}}, "n1"),
        (Refused("failed"), {"writer": "n2", "members": {"n2": "b"}}, "n2"),
        (asyncio.CancelledError(), {}, "n1"),
    ],
)
def test_failed_group_is_deleted_and_the_service_runs_only_where_the_data_is_current(
    servers: Servers, monkeypatch: pytest.MonkeyPatch, error: BaseException, in_sync: dict[str, Any], node: str
) -> None:
    fail_after_apply(monkeypatch, servers, error, **in_sync)
    with pytest.raises(type(error)):
        install(servers)
    assert GROUP not in servers.objects
    assert {name: states for name, states in servers.units.items() if states} == {node: {"enabled", "active"}}
    assert servers.metadata_removals == [*({"n1", "n2"} - {node}), node]


def test_database_that_is_still_recovering_at_the_timeout_is_left_alone(
    servers: Servers, monkeypatch: pytest.MonkeyPatch
) -> None:
    fail_after_apply(monkeypatch, servers, TimedOut("starting"), "Starting")
    with pytest.raises(TimedOut):
        install(servers)
    assert (GROUP in servers.objects, any(servers.units.values()), servers.history) == (True, False, ["apply"])


def test_undo_command_that_fails_is_printed(servers: Servers, monkeypatch: pytest.MonkeyPatch) -> None:
    fail_after_apply(monkeypatch, servers, Refused("failed"))
    servers.failing = "n1", "systemctl enable"
    with pytest.raises(
        Refused, match=pattern("module_install.undo_failed", command="systemctl enable mariadb.service")
    ):
        install(servers)


@pytest.mark.parametrize("has_record", [True, False])
def test_upgrade_deletes_only_what_the_module_created(servers: Servers, has_record: bool) -> None:
    install_and_run_on(servers, "n1")
    if not has_record:
        del servers.group.spec.module.answers[OBJECTS_KEY]
    servers.objects |= {ref_of(obj): obj for obj in load([("own", ADDITIONS)]).objects}
    servers.objects[SERVER].systemd_unit.spec.after.append("db-ip-backup")
    before = set(servers.objects)
    install(servers, {"config": "local"}, is_upgrade=True)
    assert before - set(servers.objects) == {CONFIG}
    assert servers.objects[OWN_MONITOR].monitor.spec.volume.used_limit == 90
    assert servers.objects[SERVER].systemd_unit.spec.after == ["db-data", "db-ip", "db-ip-backup"]


def test_upgrade_refuses_another_storage_type_before_anything_changes(servers: Servers) -> None:
    install_and_run_on(servers, "n1")
    servers.group.spec.module.answers["data"] = "volume"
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
    changed, status = editor.finish({"mariadb.service": ["worker.service"]}), servers.group.status
    servers.objects = layout_of(changed.values())
    servers.group.status.CopyFrom(status)
    for _ in range(2):
        install(servers, is_upgrade=True)
        assert servers.objects.keys() == changed.keys()
        assert sorted(list(spec.exclude) for spec in directories(servers.objects).values()) == [[], ["tmp"]]
        assert servers.objects[SERVER].systemd_unit.spec.after == changed[SERVER].systemd_unit.spec.after
        assert servers.group.spec.failover.stop_timeout.seconds == 240


def test_upgrade_keeps_the_settings_of_the_group_and_restarts_nothing(servers: Servers) -> None:
    install_and_run_on(servers, "n2")
    spec = servers.group.spec
    spec.nodes[1].priority, spec.failover.mode = 200, spec.failover.Manual
    spec.failover.stop_timeout.FromSeconds(5)
    servers.group.metadata.labels["team"] = "shop"
    servers.objects[CONFIG].replicated_directory.spec.first_copy = ""
    servers.objects[CONFIG].replicated_directory.spec.write_mode = pb.ReplicatedDirectorySpec.WriteBack
    install(servers, is_upgrade=True)
    assert servers.objects[CONFIG].replicated_directory.spec.write_mode == pb.ReplicatedDirectorySpec.WriteBack
    spec = servers.group.spec
    assert ([node.priority for node in spec.nodes], spec.failover.mode) == ([100, 200], spec.failover.Manual)
    assert (spec.failover.stop_timeout.seconds, dict(servers.group.metadata.labels)) == (120, {"team": "shop"})
    assert (servers.objects[CONFIG].replicated_directory.spec.first_copy, servers.history) == ("", ["apply"])


def test_upgrade_starts_from_the_current_write_mode_and_can_change_it(servers: Servers) -> None:
    install_and_run_on(servers, "n2")
    data = Ref("ReplicatedDirectory", "db", "db-data")
    servers.objects[data].replicated_directory.spec.write_mode = pb.ReplicatedDirectorySpec.WriteBack
    _, saved = virtual_time.run(
        modules.select_nodes_and_saved_values(cast(Client, servers), "db", (), "", is_upgrade=True)
    )
    assert saved["write-mode"] == "WriteBack"
    install(servers, {"write-mode": "WriteThrough"}, is_upgrade=True)
    assert servers.objects[data].replicated_directory.spec.write_mode == pb.ReplicatedDirectorySpec.WriteThrough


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
        servers.put(pb.ConfigFile(metadata=pb.Metadata(name=name, group="db"), spec=pb.ConfigFileSpec(path=path)))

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
    cluster, module = cast(Client, servers), builtin_modules()["mariadb"]
    with pytest.raises(Refused, match=pattern(code)):
        virtual_time.run(modules.plan_install(cluster, module, "db", ["n1", "n2"], values, is_provisional=True))


def plan_oracle(servers: Servers, module: Module, *, is_upgrade: bool = False) -> modules.InstallPlan:
    values = {parameter.name: parameter.default for parameter in module.parameters if not parameter.when}
    values |= {"address": "192.0.2.9/24", "data": "disk", "device": "/dev/sdb"}
    cluster = cast(Client, servers)
    return virtual_time.run(modules.plan_install(cluster, module, "db", ["n1", "n2"], values, is_upgrade=is_upgrade))


def test_upgrade_that_replaces_the_service_stops_the_group_and_keeps_the_users_settings(servers: Servers) -> None:
    directory = ROOT / "tests/data/modules/oracle-3"
    files = {str(path.relative_to(directory)): path.read_text() for path in directory.rglob("*.*")}
    cluster = cast(Client, servers)
    virtual_time.run(
        modules.execute_install(cluster, plan_oracle(servers, parse_module(files, "", find_shared_part)), 60)
    )
    servers.objects |= {ref_of(obj): obj for obj in load([("own", ADDITIONS)]).objects}
    servers.objects[Ref("Database", "db", "db-server")].database.spec.after.append("db-ip-backup")
    servers.group.status.assignment.node = "n2"
    servers.history.clear()
    upgrade = plan_oracle(servers, builtin_modules()["oracle"], is_upgrade=True)
    virtual_time.run(modules.execute_install(cluster, upgrade, 60))
    assert servers.history == ["Stop", "apply", "Start n2"]
    assert Ref("Database", "db", "db-server") not in servers.objects
    assert "db-ip-backup" in servers.objects[Ref("OcfResource", "db", "db-server")].ocf_resource.spec.after


def test_module_with_a_kind_that_some_member_lacks_is_refused(servers: Servers) -> None:
    cluster = pb.Cluster(status=pb.ClusterStatus(level=MIGRATION_LEVEL - 1))
    servers.objects[Ref("Cluster", "", "demo")] = pb.Object(cluster=cluster)
    with pytest.raises(Refused, match=pattern("cluster_level.unsupported", level=MIGRATION_LEVEL)):
        plan_oracle(servers, builtin_modules()["oracle"])


def test_missing_agents_are_found_before_anything_changes(servers: Servers) -> None:
    servers.failing = ("n2", "test -x oralsnr")
    with pytest.raises(Refused, match=r"n2: .*install resource-agents"):
        plan_oracle(servers, builtin_modules()["oracle"])
