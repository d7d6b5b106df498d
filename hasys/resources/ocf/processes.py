"""Find the processes of a running OCF resource that are outside its cgroup, and move them into it.

They are outside if another cluster manager started the resource, or if the agent used ``su``, which opens a login
session with a cgroup of its own.
"""

import os
import re
from collections.abc import Iterator, Mapping
from contextlib import suppress
from pathlib import Path

from hasys.api.schema.kinds.ocf_resource import instance_name
from hasys.linux import cgroup as cgroups
from hasys.linux.procfs import stat
from hasys.ocf.environment import split_agent_name
from hasys.ocf.metadata import Metadata
from hasys.resources.application.cgroup import Cgroup
from hasys.v1 import objects_pb2 as pb

PROC = Path("/proc")
MAX_PASSES = 10
"""The limit on the passes that catch the processes which were forked during the previous pass."""
_MOVABLE_UNIT = re.compile(r"pacemaker(_remote)?\.service|session-\w+\.scope")
_PID_DIRECTIVE = re.compile(r"""^[ \t]*(?:pid|PidFile)\s+["']?(/[^\s;"'$]+)""", re.MULTILINE)
_PID_LINE = re.compile(r" *([0-9]{1,9}) *$", re.MULTILINE)
"""The first line of a PID file. A login shell may have written its banner there instead."""
_MAX_FILE_BYTES = 256 * 1024


def move_into_cgroup(resource: pb.OcfResource, metadata: Metadata, cgroup: Cgroup) -> list[tuple[int, str]]:
    """Move the processes of the resource into the cgroup. The call blocks.

    Return the processes that were left where they are because another service manages them, each with its cgroup.
    """
    root = cgroups.mount_point()
    foreign: dict[int, str] = {}
    cgroup.create()
    for _ in range(MAX_PASSES):
        outside = _find_processes(resource, metadata) - set(cgroup.pids()) - foreign.keys()
        if not outside:
            break
        for pid in sorted(outside):
            with suppress(FileNotFoundError, ProcessLookupError):  # The process has exited.
                location = cgroups.parse_membership((PROC / str(pid) / "cgroup").read_text(errors="replace"), root)
                if is_movable(location):
                    cgroup.procs_file.write_text(str(pid))
                else:
                    foreign[pid] = location
    return sorted(item for item in foreign.items() if not item[1].startswith("/hasys."))  # Those are fenced anyway.


def is_movable(location: str) -> bool:
    """Return whether a process may be taken from this cgroup, which no other service or container depends on."""
    names = location.strip("/").split("/")
    units = [name for name in names if name.endswith((".service", ".scope"))]
    if names[0].startswith(("hasys.", "docker", "lxc")):
        return False
    return not units or _MOVABLE_UNIT.fullmatch(units[-1]) is not None


def find_pid_files(resource: pb.OcfResource, metadata: Metadata) -> list[str]:
    """Return the paths at which the service may have recorded its process ID. The call blocks."""
    resource_type = split_agent_name(resource.spec.agent)[1]
    # The defaults in the metadata were computed for an instance that is named after the agent.
    defaults = {p.name: p.default for p in metadata.parameters}
    if resource_type in ("anything", "pound", "varnish", "mysql-proxy"):
        pattern = re.compile(rf"{re.escape(resource_type)}(?=\.pid$)")
        defaults = {name: pattern.sub(instance_name(resource), value) for name, value in defaults.items()}
    values = defaults | {name: value for name, value in resource.spec.parameters.items() if value}
    paths = [value for name, value in values.items() if re.search(r"(^|_)pid(_?file)?$", name)]
    return [path for path in (*paths, *_known_pid_files(resource_type, values)) if path.startswith("/")]


def _known_pid_files(resource_type: str, values: Mapping[str, str]) -> list[str]:
    """Return the PID files of the agents that have no parameter for their path."""
    match resource_type:
        case "redis":
            return [f"{values.get('rundir')}/{values.get('pidfile_name')}"]
        case "pgsql" | "pgsqlms":
            return [f"{values.get('datadir') or values.get('pgdata')}/postmaster.pid"]
        case "nginx":
            configuration = _read(values.get("configfile") or "/etc/nginx/nginx.conf")
            return _PID_DIRECTIVE.findall(configuration) or ["/run/nginx.pid"]
        case "apache":
            configuration = _read(values.get("configfile", ""))
            return _PID_DIRECTIVE.findall(configuration) or ["/run/apache2/apache2.pid", "/run/httpd/httpd.pid"]
    return []


def _find_processes(resource: pb.OcfResource, metadata: Metadata) -> set[int]:
    """Return the processes that a PID file names or that have the environment of the instance, with descendants."""
    variables = re.compile(rf"(?:^|\0)OCF_RESOURCE_INSTANCE={re.escape(instance_name(resource))}(?::\d+)?\0")
    resource_type = f"OCF_RESOURCE_TYPE={split_agent_name(resource.spec.agent)[1]}\0"
    parents = dict(_list_local_processes())
    found = {
        pid for pid in parents if resource_type in (text := _read(f"{PROC}/{pid}/environ")) and variables.search(text)
    }
    if command_line := find_command_line_pattern(resource.spec):
        found |= {pid for pid in parents if command_line.match(_read(f"{PROC}/{pid}/cmdline"))}
    for path in find_pid_files(resource, metadata):
        if (match := _PID_LINE.match(_read(path))) and int(match[1]) in parents:
            found.add(int(match[1]))
    while children := {pid for pid, parent in parents.items() if parent in found} - found:
        found |= children
    return found


def _list_local_processes() -> Iterator[tuple[int, int]]:
    """Yield each live user process in this network namespace with its parent, except for init and this process."""
    namespace = os.readlink(PROC / "self/ns/net")
    for pid in {int(name) for name in os.listdir(PROC) if name.isdecimal()} - {1, os.getpid()}:
        with suppress(OSError):  # The process has exited, or is a kernel thread, which has no executable.
            os.readlink(f"{PROC}/{pid}/exe")
            if os.readlink(f"{PROC}/{pid}/ns/net") == namespace and (info := stat(pid)) and info.is_alive:
                yield pid, info.parent


def _read(path: str) -> str:
    """Return the beginning of a regular file, or "" if it cannot be read."""
    with suppress(OSError):
        if os.path.isfile(path):
            with open(path, "rb") as file:
                return file.read(_MAX_FILE_BYTES).decode(errors="replace")
    return ""


def find_command_line_pattern(spec: pb.OcfResourceSpec) -> re.Pattern[str] | None:
    """Return a pattern for the start of ``/proc/PID/cmdline`` of Oracle's processes, or None for other agents.

    The agents oracle and oralsnr write no PID file, and start Oracle through ``su -``, which clears the environment.
    """
    if spec.agent == "ocf:heartbeat:oracle" and (sid := spec.parameters.get("sid")):
        return re.compile(rf"(ora|xe|db)_[a-z0-9]{{3,4}}_{re.escape(sid)}[ \0]*\Z")
    if spec.agent == "ocf:heartbeat:oralsnr":
        home = spec.parameters.get("home", "").rstrip("/")
        listener = re.escape(spec.parameters.get("listener") or "LISTENER")
        directory = re.escape(home) if home else r"[^\0]*"
        return re.compile(rf"{directory}/bin/tnslsnr\0(?:[^\0]*\0)*?(?i:{listener})\0")
    return None
