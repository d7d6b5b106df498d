"""Run a function in a sandbox, and end it when its parent leaves or the machine runs short of memory or disk space."""

import os
import select
import signal
import sys
import traceback
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path

from hasys.features.drills.sandbox import disk_space
from hasys.features.drills.sandbox.agent_messages import Failure, send
from hasys.linux import namespaces, syscalls
from hasys.model.coded_messages import concat, msg
from hasys.model.errors import HasysError

MIN_FREE_FRACTION = 0.05
"""The drill is aborted if less than this fraction of the memory is free."""
POLL_SECONDS = 0.1
"""The interval between checks of free memory and disk space. A fast disk takes gigabytes in a second."""
_SETUP_NAMESPACES = namespaces.NEWNS | namespaces.NEWCGROUP | namespaces.NEWNET | namespaces.NEWIPC | namespaces.NEWUTS
_USER_NAMESPACES = namespaces.NEWUSER | namespaces.NEWNS | namespaces.NEWNET | namespaces.NEWIPC | namespaces.NEWUTS
"""The namespaces that the drill's user namespace owns. Its root can change its network, but not earlier mounts."""


def report_errors(work: Callable[[], int]) -> int:
    """Return the exit status of ``work``, or send its error to the agent and return 1."""
    try:
        return work()
    except (HasysError, OSError) as e:
        send(Failure(_format_error(e)))
    except Exception as e:  # The agent shows the message, and the traceback goes to the log.
        traceback.print_exc()
        send(
            Failure(
                msg("drill_sandbox.internal_error", "internal error: {type}: {output}", type=type(e).__name__, output=e)
            )
        )
    return 1


def fork(work: Callable[[], int]) -> int:
    """Run ``work`` with :func:`report_errors` in a child process, and return its ID."""
    if not (pid := os.fork()):
        try:
            os._exit(report_errors(work))
        finally:
            os._exit(1)
    return pid


def run_in_sandbox(
    build: Callable[[], None],
    work: Callable[[], int],
    directories: Sequence[str],
    become_init: Callable[[], object] | None = None,
) -> int:
    """Run ``work`` in the file system that ``build`` creates, and return its exit status.

    ``directories`` are on the disks that it may write to. ``become_init`` replaces PID 1 with another program.
    """
    map_request, map_reply, work_alive = os.pipe(), os.pipe(), os.pipe()

    def run_init() -> int:
        os.close(map_request[0])
        os.close(map_reply[1])
        _enter_namespaces(build, map_request[1], map_reply[0])
        if not (work_pid := os.fork()):
            os.set_inheritable(work_alive[1], True)
            return work()
        if become_init:
            become_init()
        while (reaped := os.wait())[0] != work_pid:
            continue
        return int(reaped[1] != 0)

    namespaces.unshare(namespaces.NEWPID)
    init_pid = fork(run_init)
    for fd in (map_request[1], map_reply[0], work_alive[1]):
        os.close(fd)
    try:
        if os.read(map_request[0], 1):
            _map_uids_and_gids(init_pid)
            os.write(map_reply[1], b"+")
        has_ended = watch(directories, work_alive[0])
    finally:
        os.kill(init_pid, signal.SIGKILL)  # systemd would keep running. An exit that has begun keeps its status.
        status = os.waitpid(init_pid, 0)[1]
    return int(not has_ended or (status != 0 and not become_init))


def watch(directories: Sequence[str], *pipes: int) -> bool:
    """Wait until one of the pipes is closed and return True, or until standard input is closed and return False.

    Raises ``HasysError`` if memory, or the space for one of the directories, runs out first.
    """
    poller = select.poll()
    for fd in (sys.stdin.fileno(), *pipes):
        poller.register(fd, select.POLLRDHUP)
    while not (closed := poller.poll(POLL_SECONDS * 1000)):
        if shortage := _find_memory_or_disk_shortage(directories):
            raise HasysError(msg("drill_sandbox.aborted", "aborted: {reason}", reason=shortage))
    return any(fd in pipes for fd, _ in closed)


def _enter_namespaces(build: Callable[[], None], request_fd: int, reply_fd: int) -> None:
    namespaces.set_parent_death_signal(signal.SIGKILL)
    namespaces.unshare(_SETUP_NAMESPACES & ~namespaces.NEWNS)
    namespaces.unshare_mounts()
    build()
    namespaces.unshare(_USER_NAMESPACES)
    os.write(request_fd, b"?")
    os.read(reply_fd, 1)
    namespaces.set_parent_death_signal(signal.SIGKILL)


def lower_priority(cgroup: Path) -> None:
    """Move this process into the drill's cgroup, and give it the lowest priority on the machine."""
    cgroup.mkdir(parents=True, exist_ok=True)
    (cgroup / "cgroup.procs").write_text("0")
    for weight in ("cpu.weight", "io.weight"):
        with suppress(OSError):  # The controller is not enabled.
            (cgroup / weight).write_text("1")
    os.setpriority(os.PRIO_PROCESS, 0, syscalls.LOWEST_PRIORITY)
    Path("/proc/self/oom_score_adj").write_text("1000")


def _map_uids_and_gids(pid: int) -> None:
    """Map every user and group ID to itself in the new user namespace, so that files keep their owners."""
    for kind in ("uid_map", "gid_map"):
        ranges = [line.split() for line in Path(f"/proc/self/{kind}").read_text().splitlines()]
        Path(f"/proc/{pid}/{kind}").write_text(
            "".join(f"{first_id} {first_id} {count}\n" for first_id, _, count in ranges)
        )


def _find_memory_or_disk_shortage(directories: Sequence[str]) -> str:
    """Return a message if memory or disk space is running out, otherwise ""."""
    meminfo = dict(line.split(":") for line in Path("/proc/meminfo").read_text().splitlines())
    memory = [int(meminfo[name].split()[0]) for name in ("MemAvailable", "MemTotal")]
    if memory[0] < memory[1] * MIN_FREE_FRACTION:
        return msg("drill_sandbox.low_memory", "the machine is low on memory")
    for path in directories:
        if disk_space.is_nearly_full(path):
            return msg("drill_sandbox.disk_nearly_full", t"the file system of {path} is nearly full")
    return ""


def _format_error(error: HasysError | OSError) -> str:
    """Describe an error in one line."""
    prefix = f"{error.filename}: " if isinstance(error, OSError) and error.filename else ""
    return concat(prefix, error.strerror) if isinstance(error, OSError) and error.strerror else str(error)
