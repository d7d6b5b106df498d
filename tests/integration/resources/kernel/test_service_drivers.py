"""Test the Database, Command and SystemdUnit resources on a real kernel (B10).

SystemdUnit is tested against both a fake ``systemctl`` and a real systemd.
"""

import os
import shlex
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import anyio
import pytest

from hasys.resources.application import driver as application
from hasys.resources.application.cgroup import Cgroup
from hasys.resources.application.service_restart_supervisor import SupervisedDriver
from hasys.resources.command import CommandDriver
from hasys.resources.driver import CgroupTarget, State, TemporaryError
from hasys.resources.systemd_unit.driver import create_systemd_unit_driver
from hasys.resources.systemd_unit.drop_in_removal import START_LINK, clean_up_after_fence
from hasys.resources.systemd_unit.systemctl import Systemctl
from hasys.v1 import objects_pb2 as pb
from tests.proofs import proves
from tests.support.lab import fake_systemctl
from tests.support.lab.booted import boot, wait_booted
from tests.support.lab.environment import lab_or_skip
from tests.support.messages import ends_with_message, english, has_message, pattern, starts_with_message
from tests.support.resources.driver_harness import DriverHarness, running, until

pytestmark = [
    pytest.mark.lab,
    pytest.mark.anyio,
    pytest.mark.skipif(os.geteuid() != 0, reason="needs root"),
]

FAST_RESTART = pb.Restart(retries=1)
FAST_RESTART.start_time.FromMilliseconds(20)
FAST_RESTART.backoff.FromMilliseconds(10)


@pytest.fixture
def harness(tmp_path: Path) -> Iterator[DriverHarness]:
    driver_harness = DriverHarness(tmp_path)
    yield driver_harness
    driver_harness.close()


# ---------------------------------------------------------------- Command


def command_driver(
    harness: DriverHarness, run: str, undo: str = "", epoch: int = 1, *, tolerant: bool = False
) -> CommandDriver:
    spec = pb.CommandSpec(run=pb.Script(command=["sh", "-c", run], working_directory=str(harness.directory)))
    if undo:
        spec.undo.CopyFrom(pb.Script(command=["sh", "-c", undo], working_directory=str(harness.directory)))
    spec.on_start_failure = pb.Continue if tolerant else pb.Stop
    context, paths = harness.driver_context(epoch)
    return CommandDriver(context, spec, paths)


@pytest.mark.parametrize(("undo", "is_escaped"), [("true", True), ("", False)])
async def test_command_that_leaves_a_guest_to_its_undo_has_escaped(
    harness: DriverHarness, undo: str, is_escaped: bool
) -> None:
    driver = command_driver(harness, "virsh() { :; }; virsh start guest", undo)
    async with running(driver):
        assert (driver.condition.state, driver.condition.escaped) == (State.RUNNING, is_escaped)


async def test_command_runs_once_per_epoch_despite_agent_restart(harness: DriverHarness) -> None:
    for _ in range(2):
        driver = command_driver(harness, "echo ran >>said; echo done")
        async with running(driver):
            assert driver.condition.state is State.RUNNING
    assert harness.read_log() == "ran\n"
    async with running(command_driver(harness, "echo ran >>said", epoch=2)):
        assert harness.read_log() == "ran\nran\n"


@proves("B10")
async def test_command_exit_code_and_output_are_kept_on_success_and_failure(harness: DriverHarness) -> None:
    driver = command_driver(harness, "echo healthy")
    async with running(driver):
        assert (driver.condition.exit_code, driver.condition.output) == (0, "healthy\n")
    await driver.stop(force=False)
    driver = command_driver(harness, "echo no such volume; exit 7")
    async with running(driver):
        assert driver.condition.state is State.FAILED
        assert (
            driver.condition.message == "command: " + english("application.exit_status", status=7) + ": no such volume"
        )
        assert (driver.condition.exit_code, driver.condition.output.splitlines()[-1]) == (7, "no such volume")


async def test_command_and_its_children_are_killed_on_timeout(harness: DriverHarness) -> None:
    driver = command_driver(harness, "sleep 600 & sleep 600")
    driver._spec.run.timeout.FromMilliseconds(200)
    async with running(driver):
        assert driver.condition.message == "command: " + english("application.script_timeout", seconds="0.2")
        assert not driver._paths.cgroup.is_populated()


async def test_undo_runs_once_on_stop_even_after_failed_command(harness: DriverHarness) -> None:
    driver = command_driver(harness, "false", undo="echo undone >>said")
    async with running(driver):
        pass
    await driver.stop(force=False)
    assert harness.read_log() == "undone\n"
    await driver.stop(force=False)
    assert harness.read_log() == "undone\n"


async def test_undo_runs_before_remaining_processes_are_stopped_gracefully(harness: DriverHarness) -> None:
    program = "trap 'sleep 0.1; echo saved >>said; exit 0' TERM; echo >>begun; while :; do sleep 0.01; done"
    start = f'for n in 1 2; do setsid sh -c "{program}" & echo $! >pid; done'
    driver = command_driver(harness, start, undo="kill $(cat pid) && echo undone >>said")
    driver._spec.run.working_directory = str(harness.directory)
    async with running(driver):
        assert driver.condition.state is State.RUNNING, driver.condition
        started_file = harness.directory / "begun"
        await until(lambda: started_file.exists() and started_file.read_text() == "\n\n")
    await driver.stop(force=False)
    assert sorted(harness.read_log().split()) == ["saved", "saved", "undone"]


async def test_failed_undo_blocks_stop_unless_failures_are_tolerated(harness: DriverHarness) -> None:
    driver = command_driver(harness, "true", undo="echo busy; exit 1")
    async with running(driver):
        pass
    with pytest.raises(TemporaryError, match="undo: " + pattern("application.exit_status", status=1) + ": busy"):
        await driver.stop(force=False)
    assert harness.events == ["UndoFailed: undo: " + english("application.exit_status", status=1) + ": busy"]
    await command_driver(harness, "true", undo="echo busy; exit 1", tolerant=True).stop(force=False)
    assert not await driver.adopt()


async def test_command_that_never_succeeded_does_not_block_stop(harness: DriverHarness) -> None:
    driver = command_driver(harness, "false", undo="echo nothing to undo; exit 1")
    async with running(driver):
        pass
    await driver.stop(force=False)
    assert harness.events == ["UndoFailed: undo: " + english("application.exit_status", status=1) + ": nothing to undo"]
    driver = command_driver(harness, "true", undo="echo asked >>said")
    driver._spec.run.command[:] = ["/opt/no-such/program"]
    async with running(driver):
        assert driver.condition.message == "command: " + english(
            "application.command_missing", name="/opt/no-such/program"
        )
    await driver.stop(force=False)
    assert harness.read_log() == ""


async def test_forced_stop_skips_undo(harness: DriverHarness) -> None:
    driver = command_driver(harness, "sleep 600 &", undo="echo undone >>said")
    async with running(driver):
        assert driver._paths.cgroup.is_populated()
    driver.kill()
    await driver.stop(force=True)
    assert harness.read_log() == ""
    assert not driver._paths.cgroup.is_populated()


# ---------------------------------------------------------------- Database


def database_driver(harness: DriverHarness, status: str = "") -> SupervisedDriver:
    """Return the driver of a fake database that daemonizes, logs its user name and stops on request."""
    directory = harness.directory
    directory.chmod(0o777)
    serve = "trap 'echo clean >>said; exit' TERM; touch serving; while :; do sleep 0.01; done"
    (directory / "serve").write_text(serve)
    spec = pb.DatabaseSpec(
        start=["sh", "-c", "id -un >>said; sh ./serve & echo $! >pid"],
        stop=["sh", "-c", "kill $(cat pid); while [ -e /proc/$(cat pid) ]; do sleep 0.01; done"],
        status=["sh", "-c", status] if status else [],
        user="nobody", working_directory=str(directory), restart=FAST_RESTART,
    )  # fmt: skip
    spec.check_interval.FromMilliseconds(100)
    context, paths = harness.driver_context()
    return application.create_database_driver(context, spec, paths)


async def test_database_runs_as_its_user_and_stops_gracefully(harness: DriverHarness) -> None:
    driver = database_driver(harness)
    assert driver.fence_targets() == (CgroupTarget(str(harness.base.path / "groups/web/step")),)
    async with running(driver):
        assert driver.condition.state is State.RUNNING
        await until(lambda: harness.read_log() == "nobody\n")
        await until((harness.directory / "serving").exists)  # The signal handler is now installed.
    await driver.stop(force=False)
    await until(lambda: harness.read_log() == "nobody\nclean\n")
    assert not Cgroup(harness.base.path / "groups/web/step").is_populated()


async def test_unresponsive_database_is_restarted_in_place_and_then_fails(harness: DriverHarness) -> None:
    driver = database_driver(harness, status="test ! -e broken || { echo no connection; exit 2; }")
    async with running(driver):
        (harness.directory / "broken").touch()
        await until(lambda: driver.condition.state is State.FAILED)
    assert driver.condition.exit_code == 2
    exit_status = english("application.exit_status", status=2)
    cause = english("application.script_failed", script="status", cause=f"{exit_status}: no connection")
    assert cause in driver.condition.message
    assert harness.events == [
        "ResourceRestarted: " + english("application.restarting", cause=cause, attempt=1, retries=1)
    ]


# ---------------------------------------------------------------- SystemdUnit


class SystemdHarness:
    """A real or fake systemd in which tests create their units."""

    def __init__(
        self, harness: DriverHarness, systemctl: Systemctl, units: Path, cgroups: Path, *, is_real: bool = False
    ) -> None:
        self.harness, self.systemctl, self.units, self.cgroups, self.is_real = (
            harness,
            systemctl,
            units,
            cgroups,
            is_real,
        )

    def create_unit(
        self, name: str = "demo-test.service", command: str = "exec sleep 600", extra_lines: str = ""
    ) -> SupervisedDriver:
        """Write a unit that runs ``command``, and return a driver for it."""
        text = f"[Service]\nExecStart=/bin/sh -c '{command}'\n{extra_lines}" if self.is_real else f"{command}\n"
        (self.units / name).write_text(text)
        if self.is_real:
            self.run_systemctl("daemon-reload")
        spec = pb.SystemdUnitSpec(unit=name, restart=FAST_RESTART)
        spec.check_interval.FromMilliseconds(50)
        spec.stop_timeout.FromMilliseconds(500)
        context, paths = self.harness.driver_context()
        return create_systemd_unit_driver(context, spec, paths, self.cgroups, self.systemctl)

    def run_systemctl(self, *args: str) -> str:
        """Run the real ``systemctl`` and return its output, even if it fails."""
        command = [self.systemctl.program, *args]
        return subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False).stdout

    def edit(self, name: str, text: str) -> None:
        """Write an override for the unit, as ``systemctl edit`` does."""
        drop_in_dir = self.units / f"{name}.d"
        drop_in_dir.mkdir(exist_ok=True)
        (drop_in_dir / "override.conf").write_text(text)
        self.run_systemctl("daemon-reload")

    def is_alive(self, name: str = "demo-test.service") -> bool:
        return Cgroup(self.cgroups / "system.slice" / name).is_populated()


@pytest.fixture(params=["stand-in", "real"])
def systemd(request: pytest.FixtureRequest, harness: DriverHarness) -> Iterator[SystemdHarness]:
    if request.param == "stand-in":
        program = fake_systemctl.install(harness.directory / "units", harness.base.path)
        (harness.directory / "runtime").mkdir()
        fake = Systemctl(str(program), harness.directory / "runtime")
        yield SystemdHarness(harness, fake, harness.directory / "units", harness.base.path)
        return
    with lab_or_skip() as lab:
        machine = lab.machine("n1", 1, boot(str(lab.record.data)), pid1=True)
        wait_booted(machine)
        program = harness.directory / "systemctl"
        program.write_text(f'#!/bin/sh\nexec {shlex.join(machine.command("systemctl"))} "$@"\n')
        program.chmod(0o755)
        runtime = machine.root / "run/systemd/system"
        yield SystemdHarness(
            harness,
            Systemctl(str(program), runtime, agent_sentinel=Path("/proc/1/exe")),
            runtime,
            machine.cgroup,
            is_real=True,
        )


async def test_unit_is_started_adopted_and_stopped(systemd: SystemdHarness) -> None:
    driver = systemd.create_unit()
    async with running(driver):
        assert driver.condition.state is State.RUNNING
        assert systemd.is_alive()
    assert await systemd.create_unit().adopt()
    await driver.stop(force=False)
    assert not systemd.is_alive()
    assert not await systemd.create_unit().adopt()


async def test_fence_target_is_unit_cgroup_and_systemd_does_not_restart_unit(
    systemd: SystemdHarness,
) -> None:
    driver = systemd.create_unit()
    (target,) = driver.fence_targets()
    assert isinstance(target, CgroupTarget)
    async with running(driver):
        Cgroup(Path(target.path)).kill()
        await until(lambda: bool(systemd.harness.events))
        assert has_message(
            systemd.harness.events[0], "application.restarting", attempt=1, retries=1
        )  # Restarted by hasys, not by systemd.
        await until(lambda: driver.condition.state is State.RUNNING)
    assert "Restart=no" in (systemd.systemctl.runtime_dir / "demo-test.service.d/zzz-hasys.conf").read_text()


@pytest.mark.parametrize("systemd", ["real"], indirect=True)
async def test_unit_is_failed_when_main_process_dies_while_systemd_still_cleans_up(systemd: SystemdHarness) -> None:
    clean_up = "ExecStopPost=/bin/sh -c 'test -e /run/once || { touch /run/once; sleep 600; }; sleep 0.3'"
    driver = systemd.create_unit(extra_lines=f"{clean_up}\n")
    async with running(driver):
        systemd.run_systemctl("kill", "--signal=SIGKILL", "--kill-who=main", "demo-test.service")
        await until(lambda: bool(systemd.harness.events))
        assert has_message(
            systemd.harness.events[0],
            "application.restarting",
            cause=english(
                "systemd_unit.not_active", unit="demo-test.service", active_state="deactivating", result="signal"
            ),
            attempt=1,
            retries=1,
        )
        await until(lambda: driver.condition.state is State.RUNNING)
        assert systemd.run_systemctl("is-active", "demo-test.service") == "active\n"
        # A requested restart is not a failure.
        await anyio.to_thread.run_sync(systemd.run_systemctl, "restart", "demo-test.service")
        assert (len(systemd.harness.events), driver.condition.state) == (1, State.RUNNING)
    await driver.stop(force=True)


@pytest.mark.parametrize("systemd", ["real"], indirect=True)
async def test_fence_target_follows_unit_alias_and_slice_override(systemd: SystemdHarness) -> None:
    (systemd.units / "alias.service").symlink_to("memory.service")
    systemd.create_unit("memory.service")
    systemd.edit("memory.service", "[Service]\nRestart=always\nSlice=a-b.slice\n")
    context, paths = systemd.harness.driver_context()
    spec = pb.SystemdUnitSpec(unit="alias.service", restart=FAST_RESTART)
    driver = create_systemd_unit_driver(context, spec, paths, systemd.cgroups, systemd.systemctl)
    async with running(driver):
        assert driver.fence_targets() == (CgroupTarget(str(systemd.cgroups / "a.slice/a-b.slice/_memory.service")),)
        assert driver._service.paths.cgroup.is_populated()
        assert systemd.run_systemctl("show", "--property=Restart", "--value", "memory.service") == "no\n"
    assert (
        create_systemd_unit_driver(context, spec, paths, systemd.cgroups, systemd.systemctl).fence_targets()
        == driver.fence_targets()
    )
    await driver.stop(force=False)
    assert not driver._service.paths.cgroup.is_populated()


@pytest.mark.parametrize("systemd", ["real"], indirect=True)
async def test_fenced_unit_cannot_start_until_next_agent_cleans_up(systemd: SystemdHarness) -> None:
    (systemd.units / "demo-test.socket").write_text("[Socket]\nListenStream=/run/demo.sock\n")
    driver = systemd.create_unit(extra_lines="Restart=always\n[Unit]\nRequires=demo-test.socket\n")
    async with running(driver):
        assert systemd.run_systemctl("is-active", "demo-test.socket") == "active\n"
    start_link = systemd.systemctl.runtime_dir / "demo-test.service.d" / START_LINK
    start_link.unlink()
    start_link.symlink_to("/proc/1/fd/gone")  # A killed agent leaves a dangling link.
    driver.kill()
    await until(lambda: systemd.run_systemctl("is-active", "demo-test.service") == "failed\n")
    assert "Assertion failed" in systemd.run_systemctl("start", "demo-test.service")
    await clean_up_after_fence(systemd.systemctl, systemd.harness.records.read_group_records("web"))
    assert systemd.run_systemctl("is-active", "demo-test.socket") == "inactive\n"
    assert systemd.run_systemctl("start", "demo-test.service") == ""
    await driver.stop(force=False)


async def test_missing_unit_fails_with_explanation(systemd: SystemdHarness) -> None:
    driver = systemd.create_unit()
    (systemd.units / "demo-test.service").unlink()
    if systemd.is_real:
        await anyio.run_process([systemd.systemctl.program, "daemon-reload"])
    async with running(driver):
        assert driver.condition.message == english(
            "systemd_unit.not_loaded",
            unit="demo-test.service",
            load_state="not-found",
            advice=english("systemd_unit.advice_install"),
        )


async def test_unit_enabled_at_boot_is_refused(harness: DriverHarness) -> None:
    program = fake_systemctl.install(harness.directory / "units", harness.base.path)
    systemd = SystemdHarness(
        harness, Systemctl(str(program), harness.directory), harness.directory / "units", harness.base.path
    )
    driver = systemd.create_unit()
    (systemd.units / "demo-test.service.state").write_text("enabled")
    async with running(driver):
        assert ends_with_message(
            driver.condition.message, "systemd_unit.advice_disable", command="systemctl disable demo-test.service"
        )
        assert not systemd.is_alive()


async def test_stuck_unit_is_killed_and_failed_start_reports_reason(harness: DriverHarness) -> None:
    program = fake_systemctl.install(harness.directory / "units", harness.base.path)
    systemd = SystemdHarness(
        harness, Systemctl(str(program), harness.directory), harness.directory / "units", harness.base.path
    )
    driver = systemd.create_unit(command="sleep 600 # stubborn")
    async with running(driver):
        assert systemd.is_alive()
    await driver.stop(force=False)
    assert not systemd.is_alive()
    assert harness.events == [
        "StopFailed: " + english("systemd_unit.killed_after_timeout", unit="demo-test.service", seconds="0.5")
    ]
    journal = harness.directory / "journalctl"
    journal.write_text("#!/bin/sh\necho no such database\n")
    journal.chmod(0o755)
    systemd.systemctl = replace(systemd.systemctl, journalctl=str(journal))
    driver = systemd.create_unit(command="fails")
    async with running(driver, State.FAILED):
        assert driver.condition.message == english(
            "application.gave_up",
            cause="demo-test.service: Job for demo-test.service failed.",
            restarts=english("application.restart_count", count=1, en_s=""),
        )
        assert driver.condition.output == "no such database\n"


async def test_missing_systemd_is_reported(harness: DriverHarness) -> None:
    context, paths = harness.driver_context()
    absent_systemctl = Systemctl(runtime_dir=harness.directory / "none")
    driver = create_systemd_unit_driver(
        context, pb.SystemdUnitSpec(unit="nginx.service"), paths, harness.base.path, absent_systemctl
    )
    async with running(driver):
        assert starts_with_message(driver.condition.message, "systemd_unit.no_systemd")
    await driver.stop(force=False)


WORKING_DATABASE = """
import os, signal, socket, sys, time

def work(until):
    with open("data", "wb", buffering=0) as file:
        while not os.path.exists(until):
            os.pwrite(file.fileno(), bytes(1 << 17), 0)
            time.sleep(0.05)

signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
if not sys.argv[1:]:
    work("overrun-1")
open("ready", "w").close()
if sys.argv[1:]:
    server, client = socket.socket(socket.AF_UNIX), socket.socket(socket.AF_UNIX)
    server.bind("sock"), server.listen(), client.connect("sock")
    session = server.accept()
signal.sigwait([signal.SIGTERM])
work("overrun-2")
open("flushed", "w").close()
"""


@pytest.mark.parametrize("client", ["", "client"])
async def test_database_outlasts_its_timeouts_while_it_works_without_clients(
    harness: DriverHarness, client: str
) -> None:
    """The server works until the driver reports that the timeout has passed, so no two timers race."""
    events = []

    def record_event(reason: str, cause: str) -> None:
        events.append(reason)
        (harness.directory / f"overrun-{len(events)}").touch()

    server = shlex.join([sys.executable, "-Sc", WORKING_DATABASE])
    spec = pb.DatabaseSpec(
        start=["sh", "-c", f"{server} {client} & echo $! >pid; until [ -e ready ]; do sleep 0.1; done"],
        stop=["sh", "-c", "kill $(cat pid); until [ -e flushed ]; do sleep 0.1; done"],
        status=["test", "!", "-e", "flushed"],
        working_directory=str(harness.directory),
        start_timeout={"seconds": 4},
        stop_timeout={"seconds": 4},
        restart=FAST_RESTART,
    )
    context, paths = harness.driver_context(1)
    driver = application.create_database_driver(replace(context, record_event=record_event), spec, paths)
    async with running(driver):
        assert (driver.condition.state, driver.condition.restarts) == (State.RUNNING, 0)
    await driver.stop(force=False)
    assert events.count("TimeoutExtended") == (0 if client else 2)
    assert (harness.directory / "flushed").exists() == (not client)
