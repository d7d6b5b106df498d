"""The entry point of the drill processes that the agent starts.

``clone DIRECTORY... --last A,B``
    Clone the directories, with one pass for each ``ClonePass`` on standard input. The files A and B are cloned last.
``stage DIRECTORY... --sizes JSON``
    Create empty clones for backups of these sizes, and watch the free space until standard input is closed.
``play DIRECTORY... --node NAME --groups A,B [--systemd] [--kvm] [--keep] [--restored JSON]``
    Run the steps. Standard input carries a length and then the objects, and closing it ends the drill.
    ``--systemd`` says that the groups contain systemd units. ``--restored`` maps further directories to the
    restored backups that replace them. With ``--keep``, the resources keep running after the report.
    ``--kvm`` gives the sandbox /dev/kvm.
``remove DIRECTORY...``
    Remove the clones.

Every command takes ``--cgroup``, the cgroup to run in, and ``--folder``, an empty directory for its mounts.
"""

import argparse
import json
import os
import sys
from functools import partial
from pathlib import Path
from typing import NoReturn

from hasys.features.drills.sandbox import disk_space
from hasys.features.drills.sandbox.agent_messages import Cloned, ClonePass, send
from hasys.features.drills.sandbox.supervisor import lower_priority, report_errors, run_in_sandbox, watch
from hasys.linux import namespaces, syscalls
from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError


def main() -> int:
    """Run the command. Exit status 1 means that it failed, and one line of output says why."""
    parser = argparse.ArgumentParser(prog="hasys.features.drills.sandbox")
    parser.add_argument("do", choices=("clone", "stage", "play", "inside", "remove"))
    for option in ("--cgroup", "--folder", "--node", "--groups", "--last"):
        parser.add_argument(option, default="")
    parser.add_argument("--restored", type=json.loads, default={})
    parser.add_argument("--systemd", action="store_true")
    parser.add_argument("--kvm", action="store_true")
    parser.add_argument("--keep", action="store_true")
    parser.add_argument("--sizes", type=json.loads, default={})
    parser.add_argument("directories", nargs="*")
    args = parser.parse_args()
    actions = {"clone": _run_clone, "stage": _stage, "play": _run_sandbox, "inside": _run_steps, "remove": _remove}
    return report_errors(partial(actions[args.do], args))


def _run_clone(args: argparse.Namespace) -> int:
    from hasys.features.drills.sandbox import sandbox
    from hasys.features.drills.sandbox.clone import DirectoryClone

    lower_priority(Path(args.cgroup))
    sandbox.restrict_to_directories(args.directories, args.folder)
    clones = [DirectoryClone(path, args.last.split(",") if args.last else ()) for path in args.directories]
    for line in sys.stdin:
        if (kind := ClonePass(line.strip())) is ClonePass.VERIFY:
            send(Cloned(sum(clone.count_missed_directories() for clone in clones)))
        else:
            send(Cloned(sum(clone.clone_changed_files(only_busy=kind is ClonePass.BUSY) for clone in clones)))
    return 0


def _remove(args: argparse.Namespace) -> int:
    from hasys.features.drills.sandbox import sandbox
    from hasys.features.drills.sandbox.clone import remove_clone

    sandbox.restrict_to_directories(args.directories, args.folder)
    for path in args.directories:
        remove_clone(path)
    return 0


def _stage(args: argparse.Namespace) -> int:
    from hasys.directories.storage.standby_read_only_mount import unmount_in_namespace
    from hasys.features.drills.sandbox.clone import CLONE_SUBDIR, remove_clone

    lower_priority(Path(args.cgroup))
    namespaces.unshare_mounts()
    needed: dict[int, int] = {}
    for path in args.directories:
        unmount_in_namespace(path)
        remove_clone(path)
        clone = Path(path, CLONE_SUBDIR)
        clone.parent.mkdir(0o700, exist_ok=True)
        clone.mkdir(0o700)
        device = clone.stat().st_dev
        needed[device] = needed.get(device, 0) + args.sizes[path]
        disk_space.check_space_for_copy(path, needed[device])
    send(Cloned(0))
    watch(args.directories)
    return 0


def _run_sandbox(args: argparse.Namespace) -> int:
    """Run the steps in a sandbox, which is killed when the agent closes standard input."""
    from hasys.features.drills.sandbox import sandbox, systemd

    stdin = sys.stdin.buffer
    objects_fd = syscalls.memfd_create("objects")
    with os.fdopen(os.dup(objects_fd), "wb") as file:
        file.write(stdin.read(int(stdin.readline())))
    lower_priority(Path(args.cgroup))
    return run_in_sandbox(
        partial(sandbox.build, args.folder, args.directories, args.restored, has_kvm=args.kvm),
        partial(_exec_steps, args, objects_fd),
        [*args.directories, *args.restored.values()],
        systemd.exec_systemd if args.systemd else None,
    )


def _exec_steps(args: argparse.Namespace, objects_fd: int) -> NoReturn:
    os.dup2(objects_fd, 0)
    flags = ["--systemd"] * args.systemd + ["--keep"] * args.keep
    if not os.path.exists(sys.executable):
        raise HasysError(
            msg(
                "drill_sandbox.interpreter_hidden",
                "{path} is not visible in the drill sandbox; add its file system to /etc/fstab",
                path=sys.executable,
            )
        )
    argv = (
        sys.executable,
        "-P",
        "-m",
        "hasys.features.drills.sandbox",
        "inside",
        "--node",
        args.node,
        "--groups",
        args.groups,
        *flags,
    )
    os.execv(sys.executable, argv)  # noqa: S606  # Our own interpreter.


def _run_steps(args: argparse.Namespace) -> int:
    import anyio

    from hasys.features.drills.sandbox.runner import run_drill
    from hasys.v1 import api_pb2

    os.lseek(0, 0, os.SEEK_SET)
    with open(0, "rb", closefd=False) as file:
        listing = api_pb2.ListResponse.FromString(file.read())
    anyio.run(run_drill, args.node, args.groups.split(","), listing.objects, args.systemd, args.keep)
    return 0


if __name__ == "__main__":
    code = main()
    sys.stdout.flush()
    os._exit(code)
