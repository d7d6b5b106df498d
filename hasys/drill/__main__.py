"""The entry point of the drill processes that the agent starts.

``clone DIRECTORY... --last A,B``
    Clone the directories, with one pass for each ``ClonePass`` on standard input. The files A and B are cloned last.
``play DIRECTORY... --node NAME --groups A,B [--systemd] [--restored JSON]``
    Run the steps. Standard input carries a length and then the objects, and closing it ends the drill.
    ``--systemd`` says that the groups contain systemd units. ``--restored`` maps further directories to the
    restored backups that replace them.
``remove DIRECTORY...``
    Remove the clones.

Every command takes ``--cgroup``, the cgroup to run in, and ``--folder``, an empty directory for its mounts.
"""

from __future__ import annotations

import argparse
import json
import os
import select
import signal
import sys
import traceback
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from hasys.drill import disk_space, namespaces
from hasys.drill.agent_messages import Cloned, ClonePass, Failure, Finished, send
from hasys.linux import syscalls
from hasys.model.coded_messages import concat, msg
from hasys.model.errors import HasysError

MIN_FREE_FRACTION = 0.05
"""The drill is aborted if less than this fraction of the memory is free."""
POLL_SECONDS = 1.0
"""The interval between checks of free memory and disk space."""
_SETUP_NAMESPACES = namespaces.NEWNS | namespaces.NEWCGROUP | namespaces.NEWNET | namespaces.NEWIPC | namespaces.NEWUTS
_USER_NAMESPACES = namespaces.NEWUSER | namespaces.NEWNS | namespaces.NEWNET | namespaces.NEWIPC | namespaces.NEWUTS
"""The namespaces that the drill's user namespace owns. Its root can change its network, but not earlier mounts."""


def main() -> int:
    """Run the command. Exit status 1 means that it failed, and one line of output says why."""
    parser = argparse.ArgumentParser(prog="hasys.drill")
    parser.add_argument("do", choices=("clone", "play", "inside", "remove"))
    for option in ("--cgroup", "--folder", "--node", "--groups", "--last"):
        parser.add_argument(option, default="")
    parser.add_argument("--restored", type=json.loads, default={})
    parser.add_argument("--systemd", action="store_true")
    parser.add_argument("directories", nargs="*")
    args = parser.parse_args()
    try:
        return {"clone": _run_clone, "play": _run_sandbox, "inside": _run_steps, "remove": _remove}[args.do](args)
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


def _run_clone(args: argparse.Namespace) -> int:
    from hasys.drill import sandbox
    from hasys.drill.clone import DirectoryClone

    _lower_priority(Path(args.cgroup))
    sandbox.restrict_to_directories(args.directories, args.folder)
    clones = [DirectoryClone(path, args.last.split(",") if args.last else ()) for path in args.directories]
    for line in sys.stdin:
        if (kind := ClonePass(line.strip())) is ClonePass.VERIFY:
            send(Cloned(sum(clone.count_missed_directories() for clone in clones)))
        else:
            send(Cloned(sum(clone.clone_changed_files(only_busy=kind is ClonePass.BUSY) for clone in clones)))
    return 0


def _remove(args: argparse.Namespace) -> int:
    from hasys.drill import sandbox
    from hasys.drill.clone import remove_clone

    sandbox.restrict_to_directories(args.directories, args.folder)
    for path in args.directories:
        remove_clone(path)
    return 0


# ------------------------------------------------------------ outside the sandbox
def _run_sandbox(args: argparse.Namespace) -> int:
    """Start the sandbox's init process and supervise it. It is killed when the agent closes standard input."""
    stdin = sys.stdin.buffer
    objects_fd = syscalls.memfd_create("objects")
    with os.fdopen(os.dup(objects_fd), "wb") as file:
        file.write(stdin.read(int(stdin.readline())))
    _lower_priority(Path(args.cgroup))
    map_request, map_reply, steps_alive = os.pipe(), os.pipe(), os.pipe()
    namespaces.unshare(namespaces.NEWPID)
    if not (init_pid := os.fork()):
        os.close(map_request[0])
        os.close(map_reply[1])
        _run_init(args, objects_fd, map_request[1], map_reply[0], steps_alive[1])
    os.close(map_request[1])
    os.close(map_reply[0])
    os.close(steps_alive[1])
    if os.read(map_request[0], 1):
        _map_uids_and_gids(init_pid)
        os.write(map_reply[1], b"+")
    init_pidfd = syscalls.pidfd_open(init_pid)
    while True:
        ready = select.select([init_pidfd, steps_alive[0], sys.stdin], [], [], POLL_SECONDS)[0]
        if init_pidfd in ready:
            return os.waitstatus_to_exitcode(os.waitpid(init_pid, 0)[1])
        if steps_alive[0] in ready:  # The steps have ended, but systemd would keep running.
            os.kill(init_pid, signal.SIGKILL)
            os.waitpid(init_pid, 0)
            return 0
        if ready or (shortage := _find_memory_or_disk_shortage([*args.directories, *args.restored.values()])):
            os.kill(init_pid, signal.SIGKILL)
            os.waitpid(init_pid, 0)
            if ready:
                return 1
            raise HasysError(msg("drill_sandbox.aborted", "aborted: {reason}", reason=shortage))


def _lower_priority(cgroup: Path) -> None:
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
            return msg("drill_sandbox.disk_nearly_full", "the file system of {path} is nearly full", path=path)
    return ""


# ------------------------------------------------------------ inside the sandbox
def _run_init(args: argparse.Namespace, objects_fd: int, request_fd: int, reply_fd: int, alive_fd: int) -> None:
    """Run as PID 1: build the sandbox, start the steps, and reap orphans or become systemd, which reaps them.

    This function does not return. ``alive_fd`` stays open for as long as the steps run.
    """
    from hasys.drill import sandbox, systemd

    status = 1
    try:
        namespaces.set_parent_death_signal(signal.SIGKILL)
        namespaces.unshare(_SETUP_NAMESPACES & ~namespaces.NEWNS)
        namespaces.unshare_mounts()
        sandbox.build(args.folder, args.directories, args.restored)
        namespaces.unshare(_USER_NAMESPACES)
        os.write(request_fd, b"?")
        os.read(reply_fd, 1)
        namespaces.set_parent_death_signal(signal.SIGKILL)
        steps_pid = os.fork()
        if not steps_pid:
            os.set_inheritable(alive_fd, True)
            os.set_inheritable(objects_fd, True)
            os.dup2(objects_fd, 0)
            argv = ("inside", "--node", args.node, "--groups", args.groups, *(["--systemd"] * args.systemd))
            if not os.path.exists(sys.executable):
                raise HasysError(
                    msg(
                        "drill_sandbox.interpreter_hidden",
                        "{path} is not visible in the drill sandbox; add its file system to /etc/fstab",
                        path=sys.executable,
                    )
                )
            # Our own interpreter.
            os.execv(sys.executable, (sys.executable, "-P", "-m", "hasys.drill", *argv))  # noqa: S606
        if args.systemd:
            systemd.exec_systemd()
        while (reaped := os.wait())[0] != steps_pid:
            continue
        status = os.waitstatus_to_exitcode(reaped[1])
    except (HasysError, OSError) as e:
        send(Failure(_format_error(e)))
    finally:
        os._exit(status if status >= 0 else 1)


def _run_steps(args: argparse.Namespace) -> int:
    import anyio

    from hasys.drill.runner import run_drill
    from hasys.v1 import api_pb2

    os.lseek(0, 0, os.SEEK_SET)
    with open(0, "rb", closefd=False) as file:
        listing = api_pb2.ListResponse.FromString(file.read())
    send(Finished(anyio.run(run_drill, args.node, args.groups.split(","), listing.objects, args.systemd)))
    return 0


def _format_error(error: HasysError | OSError) -> str:
    """Describe an error in one line."""
    prefix = f"{error.filename}: " if isinstance(error, OSError) and error.filename else ""
    return concat(prefix, error.strerror) if isinstance(error, OSError) and error.strerror else str(error)


if __name__ == "__main__":
    code = main()
    sys.stdout.flush()
    os._exit(code)
