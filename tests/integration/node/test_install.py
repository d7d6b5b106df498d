"""Tests for ``hasys install``, which writes one unit per process and a node unit that hands over on stop."""

import os
import shlex
import subprocess
from dataclasses import replace
from pathlib import Path

import pytest

from hasys.config import HealthEndpointConfig, NodeCommand
from hasys.config.node_yaml_parser import load
from hasys.model.errors import ConfigRefused
from hasys.node.installation.systemd_unit_installer import render_units
from tests.support.cli.fake_systemctl import FakeSystemctl
from tests.support.cli.fixtures import Run
from tests.support.messages import english, has_message


def test_dry_run_prints_every_unit_and_writes_nothing(hasys: Run, cluster_dir: Path, tmp_path: Path) -> None:
    unit_dir = tmp_path / "systemd"
    unit_dir.mkdir()
    result = hasys("install", "--config", cluster_dir / "n1", "--unit-dir", unit_dir)
    assert result.exit_code == 0
    for role in ("store", "guard", "agent"):
        assert f"{unit_dir}/hasys-demo-n1-{role}.service" in result.stdout
    assert list(unit_dir.iterdir()) == []


def test_apply_writes_what_the_dry_run_printed(hasys: Run, cluster_dir: Path, tmp_path: Path) -> None:
    unit_dir = tmp_path / "systemd"
    unit_dir.mkdir()
    assert hasys("install", "--config", cluster_dir / "n1", "--unit-dir", unit_dir, "--apply").exit_code == 0
    written = {path.name: path.read_text() for path in unit_dir.iterdir()}
    assert written == render_units(load(cluster_dir / "n1"))


@pytest.mark.slow
@pytest.mark.parametrize("name", ["n1", "w"])
def test_units_pass_systemd_analyze_verify(hasys: Run, cluster_dir: Path, tmp_path: Path, name: str) -> None:
    args = ["--command-files", tmp_path / "in"] if name == "n1" else []
    context = ["--context", cluster_dir / "client" / "client.yaml"]
    unit_dir = tmp_path / "systemd"
    unit_dir.mkdir()
    result = hasys(*context, "install", "--config", cluster_dir / name, "--unit-dir", unit_dir, "--apply", *args)
    assert result.exit_code == 0, result.output
    paths = sorted(str(path) for path in unit_dir.iterdir())
    assert len(paths) == (6 if name == "n1" else 2)
    command = ["systemd-analyze", "verify", "--man=no", "--generators=no", "--recursive-errors=no", *paths]
    process = subprocess.run(command, capture_output=True, text=True, check=False)
    assert (process.returncode, [line for line in process.stderr.splitlines() if "hasys-demo" in line]) == (0, [])


CLOUD_NETWORK_UNITS = {
    "networking.service": "After=network-pre.target\nBefore=network.target",
    "cloud-init-network.service": "After=networking.service\nBefore=sysinit.target network-online.target",
    "cloud-init-local.service": "After=systemd-remount-fs.service\nBefore=network-pre.target sysinit.target",
}
"""The network units of a cloud image, reduced to their ordering dependencies."""


@pytest.mark.slow
def test_units_cause_no_ordering_cycle_on_cloud_image(hasys: Run, cluster_dir: Path, tmp_path: Path) -> None:
    unit_dir = tmp_path / "systemd"
    wants = unit_dir / "multi-user.target.wants"
    wants.mkdir(parents=True)
    assert hasys("install", "--config", cluster_dir / "n1", "--unit-dir", unit_dir, "--apply").exit_code == 0
    for name, order in CLOUD_NETWORK_UNITS.items():
        service = "[Service]\nType=oneshot\nExecStart=/bin/true\n"
        (unit_dir / name).write_text(f"[Unit]\nDefaultDependencies=no\n{order}\n{service}")
    for name in (*CLOUD_NETWORK_UNITS, "hasys-demo-n1.service"):
        (wants / name).symlink_to(f"../{name}")
    command = ["systemd-analyze", "verify", "--man=no", "--generators=no", "multi-user.target"]
    env = {**os.environ, "SYSTEMD_UNIT_PATH": f"{unit_dir}:/lib/systemd/system"}
    process = subprocess.run(command, capture_output=True, text=True, check=False, env=env)
    assert [line for line in process.stderr.splitlines() if "cycle" in line or "deleted" in line] == []


def test_boot_unit_precedes_ordinary_services_and_cannot_block_them(cluster_dir: Path) -> None:
    units, name = render_units(load(cluster_dir / "n1")), "hasys-demo-n1-boot.service"
    settings = dict(line.split("=", 1) for line in units[name].splitlines() if "=" in line)
    assert {"sysinit.target", "hasys-demo-n1-agent.service"} <= set(settings["Before"].split())
    assert settings["TimeoutStartSec"] == "30s"
    references = {line.partition("=")[0] for text in units.values() for line in text.splitlines()[1:] if name in line}
    assert references == {"Wants", "After"}


def test_each_process_uses_readiness_notification_and_watchdog(cluster_dir: Path) -> None:
    units = render_units(load(cluster_dir / "n1"))
    watchdog_timeouts = {}
    for role in ("store", "guard", "agent"):
        unit = units[f"hasys-demo-n1-{role}.service"].splitlines()
        assert {"Type=notify", "Restart=always", "WatchdogSignal=SIGKILL"} <= set(unit)
        watchdog_timeouts[role] = next(line for line in unit if line.startswith("WatchdogSec="))
    assert watchdog_timeouts == {"store": "WatchdogSec=30s", "guard": "WatchdogSec=60s", "agent": "WatchdogSec=5s"}


def test_guard_restarts_immediately_after_kill_and_with_delay_after_failure(cluster_dir: Path) -> None:
    guard = render_units(load(cluster_dir / "n1"))["hasys-demo-n1-guard.service"].splitlines()
    assert "RestartSec=0" in guard
    [post] = [shlex.split(line.partition("=")[2]) for line in guard if line.startswith("ExecStopPost=")]
    command = [arg.replace("$$", "$") for arg in post]

    def is_delayed(status: str) -> bool:
        """Run ``ExecStopPost`` with a stub ``sleep``, passing the exit status as systemd.exec(5) specifies."""
        script, env = f"sleep() {{ echo slept; }}; {command[2]}", {"EXIT_STATUS": status, "PATH": "/nowhere"}
        process = subprocess.run([*command[:2], script], env=env, capture_output=True, check=True)
        return process.stdout == b"slept\n"

    assert {status: is_delayed(status) for status in ("0", "KILL", "1", "2", "3", "SEGV", "ABRT")} == {
        "0": False, "KILL": False, "1": True, "2": True, "3": True, "SEGV": True, "ABRT": True,
    }  # fmt: skip


def test_stop_timeout_covers_longest_handover_and_common_stop(cluster_dir: Path) -> None:
    config = load(cluster_dir / "n1")
    assert "TimeoutStopSec=3700s" in render_units(config)["hasys-demo-n1.service"]
    longer = replace(config, common_stop=NodeCommand(("/bin/true",), 120.0))
    assert "TimeoutStopSec=3820s" in render_units(longer)["hasys-demo-n1.service"]


def test_command_files_get_own_unit_and_restricted_directory(hasys: Run, cluster_dir: Path, tmp_path: Path) -> None:
    unit_dir, inbox = tmp_path / "systemd", tmp_path / "in"
    unit_dir.mkdir()
    args = ["install", "--config", cluster_dir / "n1", "--unit-dir", unit_dir, "--apply", "--command-files", inbox]
    assert hasys("--context", cluster_dir / "client" / "client.yaml", *args).exit_code == 0
    unit = (unit_dir / "hasys-demo-n1-command-files.service").read_text()
    assert f"command-files --directory {inbox} --node n1" in unit
    assert f"--context {cluster_dir}/client/client.yaml" in unit
    assert "hasys-demo-n1-command-files.service" in (unit_dir / "hasys-demo-n1.service").read_text()
    assert inbox.stat().st_mode & 0o777 == 0o750


@pytest.mark.parametrize(
    ("name", "context", "code", "arguments"),
    [
        ("n1", "none.yaml", "install.command_files_no_settings", {}),
        ("w", "x", "install.command_files_on_witness", {"node": "w"}),
    ],
)
def test_unusable_command_files_setup_is_refused(
    hasys: Run, cluster_dir: Path, tmp_path: Path, name: str, context: str, code: str, arguments: dict[str, object]
) -> None:
    args = ["install", "--config", cluster_dir / name, "--command-files", tmp_path / "in"]
    result = hasys("--context", tmp_path / context, *args)
    assert (result.exit_code, has_message(result.stderr, code, **arguments)) == (1, True), result.output


def test_start_enables_and_starts_service(
    hasys: Run, cluster_dir: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    systemctl = FakeSystemctl(tmp_path, monkeypatch)
    result = hasys("install", "--config", cluster_dir / "n1", "--unit-dir", tmp_path, "--start")
    assert result.exit_code == 0, result.output
    assert has_message(result.stdout, "install.node_started", unit="hasys-demo-n1.service")
    assert systemctl.calls == [
        "daemon-reload", "enable --now hasys-demo-n1.service", "is-active --quiet hasys-demo-n1.service",
    ]  # fmt: skip
    assert (tmp_path / "hasys-demo-n1-guard.service").exists()


def test_start_failure_reports_systemd_error(
    hasys: Run, cluster_dir: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    FakeSystemctl(tmp_path, monkeypatch).fail_on("enable")
    result = hasys("install", "--config", cluster_dir / "n1", "--unit-dir", tmp_path, "--start")
    assert result.exit_code == 1
    assert has_message(
        result.stderr,
        "install.systemctl_failed",
        command="enable --now hasys-demo-n1.service",
        output="no way",
        advice=english("install.inspect_unit", unit="hasys-demo-n1.service"),
    )


def test_start_without_systemd_suggests_node_run(
    hasys: Run, cluster_dir: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("hasys.util.systemd.RUNTIME_DIR", tmp_path / "none")
    result = hasys("install", "--config", cluster_dir / "n1", "--unit-dir", tmp_path / "x", "--start")
    assert (result.exit_code, has_message(result.stderr, "install.no_systemd")) == (1, True)


def test_witness_has_only_store_unit_and_no_handover(cluster_dir: Path) -> None:
    units = render_units(load(cluster_dir / "w"))
    assert set(units) == {"hasys-demo-w-store.service", "hasys-demo-w.service"}
    assert "hand-over" not in units["hasys-demo-w.service"]


def test_node_unit_hands_over_before_any_process_stops(cluster_dir: Path) -> None:
    node_unit = render_units(load(cluster_dir / "n1"))["hasys-demo-n1.service"]
    assert "ExecStop=" in node_unit
    assert "node hand-over" in node_unit
    after = next(line for line in node_unit.splitlines() if line.startswith("After="))
    for role in ("store", "guard", "agent"):  # systemd stops units in reverse ``After`` order.
        assert f"hasys-demo-n1-{role}.service" in after


def test_guard_starts_before_network(cluster_dir: Path) -> None:
    assert "Before=network-pre.target" in render_units(load(cluster_dir / "n1"))["hasys-demo-n1-guard.service"]


def test_dependencies_of_groups_stop_only_after_handover(cluster_dir: Path) -> None:
    node_unit = render_units(load(cluster_dir / "n1"))["hasys-demo-n1.service"]
    after = next(line for line in node_unit.splitlines() if line.startswith("After=")).split()
    needed = ["network-online.target", "networking.service", "remote-fs.target", "dbus.service", "drbd.service"]
    needed += ["drbd-graceful-shutdown.service", "drbd-graceful-disconnect.service", "drbd-graceful-down.service"]
    assert {*needed, "libvirt-guests.service"} <= set(after), "it would save virtual machines that are to move"


def test_stopping_agent_leaves_its_children_running(cluster_dir: Path) -> None:
    assert "KillMode=process" in render_units(load(cluster_dir / "n1"))["hasys-demo-n1-agent.service"]


def test_remove_stops_node_gracefully_and_deletes_only_its_units(
    hasys: Run, cluster_dir: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    systemctl, unit_dir = FakeSystemctl(tmp_path, monkeypatch), tmp_path / "units"
    unit_dir.mkdir()
    for name in ("n1", "n2"):
        assert hasys("install", "--config", cluster_dir / name, "--unit-dir", unit_dir, "--apply").exit_code == 0
    result = hasys("install", "--config", cluster_dir / "n1", "--unit-dir", unit_dir, "--remove")
    assert result.exit_code == 0, result.output
    assert has_message(result.stdout, "install.node_removed", unit="hasys-demo-n1.service")
    assert has_message(result.stdout, "cli_install.removed_data_kept", path=cluster_dir / "n1")
    role_units = " ".join(f"hasys-demo-n1-{role}.service" for role in ("store", "guard", "agent", "boot"))
    assert systemctl.calls == ["disable --now hasys-demo-n1.service", f"stop {role_units}", "daemon-reload"]
    assert {path.name for path in unit_dir.iterdir()} == set(render_units(load(cluster_dir / "n2")))
    assert (cluster_dir / "n1" / "node.key").exists()
    again = hasys("install", "--config", cluster_dir / "n1", "--unit-dir", unit_dir, "--remove")
    assert (again.exit_code, has_message(again.stdout, "install.no_node_units", node="n1")) == (0, True)


def test_remove_keeps_units_when_node_cannot_be_stopped(
    hasys: Run, cluster_dir: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    FakeSystemctl(tmp_path, monkeypatch).fail_on("disable")
    unit_dir = tmp_path / "units"
    unit_dir.mkdir()
    args = ("install", "--config", cluster_dir / "n1", "--unit-dir", unit_dir)
    assert hasys(*args, "--apply").exit_code == 0
    assert hasys(*args, "--remove").exit_code == 1
    assert len(list(unit_dir.iterdir())) == 5
    assert hasys(*args, "--remove", "--start").exit_code == 2


def test_health_endpoint_is_validated_and_gets_own_unit(cluster_dir: Path) -> None:
    path = cluster_dir / "n1" / "node.yaml"
    text = path.read_text()
    assert load(path).health is None
    path.write_text(f"{text}health:\n")
    assert load(path).health == HealthEndpointConfig("", 7415)
    path.write_text(f"{text}health: {{address: 10.0.0.1, port: 8015}}\n")
    assert load(path).health == HealthEndpointConfig("10.0.0.1", 8015)
    assert "health run" in render_units(load(path))["hasys-demo-n1-health.service"]
    for wrong, field in (
        ("{port: 0}", "health.port"),
        ("{address: web}", "health.address"),
        ("{host: x}", "health.host"),
    ):
        path.write_text(f"{text}health: {wrong}\n")
        with pytest.raises(ConfigRefused, match=field):
            load(path)
