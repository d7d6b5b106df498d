"""Find out why a unit has failed in a drill. Its logs are discarded with the sandbox, so the report must say it."""

import glob
import re
from pathlib import Path

from hasys.model.coded_messages import msg
from hasys.resources.application import output_files

COMMAND_PROPERTIES = "ExecStartPre,ExecStart,ExecStartPost"
_COMMAND_RESULT = re.compile(r"path=(\S+) ; argv.* ; ignore_errors=no ;.* ; code=(exited|killed|dumped) ; status=(\d+)")
_SETUP_STATUSES = range(200, 246)
"""The statuses with which systemd itself ends a process that it cannot set up. See systemd.exec(5)."""


def describe_failed_command(properties: str) -> str:
    """Describe the command that failed, given ``systemctl show`` of :data:`COMMAND_PROPERTIES`, or return ""."""
    for program, code, status in _COMMAND_RESULT.findall(properties):
        if code != "exited":
            return msg(
                "drill_sandbox.command_killed",
                "{program} was killed by signal {number}",
                program=program,
                number=status,
            )
        if int(status) in _SETUP_STATUSES:
            return msg(
                "drill_sandbox.command_not_run",
                t"systemd cannot run {program} (status {status}, see 'man systemd.exec')",
            )
        if int(status):
            return msg("drill_sandbox.command_failed", t"{program} exited with status {status}")
    return ""


class LogFiles:
    """The log files in a directory and its subdirectories. What they contain at first is from before the drill."""

    def __init__(self, directory: str = "/var/log") -> None:
        self._directory = directory
        self._sizes = {name: output_files.file_size(Path(directory, name)) for name in self._list()}

    def _list(self) -> list[str]:
        names = (name for pattern in ("*", "*/*") for name in glob.glob(pattern, root_dir=self._directory))
        return sorted(
            name for name in names if not name.startswith("journal/") and Path(self._directory, name).is_file()
        )

    def read_new(self, program: str) -> str:
        """Return the ends of what was added to the files that are named after a program, such as samba/log.smbd."""
        names = (name for name in self._list() if program in re.split("[/._]", name) and "access" not in name)
        texts = (output_files.tail(Path(self._directory, name), self._sizes.get(name, 0)) for name in names)
        return "\n".join(filter(None, texts))
