"""Test the Application resource on a real kernel: processes, cgroups and adoption by a new agent (B5)."""

import os
import signal
from collections.abc import Iterator
from pathlib import Path

import anyio
import psutil
import pytest

from hasys.resources.application import output_files, process
from hasys.resources.application.cgroup import Cgroup
from hasys.resources.driver import State, TemporaryError
from hasys.v1 import objects_pb2 as pb
from tests.proofs import proves
from tests.support.lab.application_harness import FAST_RESTART, ApplicationHarness, create_harness, until
from tests.support.messages import english, pattern, starts_with_message

pytestmark = [
    pytest.mark.lab,
    pytest.mark.anyio,
    pytest.mark.skipif(os.geteuid() != 0, reason="needs root"),
    proves("B5"),
]


@pytest.fixture
def harness(tmp_path: Path) -> Iterator[ApplicationHarness]:
    yield from create_harness(tmp_path)


async def test_program_runs_in_its_cgroup_with_configured_environment_and_user(harness: ApplicationHarness) -> None:
    script = 'echo "$A $HASYS_GROUP $(id -un) $HOME $(pwd)"; exec sleep 60'
    app = harness.new_agent(harness.shell_spec(script, env={"A": "b"}, user="nobody", working_directory="/usr"))
    async with app.running():
        # The output appears only after a delay.
        await until(lambda: app.output_file() == "b web nobody /nonexistent /usr\n")
        assert app.cgroup.pids() == [app.pid]


@pytest.fixture
def protected_agent() -> Iterator[None]:
    """Give this process settings that a hasys daemon may have, and a file descriptor that a careless start leaks."""
    oom_score_file = Path("/proc/self/oom_score_adj")
    oom_score, priority = oom_score_file.read_text(), os.getpriority(os.PRIO_PROCESS, 0)
    mask, handler = os.umask(0o077), signal.signal(signal.SIGHUP, signal.SIG_IGN)
    leaked_fd = os.open("/dev/null", os.O_RDONLY)
    os.set_inheritable(leaked_fd, True)
    os.setpriority(os.PRIO_PROCESS, 0, priority + 3)
    oom_score_file.write_text("200")
    yield
    oom_score_file.write_text(oom_score)
    os.setpriority(os.PRIO_PROCESS, 0, priority)
    os.close(leaked_fd)
    signal.signal(signal.SIGHUP, handler)
    os.umask(mask)


@pytest.mark.usefixtures("protected_agent")
async def test_program_does_not_inherit_agent_process_settings(harness: ApplicationHarness) -> None:
    ignored = "awk '/SigIgn/ {print $2}' /proc/$$/status"
    script = f"cat /proc/$$/oom_score_adj; nice; umask; ls /proc/$$/fd | wc -l; {ignored}; exec sleep 60"
    app = harness.new_agent(harness.shell_spec(script))
    async with app.running():
        await until(lambda: app.output_file().count("\n") == 5)
    *settings, ignored = app.output_file().split()
    assert settings == ["0", "0", "0022", "3"]
    assert not int(ignored, 16) & 1 << signal.SIGHUP - 1


@pytest.mark.usefixtures("protected_agent")
async def test_program_of_a_drill_remains_the_first_victim_of_the_oom_killer(harness: ApplicationHarness) -> None:
    await anyio.Path("/proc/self/oom_score_adj").write_text("1000")
    app = harness.new_agent(harness.shell_spec("cat /proc/$$/oom_score_adj; exec sleep 60"))
    async with app.running():
        await until(app.output_file)
    assert app.output_file() == "1000\n"


async def test_program_survives_agent_and_is_adopted_by_next_agent(harness: ApplicationHarness) -> None:
    spec = harness.shell_spec("exec sleep 60")
    first = harness.new_agent(spec)
    async with first.running():
        pid = first.pid
    second = harness.new_agent(spec)
    assert await second.driver.adopt()
    async with second.running():
        assert second.pid == pid
        assert second.states == ["Running"]
        os.kill(pid, signal.SIGKILL)
        await second.wait_for_state(State.STARTING)
        await second.wait_for_state(State.RUNNING)
        assert second.pid != pid


async def test_program_is_gracefully_replaced_when_spec_changes(harness: ApplicationHarness) -> None:
    first = harness.new_agent(
        harness.shell_spec("trap 'echo bye; exit' TERM; echo first; while :; do sleep 0.01; done")
    )
    async with first.running():
        await until(lambda: first.output_file() == "first\n")  # The signal handler is now installed.
        old_pid = first.pid
    second = harness.new_agent(harness.shell_spec("echo second; exec sleep 60"))
    assert not await second.driver.adopt()
    async with second.running():
        assert second.pid != old_pid
        await until(lambda: second.output_file() == "first\nbye\nsecond\n")


async def test_changed_limits_do_not_interrupt_program(harness: ApplicationHarness) -> None:
    first = harness.new_agent(harness.shell_spec("exec sleep 60"))
    async with first.running():
        pid = first.pid
    changed = harness.shell_spec("exec sleep 60")
    changed.restart.retries = 9
    changed.run.stop_timeout.FromSeconds(77)
    second = harness.new_agent(changed)
    assert second.driver.can_take_over(first.driver)
    second.driver.take_over(first.driver)
    async with second.running():
        assert second.pid == pid
        os.kill(pid, signal.SIGKILL)
        await second.wait_for_state(State.STARTING)
        assert second.driver.condition.exit_code == -signal.SIGKILL
        assert second.driver.condition.message == english(
            "application.restarting",
            cause=english("application.killed_by_signal", signal="SIGKILL"),
            attempt=1,
            retries=9,
        )


async def test_program_from_older_epoch_is_not_adopted(harness: ApplicationHarness) -> None:
    spec = harness.shell_spec("exec sleep 60")
    async with harness.new_agent(spec).running():
        pass
    assert not await harness.new_agent(spec, epoch=2).driver.adopt()


async def test_reused_pid_is_not_adopted(harness: ApplicationHarness) -> None:
    app = harness.new_agent(harness.shell_spec("exec sleep 60"))
    async with app.running():
        pass
    record = app.records.read("web", "app")
    assert record is not None
    app.records.write("web", "app", {**record, "started": record["started"] - 1})
    assert not await harness.new_agent(harness.shell_spec("exec sleep 60")).driver.adopt()


async def test_dead_program_is_restarted_immediately(harness: ApplicationHarness) -> None:
    app = harness.new_agent(harness.shell_spec("exec sleep 60"))
    async with app.running():
        started_at = anyio.current_time()
        os.kill(app.pid, signal.SIGKILL)
        await app.wait_for_state(State.STARTING)
        await app.wait_for_state(State.RUNNING)
        assert anyio.current_time() - started_at < 1 + 0.05
        assert app.events == [
            "ResourceRestarted: "
            + english(
                "application.restarting",
                cause=english("application.killed_by_signal", signal="SIGKILL"),
                attempt=1,
                retries=2,
            )
        ]
        assert app.driver.condition.restarts == 1


@proves("S5")
async def test_program_fails_with_exit_code_and_output_after_last_retry(harness: ApplicationHarness) -> None:
    app = harness.new_agent(harness.shell_spec("echo no disk; exit 3"))
    await app.driver.run()
    condition = app.driver.condition
    assert condition.state is State.FAILED
    assert condition.message == english(
        "application.gave_up",
        cause=english("application.exit_status", status=3) + ": no disk",
        restarts=english("application.restart_count", count=2, en_s="s"),
    )
    assert condition.exit_code == 3
    assert condition.output == "no disk\n" * 3


@pytest.mark.parametrize("is_scripted", [False, True])
async def test_secret_in_the_output_reaches_no_condition_or_event(
    harness: ApplicationHarness, is_scripted: bool
) -> None:
    spec = harness.shell_spec("echo login failed: password=hunter2; exit 3")
    if is_scripted:
        start, stop, status = (pb.Script(command=words) for words in (spec.run.command, ["true"], ["false"]))
        spec = pb.ApplicationSpec(start=start, stop=stop, status=status, restart=spec.restart)
    app = harness.new_agent(spec)
    await app.driver.run()
    assert "login failed: password=(hidden)" in app.driver.condition.message
    assert "hunter2" not in f"{app.driver.condition} {app.events}"


async def test_daemonizing_program_gets_advice_to_use_foreground_mode(harness: ApplicationHarness) -> None:
    app = harness.new_agent(harness.shell_spec("sleep 60 & exit 0"))
    await app.driver.run()
    assert starts_with_message(app.driver.condition.message, "application.daemonized")
    await app.driver.stop(force=False)
    assert not app.cgroup.is_populated()


async def test_missing_command_fails_without_retry_and_is_named(harness: ApplicationHarness) -> None:
    app = harness.new_agent(pb.ApplicationSpec(run=pb.Run(command=["/no/such"]), restart=FAST_RESTART))
    await app.driver.run()
    assert app.driver.condition.message == english("application.command_missing", name="/no/such")
    assert app.events == []


@pytest.mark.parametrize(
    ("run", "message"),
    [
        (pb.Run(command=["true"], user="no-such-user"), english("application.user_not_found", user="no-such-user")),
        (
            pb.Run(command=["true"], working_directory="/no"),
            english("application.working_directory_missing", directory="/no"),
        ),
        (pb.Run(command=["/etc/passwd"]), english("application.command_not_executable", path="/etc/passwd")),
        (
            pb.Run(command=["java"], env={"PATH": "/opt/no"}),
            english("application.command_not_in_path", name="java", path="/opt/no"),
        ),
    ],
    ids=["missing user", "missing directory", "not executable", "not in PATH"],
)
async def test_invalid_run_spec_is_explained(harness: ApplicationHarness, run: pb.Run, message: str) -> None:
    app = harness.new_agent(pb.ApplicationSpec(run=run, restart=FAST_RESTART))
    await app.driver.run()
    assert app.driver.condition.message == message


@pytest.mark.parametrize(
    ("shebang", "code", "arguments"),
    [
        (b"#!/bin/sh\r\n", "application.script_crlf", {}),
        (b"#!/opt/no/python\n", "application.interpreter_missing", {"interpreter": "/opt/no/python"}),
    ],
    ids=["CRLF", "missing interpreter"],
)
async def test_script_with_bad_shebang_is_explained(
    harness: ApplicationHarness, shebang: bytes, code: str, arguments: dict[str, str]
) -> None:
    script = harness.directory / "serve"
    script.write_bytes(shebang + b"sleep 60\n")
    script.chmod(0o755)
    app = harness.new_agent(pb.ApplicationSpec(run=pb.Run(command=[str(script)]), restart=FAST_RESTART))
    await app.driver.run()
    assert starts_with_message(app.driver.condition.message, code, script=script, **arguments)


async def test_stop_uses_configured_signal_and_leaves_no_children(harness: ApplicationHarness) -> None:
    script = "trap 'echo bye; exit 0' USR1; sleep 60 & echo ready; while :; do wait; done"
    app = harness.new_agent(harness.shell_spec(script, stop_signal="USR1"))
    async with app.running():
        await until(lambda: app.output_file() == "ready\n")
    await app.driver.stop(force=False)
    assert app.output_file() == "ready\nbye\n"
    assert not app.cgroup.path.exists()


async def test_stop_signals_program_behind_wrapper_before_killing(harness: ApplicationHarness) -> None:
    """Imitate a ``start.sh`` that runs Java: the shell exits on the signal and does not forward it."""
    program = "trap 'sleep 0.2; echo saved; exit 0' TERM; echo ready; while :; do sleep 0.01; done"
    app = harness.new_agent(harness.shell_spec(f'sh -c "{program}"; echo never'))
    async with app.running():
        await until(lambda: app.output_file() == "ready\n")
    await app.driver.stop(force=False)
    assert app.output_file().splitlines()[-1] == "saved"


async def test_stop_signals_leftover_processes_of_failed_application(harness: ApplicationHarness) -> None:
    spec = harness.shell_spec(
        "sh -c \"trap 'sleep 0.1; echo saved; exit 0' TERM; echo ready; while :; do sleep 0.01; done\" &"
    )
    spec.restart.retries = 0
    app = harness.new_agent(spec)
    await app.driver.run()
    assert (app.driver.condition.state, app.cgroup.is_populated()) == (State.FAILED, True)
    await until(lambda: app.output_file() == "ready\n")
    await app.driver.stop(force=False)
    assert app.output_file().splitlines()[-1] == "saved"


async def test_child_of_wrapper_is_killed_and_reported_after_stop_timeout(harness: ApplicationHarness) -> None:
    spec = harness.shell_spec('sh -c "trap : TERM; echo deaf; while :; do sleep 0.01; done"; echo never')
    spec.run.stop_timeout.FromMilliseconds(200)
    app = harness.new_agent(spec)
    async with app.running():
        await until(lambda: app.output_file() == "deaf\n")
    await app.driver.stop(force=False)
    assert not app.cgroup.is_populated()
    assert app.events == ["StopFailed: " + english("application.killed_after_signal", seconds="0.2", signal="SIGTERM")]


async def test_program_is_killed_after_stop_timeout(harness: ApplicationHarness) -> None:
    spec = harness.shell_spec("trap '' TERM; echo deaf; while :; do sleep 60; done")
    spec.run.stop_timeout.FromMilliseconds(100)
    app = harness.new_agent(spec)
    async with app.running():
        await until(lambda: app.output_file() == "deaf\n")
    with anyio.fail_after(2):
        await app.driver.stop(force=False)
    assert not app.cgroup.is_populated()


async def test_suspended_program_saves_its_data_in_a_graceful_stop(harness: ApplicationHarness) -> None:
    app = harness.new_agent(harness.shell_spec("trap 'echo saved; exit' TERM; echo ready; kill -STOP $$; sleep 60"))
    async with app.running():
        await until(lambda: [psutil.Process(pid).status() for pid in app.cgroup.pids()] == [psutil.STATUS_STOPPED])
    with anyio.fail_after(20):
        await app.driver.stop(force=False)
    assert (app.output_file(), app.events) == ("ready\nsaved\n", [])


async def test_forced_stop_kills_suspended_process(harness: ApplicationHarness) -> None:
    app = harness.new_agent(harness.shell_spec("exec sleep 60"))
    async with app.running():
        os.kill(app.pid, signal.SIGSTOP)
    with anyio.fail_after(2):
        await app.driver.stop(force=True)
    assert not app.cgroup.is_populated()


async def test_stop_right_after_start_leaves_no_processes(harness: ApplicationHarness) -> None:
    app = harness.new_agent(harness.shell_spec("sleep 60 & sleep 60"))
    for _ in range(20):
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(app.driver.run)
            await app.wait_for_state(State.STARTING)
            tasks.cancel_scope.cancel()
        await app.driver.stop(force=True)
        assert not app.cgroup.is_populated()


async def test_output_file_is_truncated_while_program_keeps_running(harness: ApplicationHarness) -> None:
    app = harness.new_agent(
        harness.shell_spec(
            f"yes | head -c {3 * output_files.TRUNCATE_AT_BYTES}; echo middle;"
            f" read x < {harness.directory}/go; echo end; sleep 60"
        )
    )
    os.mkfifo(harness.directory / "go")
    async with app.running():
        file = app.outputs.ensure_file("web", "app")
        await until(lambda: app.output_file().endswith("middle\n"))
        assert file.stat().st_size <= output_files.TRUNCATE_AT_BYTES
        await anyio.to_thread.run_sync((harness.directory / "go").write_text, "\n")
        await until(lambda: app.output_file().endswith("middle\nend\n"))


async def test_output_flood_fills_only_the_pipe_while_no_agent_reads(harness: ApplicationHarness) -> None:
    app = harness.new_agent(harness.shell_spec("exec yes"))
    async with app.running():
        directory = harness.directory / "output"
        for _ in range(50):
            app.output_file()
            assert sum(f.stat().st_size for f in directory.rglob("*.log")) <= output_files.TRUNCATE_AT_BYTES
        pid = app.pid
    next_app = harness.new_agent(harness.shell_spec("exec yes"))
    assert await next_app.driver.adopt()
    await until(lambda: next_app.output_file() == "y\n" * (output_files.TAIL_BYTES // 2))
    assert next_app.pid == pid
    await next_app.driver.stop(force=False)


async def test_unkillable_process_is_named_in_error(
    harness: ApplicationHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    app = harness.new_agent(harness.shell_spec("exec sleep 60"))
    async with app.running():
        await until(lambda: "(sleep) S" in Path(f"/proc/{app.pid}/stat").read_text())  # Wait for the shell's exec.
        with monkeypatch.context() as patched:
            patched.setattr(Cgroup, "kill", lambda self: None)
            with pytest.raises(
                TemporaryError,
                match=pattern(
                    "application.survived_kill",
                    processes=english("application.process_with_state", pid=app.pid, name="sleep", process_state="S"),
                ),
            ):
                await app.cgroup.destroy(timeout=0.05)
    assert process.started_at(app.pid) is not None
