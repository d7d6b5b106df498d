"""The input of the SELinux and AppArmor checks: this node's protected services, and the kernel's recent denials."""

import os
import re
import time
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from hasys.linux.procfs import read_value
from hasys.model.protected_paths import is_within
from hasys.util import commands, systemd
from hasys.util.files import read_end
from hasys.v1 import objects_pb2 as pb

AUDIT_LOG = Path("/var/log/audit/audit.log")
RECENT_HOURS = 24
_AUDIT_TAIL_BYTES = 8 << 20
_COMMAND_TIMEOUT_SECONDS = 30.0
_COMM_LENGTH = 15
"""The length to which the kernel cuts the name of a program."""
_FIELD = re.compile(r'(\w+)=(?:"([^"]*)"|(\S+))')
_ENCODED_FIELDS = ("comm", "name", "path")
"""The fields that the kernel writes in hexadecimal, without quotes, if they contain a space or a non-ASCII byte."""
_INTERPRETERS = ("sh", "bash", "dash", "env")


@dataclass(frozen=True, slots=True)
class ProtectedGroup:
    """The parts of a group that a security module can confine."""

    name: str
    directories: tuple[str, ...] = ()
    programs: tuple[str, ...] = ()
    """The executable files of its services."""
    process_labels: tuple[str, ...] = ()
    """The SELinux labels or AppArmor profiles of the services that are running."""

    def owns(self, denial: Mapping[str, str]) -> bool:
        """Return whether a denial names one of the group's programs or a file in its directories."""
        path = denial.get("path") or denial.get("name", "")
        names = {Path(program).name[:_COMM_LENGTH] for program in self.programs}.difference(_INTERPRETERS)
        return denial.get("comm") in names or any(is_within(f"/{path.lstrip('/')}", d) for d in self.directories)


def protected_groups(objects: Iterable[pb.Object], node: str) -> list[ProtectedGroup]:
    """Return the groups that can run on ``node``."""
    everything = list(objects)
    return [
        _describe_group(obj.group.metadata.name, everything)
        for obj in everything
        if any(candidate.name == node for candidate in obj.group.spec.nodes)
    ]


def _describe_group(name: str, objects: Iterable[pb.Object]) -> ProtectedGroup:
    directories, programs, labels = [], [], []
    for obj in objects:
        if obj.replicated_directory.metadata.group == name:
            directories.append(obj.replicated_directory.spec.path)
        elif obj.application.metadata.group == name:
            programs += obj.application.spec.run.command[:1]
        elif obj.postgresql.metadata.group == name:
            programs.append("postgres")
        elif obj.systemd_unit.metadata.group == name:
            show = systemd.show_arguments([obj.systemd_unit.spec.unit], ["ExecStart", "MainPID"])
            unit = command_output(*systemd.command_line(*show))
            programs += map(os.path.realpath, re.findall(r"\bpath=(\S+)", unit))
            for pid in re.findall(r"^MainPID=([1-9]\d*)$", unit, re.MULTILINE):
                with suppress(OSError):  # The process has ended.
                    programs.append(os.readlink(f"/proc/{pid}/exe"))
                    labels.append(read_value(Path(f"/proc/{pid}/attr/current")).rstrip("\0"))
    return ProtectedGroup(name, tuple(directories), tuple(dict.fromkeys(programs)), tuple(labels))


def recent_denials() -> list[dict[str, str]]:
    """Return the fields of the recent denials, oldest first. Without auditd, they are in the journal."""
    since = time.time() - RECENT_HOURS * 3600
    journal = ("journalctl", "--quiet", "--output=cat", f"--since=@{since:.0f}", "--lines=20000")
    lines = command_output(*journal, "_TRANSPORT=kernel", "_TRANSPORT=audit").splitlines()
    return list(parse_denials([*lines, *read_audit_log(_AUDIT_TAIL_BYTES).splitlines()], since))


def read_audit_log(max_bytes: int) -> str:
    """Return the end of auditd's log, or an empty string if it cannot be read."""
    with suppress(OSError):
        return read_end(AUDIT_LOG, max_bytes).decode(errors="replace")
    return ""


def parse_denials(lines: Iterable[str], since: float) -> Iterator[dict[str, str]]:
    """Yield the fields of each SELinux or AppArmor denial in a log. ``denied`` holds the permissions."""
    for line in lines:
        permissions = re.search(r"avc: +denied +\{ (.*?) \}", line)
        stamp = re.search(r"audit\((\d+)\.", line)
        if (permissions or 'apparmor="DENIED"' in line) and (stamp is None or int(stamp[1]) >= since):
            fields = {key: quoted or _decode(key, bare) for key, quoted, bare in _FIELD.findall(line)}
            denied = permissions[1] if permissions else fields.get("denied_mask") or fields.get("operation", "")
            yield {**fields, "denied": denied}


def _decode(key: str, value: str) -> str:
    with suppress(ValueError):
        return bytes.fromhex(value).decode(errors="replace") if key in _ENCODED_FIELDS else value
    return value


def command_output(*command: str) -> str:
    """Return the output of a command, or an empty string if the program is missing or times out."""
    return commands.output_or_empty(command, timeout=_COMMAND_TIMEOUT_SECONDS, check=False)
