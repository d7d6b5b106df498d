"""``hasys install``: one unit per process of a member, and one that hands over when it stops."""

from __future__ import annotations

import os
import shlex
import subprocess
from dataclasses import replace
from pathlib import Path

import pytest

from hasys.cli.install import units
from hasys.config import Health, OwnCommand
from hasys.config.reading import load
from hasys.model.errors import ConfigRefused
from tests.unit.cli.conftest import Run
from tests.unit.cli.systemctl import FakeSystemctl


def test_the_dry_run_prints_every_unit_and_writes_nothing(hasys: Run, folders: Path, tmp_path: Path) -> None:
    unit_dir = tmp_path / "systemd"
    unit_dir.mkdir()
    result = hasys("install", "--config", folders / "n1", "--unit-dir", unit_dir)
    assert result.exit_code == 0
    for role in ("store", "guard", "agent"):
        assert f"{unit_dir}/hasys-demo-n1-{role}.service" in result.stdout
    assert list(unit_dir.iterdir()) == []


def test_apply_writes_what_the_dry_run_printed(hasys: Run, folders: Path, tmp_path: Path) -> None:
    unit_dir = tmp_path / "systemd"
    unit_dir.mkdir()
    assert hasys("install", "--config", folders / "n1", "--unit-dir", unit_dir, "--apply").exit_code == 0
    written = {path.name: path.read_text() for path in unit_dir.iterdir()}
    assert written == units(load(folders / "n1"))


@pytest.mark.slow
@pytest.mark.parametrize("name", ["n1", "w"])
def test_systemd_finds_nothing_wrong_with_the_units(hasys: Run, folders: Path, tmp_path: Path, name: str) -> None:
    words = ["--command-files", tmp_path / "in"] if name == "n1" else []
    context = ["--context", folders / "client" / "client.yaml"]
    unit_dir = tmp_path / "systemd"
    unit_dir.mkdir()
    made = hasys(*context, "install", "--config", folders / name, "--unit-dir", unit_dir, "--apply", *words)
    assert made.exit_code == 0, made.output
    paths = sorted(str(path) for path in unit_dir.iterdir())
    assert len(paths) == (5 if name == "n1" else 2)
    command = ["systemd-analyze", "verify", "--man=no", "--generators=no", "--recursive-errors=no", *paths]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert (done.returncode, [line for line in done.stderr.splitlines() if "hasys-demo" in line]) == (0, [])


CLOUD = {
    "networking.service": "After=network-pre.target\nBefore=network.target",
    "cloud-init-network.service": "After=networking.service\nBefore=sysinit.target network-online.target",
    "cloud-init-local.service": "After=systemd-remount-fs.service\nBefore=network-pre.target sysinit.target",
}
"""The network of a cloud image, cut down to its order."""


@pytest.mark.slow
def test_a_boot_of_a_cloud_image_leaves_nothing_out(hasys: Run, folders: Path, tmp_path: Path) -> None:
    unit_dir = tmp_path / "systemd"
    wants = unit_dir / "multi-user.target.wants"
    wants.mkdir(parents=True)
    assert hasys("install", "--config", folders / "n1", "--unit-dir", unit_dir, "--apply").exit_code == 0
    for name, order in CLOUD.items():
        service = "[Service]\nType=oneshot\nExecStart=/bin/true\n"
        (unit_dir / name).write_text(f"[Unit]\nDefaultDependencies=no\n{order}\n{service}")
    for name in (*CLOUD, "hasys-demo-n1.service"):
        (wants / name).symlink_to(f"../{name}")
    command = ["systemd-analyze", "verify", "--man=no", "--generators=no", "multi-user.target"]
    env = {**os.environ, "SYSTEMD_UNIT_PATH": f"{unit_dir}:/lib/systemd/system"}
    done = subprocess.run(command, capture_output=True, text=True, check=False, env=env)
    assert [line for line in done.stderr.splitlines() if "cycle" in line or "deleted" in line] == []


def test_each_process_tells_systemd_when_it_is_ready_and_that_it_lives(folders: Path) -> None:
    made = units(load(folders / "n1"))
    silences = {}
    for role in ("store", "guard", "agent"):
        unit = made[f"hasys-demo-n1-{role}.service"].splitlines()
        assert {"Type=notify", "Restart=always", "WatchdogSignal=SIGKILL"} <= set(unit)
        silences[role] = next(line for line in unit if line.startswith("WatchdogSec="))
    assert silences == {"store": "WatchdogSec=30s", "guard": "WatchdogSec=10s", "agent": "WatchdogSec=5s"}


def test_a_guard_that_was_killed_is_started_without_a_pause_and_one_that_failed_is_not(folders: Path) -> None:
    guard = units(load(folders / "n1"))["hasys-demo-n1-guard.service"].splitlines()
    assert "RestartSec=0" in guard
    [post] = [shlex.split(line.partition("=")[2]) for line in guard if line.startswith("ExecStopPost=")]
    command = [word.replace("$$", "$") for word in post]

    def pauses(status: str) -> bool:
        """With a ``sleep`` that only tells that it was called, as systemd.exec(5) gives the end of the process."""
        script, env = f"sleep() {{ echo slept; }}; {command[2]}", {"EXIT_STATUS": status, "PATH": "/nowhere"}
        done = subprocess.run([*command[:2], script], env=env, capture_output=True, check=True)
        return done.stdout == b"slept\n"

    assert {status: pauses(status) for status in ("0", "KILL", "1", "2", "3", "SEGV", "ABRT")} == {
        "0": False, "KILL": False, "1": True, "2": True, "3": True, "SEGV": True, "ABRT": True,
    }  # fmt: skip


def test_a_stop_waits_for_the_longest_hand_over_and_the_common_stop(folders: Path) -> None:
    config = load(folders / "n1")
    assert "TimeoutStopSec=3700s" in units(config)["hasys-demo-n1.service"]
    longer = replace(config, common_stop=OwnCommand(("/bin/true",), 120.0))
    assert "TimeoutStopSec=3820s" in units(longer)["hasys-demo-n1.service"]


def test_command_files_get_a_unit_of_their_own_and_a_directory_for_few(
    hasys: Run, folders: Path, tmp_path: Path
) -> None:
    unit_dir, inbox = tmp_path / "systemd", tmp_path / "in"
    unit_dir.mkdir()
    words = ["install", "--config", folders / "n1", "--unit-dir", unit_dir, "--apply", "--command-files", inbox]
    assert hasys("--context", folders / "client" / "client.yaml", *words).exit_code == 0
    unit = (unit_dir / "hasys-demo-n1-command-files.service").read_text()
    assert f"command-files --directory {inbox} --node n1" in unit
    assert f"--context {folders}/client/client.yaml" in unit
    assert "hasys-demo-n1-command-files.service" in (unit_dir / "hasys-demo-n1.service").read_text()
    assert inbox.stat().st_mode & 0o777 == 0o750


@pytest.mark.parametrize(
    ("name", "context", "why"),
    [("n1", "none.yaml", "no client settings there: name them with --context FILE"), ("w", "x", "w is a witness")],
)
def test_command_files_that_could_not_work_are_refused(
    hasys: Run, folders: Path, tmp_path: Path, name: str, context: str, why: str
) -> None:
    words = ["install", "--config", folders / name, "--command-files", tmp_path / "in"]
    result = hasys("--context", tmp_path / context, *words)
    assert (result.exit_code, why in result.stderr) == (1, True), result.output


def test_start_ends_in_a_service_that_runs_now_and_at_each_boot(
    hasys: Run, folders: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    systemctl = FakeSystemctl(tmp_path, monkeypatch)
    result = hasys("install", "--config", folders / "n1", "--unit-dir", tmp_path, "--start")
    assert result.exit_code == 0, result.output
    assert "hasys-demo-n1.service runs" in result.stdout
    assert systemctl.asked == [
        "daemon-reload", "enable --now hasys-demo-n1.service", "is-active --quiet hasys-demo-n1.service",
    ]  # fmt: skip
    assert (tmp_path / "hasys-demo-n1-guard.service").exists()


def test_a_service_that_does_not_start_is_told_in_systemd_s_words(
    hasys: Run, folders: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    FakeSystemctl(tmp_path, monkeypatch).fails_at("enable")
    result = hasys("install", "--config", folders / "n1", "--unit-dir", tmp_path, "--start")
    assert result.exit_code == 1
    assert "systemctl enable --now hasys-demo-n1.service failed: no way; look at: " in result.stderr


def test_without_systemd_start_says_what_else_to_do(
    hasys: Run, folders: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("hasys.cli.systemd.BOOTED", tmp_path / "none")
    result = hasys("install", "--config", folders / "n1", "--unit-dir", tmp_path / "x", "--start")
    assert (result.exit_code, "hasys node run" in result.stderr) == (1, True)


def test_a_witness_has_only_a_store_and_hands_nothing_over(folders: Path) -> None:
    made = units(load(folders / "w"))
    assert set(made) == {"hasys-demo-w-store.service", "hasys-demo-w.service"}
    assert "hand-over" not in made["hasys-demo-w.service"]


def test_stopping_the_node_unit_hands_over_before_any_process_stops(folders: Path) -> None:
    whole = units(load(folders / "n1"))["hasys-demo-n1.service"]
    assert "ExecStop=" in whole
    assert "node hand-over" in whole
    after = next(line for line in whole.splitlines() if line.startswith("After="))
    for role in ("store", "guard", "agent"):  # systemd stops in the reverse of After
        assert f"hasys-demo-n1-{role}.service" in after


def test_the_guard_is_there_before_the_network(folders: Path) -> None:
    assert "Before=network-pre.target" in units(load(folders / "n1"))["hasys-demo-n1-guard.service"]


def test_what_groups_need_stays_until_the_node_has_handed_them_over(folders: Path) -> None:
    whole = units(load(folders / "n1"))["hasys-demo-n1.service"]
    after = next(line for line in whole.splitlines() if line.startswith("After=")).split()
    needed = ["network-online.target", "networking.service", "remote-fs.target", "dbus.service", "drbd.service"]
    needed += ["drbd-graceful-shutdown.service", "drbd-graceful-disconnect.service", "drbd-graceful-down.service"]
    assert {*needed, "libvirt-guests.service"} <= set(after), "it would save virtual machines that are to move"


def test_stopping_the_agent_leaves_what_it_runs(folders: Path) -> None:
    assert "KillMode=process" in units(load(folders / "n1"))["hasys-demo-n1-agent.service"]


def test_remove_stops_the_node_in_order_and_takes_its_units_alone(
    hasys: Run, folders: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    systemctl, unit_dir = FakeSystemctl(tmp_path, monkeypatch), tmp_path / "units"
    unit_dir.mkdir()
    for name in ("n1", "n2"):
        assert hasys("install", "--config", folders / name, "--unit-dir", unit_dir, "--apply").exit_code == 0
    result = hasys("install", "--config", folders / "n1", "--unit-dir", unit_dir, "--remove")
    assert result.exit_code == 0, result.output
    assert "hasys-demo-n1.service is stopped and removed" in result.stdout
    assert f"left as it is: {folders / 'n1'} (keys and data)" in result.stdout
    parts = " ".join(f"hasys-demo-n1-{role}.service" for role in ("store", "guard", "agent"))
    assert systemctl.asked == ["disable --now hasys-demo-n1.service", f"stop {parts}", "daemon-reload"]
    assert {path.name for path in unit_dir.iterdir()} == set(units(load(folders / "n2")))
    assert (folders / "n1" / "node.key").exists()
    again = hasys("install", "--config", folders / "n1", "--unit-dir", unit_dir, "--remove")
    assert (again.exit_code, "no units of n1" in again.stdout) == (0, True)


def test_units_stay_while_their_node_cannot_be_stopped(
    hasys: Run, folders: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    FakeSystemctl(tmp_path, monkeypatch).fails_at("disable")
    unit_dir = tmp_path / "units"
    unit_dir.mkdir()
    words = ("install", "--config", folders / "n1", "--unit-dir", unit_dir)
    assert hasys(*words, "--apply").exit_code == 0
    assert hasys(*words, "--remove").exit_code == 1
    assert len(list(unit_dir.iterdir())) == 4
    assert hasys(*words, "--remove", "--start").exit_code == 2


def test_a_node_that_answers_load_balancers_has_a_unit_for_that(folders: Path) -> None:
    path = folders / "n1" / "node.yaml"
    text = path.read_text()
    assert load(path).health is None
    path.write_text(f"{text}health:\n")
    assert load(path).health == Health("", 7415)
    path.write_text(f"{text}health: {{address: 10.0.0.1, port: 8015}}\n")
    assert load(path).health == Health("10.0.0.1", 8015)
    assert "health run" in units(load(path))["hasys-demo-n1-health.service"]
    for wrong, field in (
        ("{port: 0}", "health.port"),
        ("{address: web}", "health.address"),
        ("{host: x}", "health.host"),
    ):
        path.write_text(f"{text}health: {wrong}\n")
        with pytest.raises(ConfigRefused, match=field):
            load(path)
