"""Test the blocking and the asynchronous way to run a program, with real processes."""

import os
import select
import signal
import threading
import time
from contextlib import closing, suppress
from functools import partial
from types import SimpleNamespace

import anyio
import pytest

from hasys.linux import procfs
from hasys.linux.syscalls import pidfd_open
from hasys.model.errors import Refused
from hasys.util import async_commands, commands
from hasys.util.commands import CommandError, CommandHung, CommandTimeout, Process, ProgramMissing
from tests.support.messages import has_message, pattern

TIMEOUT = 100.0


@pytest.fixture(params=["blocking", "asynchronous"])
def run(request):
    if request.param == "blocking":
        return partial(commands.run, timeout=TIMEOUT)
    return lambda argv, **options: anyio.run(partial(async_commands.run, argv, **{"timeout": TIMEOUT, **options}))


@pytest.fixture
def clock(monkeypatch):
    clock = SimpleNamespace(now=0.0, monotonic=lambda: clock.now, sleep=time.sleep)
    monkeypatch.setattr(commands, "time", clock)
    return clock


def has_exited(pid):
    with suppress(ProcessLookupError), open(pidfd_open(pid), "rb", buffering=0) as descriptor:
        return bool(select.select([descriptor], [], [], TIMEOUT)[0])
    return True


def test_input_and_output_may_exceed_the_pipes(run):
    data = os.urandom(1 << 20)
    result = run(["tee", "/dev/stderr"], stdin=data)
    assert (result.status, result.stdout_bytes, result.stderr_bytes) == (0, data, data)
    assert run(["cat"], stdin=data, max_output_bytes=10).stdout_bytes == data[:10]
    assert run(["true"], stdin=data).status == 0
    assert run(["cat"]).stdout == ""


def test_error_in_euc_kr_is_readable(run):
    with pytest.raises(Refused) as caught:
        run(["sh", "-c", "cat >&2; exit 3"], stdin="장치에 남은 공간이 없음\n".encode("euc_kr"))
    assert has_message(str(caught.value), "adoption.command_failed", status="3", output="장치에 남은 공간이 없음")


@pytest.mark.parametrize("name", ["자료".encode("euc_kr"), "자료".encode(), b"\xff\r\xfe"])
def test_path_in_the_output_names_its_file(run, tmp_path, name):
    (tmp_path / os.fsdecode(name)).write_text("found")
    path = run(["find", tmp_path, "-type", "f"]).exact_stdout.removesuffix("\n")
    assert run(["cat", path]).stdout == "found"


@pytest.mark.parametrize("secret", [["--password", "x"], ["-px"], ["password=x"], ["alter role a password 'x'"]])
def test_error_names_the_program_without_its_secrets(run, secret):
    with pytest.raises(CommandError) as caught:
        run(["setpriv", "--", "false", "start", *secret])
    assert has_message(str(caught.value), "adoption.command_failed", command="false start")


def test_failure_to_start_keeps_the_cause(run, tmp_path):
    with pytest.raises(ProgramMissing, match=pattern("new_service.command_missing", command=tmp_path / "none")):
        run([tmp_path / "none"], check=False)
    with pytest.raises(OSError, match=pattern("adoption.command_not_run")) as caught:
        run([tmp_path])
    assert (caught.value.filename, caught.value.strerror) == (str(tmp_path), "Permission denied")


def test_program_is_untranslated_and_cannot_notify_systemd(run, monkeypatch):
    for name in ("LC_ALL", "LANGUAGE", "NOTIFY_SOCKET"):
        monkeypatch.setenv(name, "ko")
    command = ["printenv", "LC_ALL", "LANGUAGE", "NOTIFY_SOCKET"]
    assert run(command, check=False).stdout.split() == ["C.UTF-8", "C"]
    assert run(command, environment=os.environ).stdout.split() == ["ko"] * 3


@pytest.mark.parametrize("script", ["sleep 600 & wait", "exec yes", "exec sleep 600 >&- 2>&-"])
def test_timeout_returns(run, script):
    with pytest.raises(CommandTimeout, match=pattern("adoption.command_timeout", seconds="0.05")):
        run(["sh", "-c", script], timeout=0.05, max_output_bytes=1, key=object(), new_session=True)


def test_timeout_kills_descendants(clock):
    with Process(["sh", "-c", "(setsid sleep 600 & echo $!; wait) & wait"], timeout=5) as process:
        descendant = int(next(process.lines()))
        clock.now = 5
        with pytest.raises(CommandTimeout):
            process.wait()
    assert has_exited(descendant)


def test_daemon_that_inherits_the_pipes_keeps_running_and_does_not_hold_up_the_result(run, monkeypatch):
    monkeypatch.setattr(commands, "LATE_OUTPUT_SECONDS", 0.0)
    daemon = int(run(["sh", "-c", "sleep 600 & echo $!"]).stdout)
    assert procfs.started_at(daemon)
    os.kill(daemon, signal.SIGKILL)


def test_process_that_survives_the_kill_is_abandoned_and_not_started_again(run, monkeypatch):
    spared, threads = [], set(threading.enumerate())
    with monkeypatch.context() as patch:
        patch.setattr(os, "kill", lambda pid, _: spared.append(pid))
        patch.setattr(commands, "KILL_TIMEOUT_SECONDS", 0.0)
        earlier = Process(["true"], timeout=TIMEOUT, key="disk")
        with pytest.raises(CommandTimeout):
            run(["sleep", "600"], timeout=0, key="disk")
    (reaper,) = set(threading.enumerate()) - threads
    try:
        with earlier:
            assert earlier.wait().status == 0
        with pytest.raises(CommandHung, match=pattern("resource.command_not_exited", pid=spared[0])):
            run(["true"], key="disk")
        assert run(["true"], key="another disk").status == 0
    finally:
        os.kill(spared[0], signal.SIGKILL)
        reaper.join()
    assert procfs.stat(spared[0]) is None
    assert run(["true"], key="disk").status == 0


def test_descendant_that_survives_the_kill_counts_as_hung_only_after_its_time_to_exit(clock, monkeypatch):
    kill = os.kill
    with (
        monkeypatch.context() as patch,
        closing(Process(["sh", "-c", "sleep 600 & echo $$ $!; wait"], timeout=5, key="mount")) as process,
    ):
        child, helper = map(int, next(process.lines()).split())
        patch.setattr(os, "kill", lambda pid, number: pid == helper or kill(pid, number))
        process.kill()
        assert has_exited(child)
    try:
        assert commands.run(["true"], timeout=5, key="mount").status == 0
        clock.now += commands.KILL_TIMEOUT_SECONDS
        with pytest.raises(CommandHung, match=pattern("resource.command_not_exited", pid=helper)):
            commands.run(["true"], timeout=5, key="mount")
    finally:
        kill(helper, signal.SIGKILL)


def test_long_work_of_a_descendant_is_killed_only_once_it_stalls(clock, tmp_path):
    os.mkfifo(source := tmp_path / "source")
    argv = ["sh", "-c", 'cat "$0" >/dev/null; true', source]
    with Process(argv, timeout=commands.UNTIL_STALLED) as process, source.open("wb") as writer:
        for _ in range(5):
            writer.write(bytes(4 << 20))
            clock.now += 2 * commands.UNTIL_STALLED
            assert process.poll() is None

        def hours_later():
            clock.now += commands.UNTIL_STALLED
            return clock.now

        clock.monotonic = hours_later
        with pytest.raises(CommandTimeout, match=pattern("program.stalled")):
            process.wait()


def test_lines_are_whole_and_are_not_kept():
    lines = [f"{number} 번째 줄" for number in range(20000)]
    with Process(["cat"], timeout=TIMEOUT, stdin="\n".join(lines).encode()) as process:
        assert list(process.lines()) == lines
        assert process.wait().stdout == ""


def test_output_can_go_to_the_callers_streams(run, capfd):
    assert run(["echo", "text"], capture=False).stdout == ""
    assert capfd.readouterr().out == "text\n"
