"""Test daemonizing programs that are controlled by start, stop and status scripts, on a real kernel (B5)."""

import os
import signal
from collections.abc import Iterator
from pathlib import Path

import anyio
import pytest

from hasys.resources.application.cgroup import Cgroup
from hasys.resources.driver import State, TemporaryError
from hasys.v1 import objects_pb2 as pb
from tests.proofs import proves
from tests.support.lab.application_harness import FAST_RESTART, ApplicationHarness, create_harness, until
from tests.support.messages import english, has_message, pattern, starts_with_message

pytestmark = [
    pytest.mark.lab,
    pytest.mark.anyio,
    pytest.mark.skipif(os.geteuid() != 0, reason="needs root"),
    proves("B5"),
]


@pytest.fixture
def harness(tmp_path: Path) -> Iterator[ApplicationHarness]:
    yield from create_harness(tmp_path)


def scripted_spec(directory: Path, **overrides: str) -> pb.ApplicationSpec:
    """Return the spec of a program that daemonizes and writes a PID file."""
    pidfile = directory / "pid"
    commands = {
        "start": f"setsid sleep 60 & echo $! > {pidfile}",
        "stop": f"kill $(cat {pidfile})",
        "status": f"kill -0 $(cat {pidfile})",
        **overrides,
    }
    spec = pb.ApplicationSpec(
        restart=FAST_RESTART,
        **{k: pb.Script(command=["sh", "-c", v]) for k, v in commands.items() if v},  # type: ignore[arg-type]
    )
    spec.check_interval.FromMilliseconds(100)
    return spec


def script_failure(script: str, status: int) -> str:
    """Return the message for a script that exited with ``status``."""
    return english("application.script_failed", script=script, cause=english("application.exit_status", status=status))


async def test_scripts_start_supervise_and_stop_daemon(harness: ApplicationHarness) -> None:
    app = harness.new_agent(scripted_spec(harness.directory))
    async with app.running():
        pid = int((harness.directory / "pid").read_text())
        assert pid in app.cgroup.pids()
        os.kill(pid, signal.SIGKILL)
        await app.wait_for_state(State.STARTING)
        assert app.events[0].startswith("ResourceRestarted: " + script_failure("status", 1))
        await app.wait_for_state(State.RUNNING)
    await app.driver.stop(force=False)
    assert not app.cgroup.is_populated()


async def test_empty_cgroup_means_dead_without_status_script(harness: ApplicationHarness) -> None:
    app = harness.new_agent(scripted_spec(harness.directory, status=""))
    async with app.running():
        os.kill(int((harness.directory / "pid").read_text()), signal.SIGKILL)
        await app.wait_for_state(State.STARTING)
        assert app.events == [
            "ResourceRestarted: "
            + english("application.restarting", cause=english("application.no_processes_left"), attempt=1, retries=2)
        ]


async def test_daemon_is_adopted_without_second_start(harness: ApplicationHarness) -> None:
    spec = scripted_spec(harness.directory)
    async with harness.new_agent(spec).running():
        pid_before = (harness.directory / "pid").read_text()
    second = harness.new_agent(spec)
    async with second.running():
        assert (harness.directory / "pid").read_text() == pid_before
        assert second.states == ["Running"]
    await second.driver.stop(force=False)


async def test_start_in_progress_is_not_repeated_after_agent_restart(harness: ApplicationHarness) -> None:
    up = harness.directory / "up"
    spec = scripted_spec(harness.directory, status=f"test -e {up} || exit 75")
    up.touch()
    async with harness.new_agent(spec).running():
        pid_before = (harness.directory / "pid").read_text()
    up.unlink()
    second = harness.new_agent(spec)
    record = second.records.read("web", "app")
    assert record is not None
    second.records.write("web", "app", {**record, "script": "starting"})
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(second.driver.run)
        await until(lambda: starts_with_message(second.driver.condition.message, "application.still_starting"))
        up.touch()
        await second.wait_for_state(State.RUNNING)
        tasks.cancel_scope.cancel()
    assert (harness.directory / "pid").read_text() == pid_before
    await second.driver.stop(force=False)


async def test_start_script_timeout_fails_and_leaves_no_processes(harness: ApplicationHarness) -> None:
    spec = scripted_spec(harness.directory, start="sleep 60")
    spec.start.timeout.FromMilliseconds(100)
    spec.restart.retries = 0
    app = harness.new_agent(spec)
    await app.driver.run()
    assert starts_with_message(
        app.driver.condition.message,
        "application.start_script_must_exit",
        cause=english(
            "application.script_failed", script="start", cause=english("application.script_timeout", seconds="0.1")
        ),
    )
    assert not app.cgroup.is_populated()


async def test_start_script_failure_includes_its_output(harness: ApplicationHarness) -> None:
    spec = scripted_spec(harness.directory, start="echo no licence >&2; exit 5")
    spec.restart.retries = 0
    app = harness.new_agent(spec)
    await app.driver.run()
    assert app.driver.condition.message == script_failure("start", 5) + ": no licence"


@pytest.mark.parametrize("stop", ["kill $(cat {pid})", ""])
async def test_program_gets_time_to_exit_after_stop_script_returns(harness: ApplicationHarness, stop: str) -> None:
    """``apachectl stop`` and Tomcat's ``shutdown.sh`` only request a shutdown.

    Without a stop script, SIGTERM is the request.
    """
    saved_file = harness.directory / "saved"
    program = f"trap 'sleep 0.2; touch {saved_file}; exit 0' TERM; while :; do sleep 0.01; done"
    pid = harness.directory / "pid"
    start = f'setsid sh -c "{program}" & echo $! > {pid}'
    app = harness.new_agent(scripted_spec(harness.directory, start=start, stop=stop.format(pid=pid)))
    async with app.running():
        pass
    await app.driver.stop(force=False)
    assert saved_file.exists()
    assert app.events == []


async def test_program_is_not_signaled_after_stop_script_while_status_is_running(harness: ApplicationHarness) -> None:
    """``virsh shutdown`` returns immediately, and a signal to the emulator would cut the power of its guest."""
    saved_file, pid = harness.directory / "saved", harness.directory / "pid"
    save = f"trap exit TERM; sleep 0.3; touch {saved_file}; exit"
    start = f"setsid sh -c 'trap \"{save}\" TERM; while :; do sleep 0.01; done' & echo $! > {pid}"
    app = harness.new_agent(scripted_spec(harness.directory, start=start))
    async with app.running():
        pass
    await app.driver.stop(force=False)
    assert saved_file.exists()


async def test_forced_stop_overrides_hanging_stop_script(harness: ApplicationHarness) -> None:
    app = harness.new_agent(scripted_spec(harness.directory, stop="sleep 60"))
    async with app.running():
        pass
    with anyio.move_on_after(0.2):
        await app.driver.stop(force=False)
    with anyio.fail_after(2):
        await app.driver.stop(force=True)
    assert not app.cgroup.is_populated()
    assert not Cgroup(harness.base_cgroup.path / "agent" / "web.app").is_populated()


async def test_stop_script_reports_that_it_has_killed_the_program(harness: ApplicationHarness) -> None:
    pid = harness.directory / "pid"
    is_alive = f"grep -qs '^State:.[^ZX]' /proc/$(cat {pid})/status"
    stop = f"kill -KILL $(cat {pid}); while {is_alive}; do sleep 0.01; done; echo its power was cut; exit 137"
    app = harness.new_agent(scripted_spec(harness.directory, start=f"setsid sleep 60 & echo $! > {pid}", stop=stop))
    async with app.running():
        pass
    await app.driver.stop(force=False)
    (event,) = app.events
    assert event.startswith("StopFailed: ")
    assert event.endswith("its power was cut")


async def test_start_script_survives_cancellation_but_not_kill(harness: ApplicationHarness) -> None:
    app = harness.new_agent(
        scripted_spec(harness.directory, start=f"sleep 0.3; touch {harness.directory}/done; sleep 60")
    )
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(app.driver.run)
        await app.wait_for_state(State.STARTING)
        await until(app.cgroup.is_populated)
        tasks.cancel_scope.cancel()
        with anyio.CancelScope(shield=True):
            await until((harness.directory / "done").exists)  # The script continues despite the cancellation.
        app.driver.kill()
    await app.driver.stop(force=True)
    assert not app.cgroup.is_populated()


async def test_not_ready_program_is_reported_as_starting_and_not_restarted(harness: ApplicationHarness) -> None:
    recovers = harness.directory / "recovers"
    app = harness.new_agent(
        scripted_spec(harness.directory, status=f"test ! -e {recovers} || {{ echo recovers; exit 75; }}")
    )
    async with app.running():
        recovers.touch()
        await app.wait_for_state(State.STARTING)
        assert app.driver.condition.message == english(
            "application.still_starting", cause=script_failure("status", 75) + ": recovers"
        )
        recovers.unlink()
        await app.wait_for_state(State.RUNNING)
    assert app.events == []
    await app.driver.stop(force=False)


@pytest.mark.parametrize("cause", ["it lasts longer than a start may take", "its processes are gone"])
async def test_program_that_never_becomes_ready_is_restarted(harness: ApplicationHarness, cause: str) -> None:
    marker = harness.directory / "again"
    spec = scripted_spec(harness.directory, status=f"test -e {marker} || {{ touch {marker}; exit 0; }}; exit 75")
    if "longer" in cause:
        spec.start.timeout.FromMilliseconds(300)
    app = harness.new_agent(spec)
    async with app.running():
        if "gone" in cause:
            os.kill(int((harness.directory / "pid").read_text()), signal.SIGKILL)
        await until(lambda: bool(app.events))
        assert app.events[0].startswith("ResourceRestarted: " + script_failure("status", 75))
        assert has_message(app.events[0], "application.start_timeout_exceeded", seconds="0.3") == ("longer" in cause)
    await app.driver.stop(force=False)


async def test_restart_does_not_find_zombie_of_killed_program(harness: ApplicationHarness) -> None:
    """Imitate ``mysqld_safe``, which checks whether the program is already running."""
    pid = harness.directory / "pid"
    start = f"test -e {pid} && kill -0 $(cat {pid}) && exit 1; sleep 60 & echo $! >{pid}"
    app = harness.new_agent(
        scripted_spec(harness.directory, start=start, stop="exit 1", status=f"test ! -e {harness.directory}/ill")
    )
    async with app.running():
        (harness.directory / "ill").touch()
        await app.wait_for_state(State.STARTING)
        (harness.directory / "ill").unlink()
        await app.wait_for_state(State.RUNNING)
        assert len(app.events) == 1
    await app.driver.stop(force=False)


@pytest.mark.parametrize("status", ["test -e up || exit 75", "exit 75", "exit 1"])
async def test_status_script_decides_outcome_when_start_script_gives_up_waiting(
    harness: ApplicationHarness, status: str
) -> None:
    spec = scripted_spec(harness.directory, start="sleep 60 & exit 1", status=status)
    spec.status.working_directory = str(harness.directory)
    spec.start.timeout.FromMilliseconds(60000 if "up" in status else 300)
    spec.restart.retries = 0
    app = harness.new_agent(spec)
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(app.driver.run)
        if "up" in status:
            await until(lambda: starts_with_message(app.driver.condition.message, "application.still_starting"))
            (harness.directory / "up").touch()
        await app.wait_for_state(State.RUNNING if "up" in status else State.FAILED)
        tasks.cancel_scope.cancel()
    await app.driver.stop(force=False)


async def test_status_failure_within_start_time_is_ignored(harness: ApplicationHarness) -> None:
    up = harness.directory / "up"
    spec = scripted_spec(harness.directory, status=f"test -e {up}")
    spec.restart.start_time.FromSeconds(1)
    app = harness.new_agent(spec)
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(app.driver.run)
        await until(lambda: app.driver.condition.message == script_failure("status", 1))
        up.touch()
        await app.wait_for_state(State.RUNNING)
        tasks.cancel_scope.cancel()
    assert app.events == []
    await app.driver.stop(force=False)


MISSING_SCRIPT = pb.Script(command=["/opt/no-such/pg_ctl"])


@pytest.mark.parametrize("missing", [False, True])
async def test_stop_script_may_fail_when_start_failed(harness: ApplicationHarness, missing: bool) -> None:
    spec = scripted_spec(
        harness.directory, start="echo not here; exit 1", stop="echo nothing to stop; exit 1", status="exit 0"
    )
    if missing:
        spec.start.CopyFrom(MISSING_SCRIPT)
        spec.stop.CopyFrom(MISSING_SCRIPT)
    app = harness.new_agent(spec)
    await app.driver.run()
    assert app.driver.condition.state is State.FAILED
    await app.driver.stop(force=False)
    assert app.records.read("web", "app") is None


@pytest.mark.parametrize(
    ("stop", "status", "is_gone"),
    [
        ("exit 1", "", False),
        ("exit 7", "", True),  # LSB: the program is not running.
        ("exit 1", "test ! -e off", True),
        ("exit 1", "exit 0", False),
        ("exit 1", "test ! -e off || exit 75", False),
        ("exit 1", "test ! -e off || exit 127", False),
    ],
)
async def test_failed_stop_script_is_accepted_only_when_program_is_gone(
    harness: ApplicationHarness, stop: str, status: str, is_gone: bool
) -> None:
    # The program runs outside of its cgroup, which is empty.
    spec = scripted_spec(harness.directory, start="true", stop=stop, status=status)
    spec.status.working_directory = str(harness.directory)
    if not status:
        spec.ClearField("status")
    app = harness.new_agent(spec)
    async with app.running():
        pass
    (harness.directory / "off").touch()
    if is_gone:
        await app.driver.stop(force=False)
        return
    with pytest.raises(TemporaryError, match=pattern("application.no_other_stop_method")):
        await app.driver.stop(force=False)
