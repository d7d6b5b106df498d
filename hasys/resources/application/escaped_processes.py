"""Detect processes of a resource that run outside its cgroup, where a fence would not kill them."""

import os
import re
from collections.abc import Iterator, Sequence
from contextlib import suppress
from fnmatch import fnmatchcase
from pathlib import Path

import anyio

from hasys.linux.cgroup import mount_point, parse_membership
from hasys.linux.procfs import read_value
from hasys.model.cgroup_path_validation import find_delegated_start, strip_comments
from hasys.model.coded_messages import join_texts, msg
from hasys.model.value_class import value_class
from hasys.resources.application.cgroup import Cgroup, find_mount
from hasys.resources.application.process import LOOKUP_TIMEOUT_SECONDS, CommandSpec, is_launching
from hasys.resources.driver import DriverContext, ResourceInstance
from hasys.util import systemd
from hasys.util.async_commands import run_abandonable
from hasys.util.files import read_regular

PROC = Path("/proc")
MAX_LISTED = 3
MAX_SCRIPT_BYTES = 256 << 10
MAX_NESTED_SCRIPTS = 32
_SYSTEM_DIRECTORIES = (
    "/bin/",
    "/sbin/",
    "/lib/",
    "/usr/bin/",
    "/usr/sbin/",
    "/usr/lib",
    "/usr/share/",
    "/etc/init.d/",
    "/etc/rc.d/",
)
NODE_CGROUP_PATTERN = "/hasys.*"
"""The cgroups that some guard fences: this node's, or those of another node on this machine with a group of the same
name.
"""
_PF_EXITING, _PF_FORKNOEXEC = 0x4, 0x40
"""Flags in /proc/PID/stat: the process is exiting, and it has executed no program since its fork."""


@value_class
class Escape:
    """What a fence may fail to kill."""

    message: str = ""
    is_evident: bool = False
    """Whether the group must not count on a fence. A resource may just as well have no processes at all."""


def find_escape(
    instance: ResourceInstance,
    cgroup: Cgroup,
    pipe: Path,
    command: CommandSpec | None = None,
    needs_process: bool = False,
) -> Escape:
    """Look for the processes that ``command`` has started outside the cgroup. The call blocks.

    Processes are recognized by what they inherit: the environment that hasys sets, or the output ``pipe``. A process
    that a daemon starts on request inherits neither, so only the command can reveal it, or an empty cgroup if the
    resource ``needs_process`` to serve.
    """
    mount = find_mount()
    external = tuple(f"/{os.path.relpath(path, mount)}" for path in cgroup.external_paths)
    descendants = list(_find_descendants(instance, str(pipe)))
    is_launch_pending = any(is_launching(int(proc_dir.name), cgroup) for proc_dir in descendants)
    escaped = [
        msg("application.process_in_cgroup", "process {pid} ({name}) in {cgroup}", pid=pid, name=name, cgroup=location)
        for pid, name, location in _locate(descendants)
        if not _is_under_any_pattern(location, (NODE_CGROUP_PATTERN, *external))
    ]
    if escaped:
        listed = join_texts(", ", escaped[:MAX_LISTED])
        return Escape(
            msg("application.escaped_processes", "{processes}: add that cgroup to runsIn", processes=listed), True
        )
    is_empty = not is_launch_pending and not cgroup.is_populated()
    if command and (delegation := find_delegation(command.argv, command.directory, cgroup, is_empty=is_empty)).message:
        return delegation
    if is_empty:
        message = msg(
            "application.cgroup_empty",
            "its cgroup has no processes; if another service runs it (Docker, libvirt), add that cgroup to runsIn",
        )
        return Escape(message, is_evident=needs_process or bool(external))
    return Escape()


def find_delegation(argv: Sequence[str], directory: str, cgroup: Cgroup, *, is_empty: bool = False) -> Escape:
    """Look for another manager in a command and in the scripts that it names. The call blocks."""
    if cgroup.external_paths:
        return Escape()
    text = " ".join(argv)
    texts = [text, *map(_read_script, _find_paths(text, directory))]
    if is_empty:  # With processes, a helper that a nested script starts is more likely than an escape.
        texts += _read_nested_scripts(texts[1:], directory)
    text = "\n".join(texts)
    if not (found := find_delegated_start(text, is_any_manager=is_empty)):
        return Escape()
    message = msg(
        "application.started_by_manager", "'{command}' runs it in another cgroup: add that one to runsIn", command=found
    )
    return Escape(message, is_evident=True)


def _find_paths(text: str, directory: str) -> list[Path]:
    return [Path(directory, word) for word in dict.fromkeys(re.findall(r"[^\s;&|'\"=]+", text))]


def _read_nested_scripts(scripts: Sequence[str], directory: str) -> list[str]:
    """Return the scripts that these name, at any depth. Those of the system mention managers without using them."""
    found: dict[Path, str] = {}
    pending = list(scripts)
    while pending and len(found) < MAX_NESTED_SCRIPTS:
        for path in _find_paths(strip_comments(pending.pop()), directory):
            if path not in found and not str(path).startswith(_SYSTEM_DIRECTORIES) and (text := _read_script(path)):
                found[path] = text
                pending.append(text)
    return list(found.values())


def _read_script(path: Path) -> str:
    with suppress(OSError, ValueError):
        content = read_regular(path, MAX_SCRIPT_BYTES) if path.is_file() else b""
        if content.startswith(b"#!") or path.suffix == ".sh":
            return os.fsdecode(content)
    return ""


async def protect_from_logouts(context: DriverContext, cgroup: Cgroup) -> None:
    """Keep logind from deleting the shared memory of the processes.

    It does so when the last session of their user ends, and the processes themselves are in none.
    """
    if not systemd.LOGIND_SEATS.is_dir():  # /run is in memory.
        return
    with anyio.move_on_after(LOOKUP_TIMEOUT_SECONDS):
        if file := await run_abandonable(_keep_ipc, cgroup):
            context.record_event("SharedMemoryKept", file)


def _keep_ipc(cgroup: Cgroup) -> str:
    with suppress(OSError):
        uids = (re.search(r"(?m)^Uid:\s+(\d+)", read_value(PROC / str(pid) / "status")) for pid in cgroup.pids())
        if any(uid and int(uid[1]) > systemd.MAX_SYSTEM_UID for uid in uids):
            return str(systemd.keep_ipc_after_logout() or "")
    return ""


def _is_under_any_pattern(path: str, patterns: tuple[str, ...]) -> bool:
    return any(fnmatchcase(path, pattern) or fnmatchcase(path, f"{pattern}/*") for pattern in patterns)


def _find_descendants(instance: ResourceInstance, pipe: str) -> Iterator[Path]:
    """Yield the directory in /proc of every process that originates from this resource."""
    markers = {
        f"HASYS_{key}={value}".encode() for key, value in (("GROUP", instance.group), ("RESOURCE", instance.name))
    }
    for proc_dir in PROC.iterdir():
        if proc_dir.name.isdecimal():
            with suppress(OSError):  # The process has exited.
                if markers <= set((proc_dir / "environ").read_bytes().split(b"\0")) or _writes_to_pipe(proc_dir, pipe):
                    yield proc_dir


def _locate(proc_dirs: list[Path]) -> Iterator[tuple[int, str, str]]:
    """Yield the PID, name and cgroup of each process, except those whose cgroup is only transient.

    A launcher begins in the cgroup of the agent. The kernel shows the root cgroup for a child until its fork is
    complete, and in version 1 also for a process that is exiting. The start is checked before the cgroup is read and
    the exit after it, so that a process cannot change its state unnoticed in between.
    """
    for proc_dir in proc_dirs:
        with suppress(OSError):  # The process has exited.
            pid = int(proc_dir.name)
            flags, page_faults = _read_flags_and_page_faults(proc_dir)
            has_never_run = flags & _PF_FORKNOEXEC and not page_faults  # A child's first write to memory faults.
            if has_never_run or is_launching(pid):
                continue
            name, location = (proc_dir / "comm").read_text(errors="replace").strip(), _cgroup_of(proc_dir)
            if not _read_flags_and_page_faults(proc_dir)[0] & _PF_EXITING:
                yield pid, name, location


def _read_flags_and_page_faults(proc_dir: Path) -> tuple[int, int]:
    fields = (proc_dir / "stat").read_bytes().rpartition(b") ")[2].split()
    return int(fields[6]), int(fields[7])


def _writes_to_pipe(proc_dir: Path, pipe: str) -> bool:
    outputs = (proc_dir / "fd" / number for number in ("1", "2"))
    return any(os.readlink(file) == pipe for file in outputs if file.is_symlink())


def _cgroup_of(proc_dir: Path) -> str:
    """Return the path of the process in the cgroup hierarchy that hasys uses."""
    return parse_membership((proc_dir / "cgroup").read_text(errors="replace"), mount_point())
