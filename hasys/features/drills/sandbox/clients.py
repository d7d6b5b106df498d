"""Run an administrator's program in the sandbox that a drill has kept on this node."""

import os
import signal
import subprocess
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from hasys.linux import procfs
from hasys.model.coded_messages import concat, msg
from hasys.model.errors import NotFound, Refused
from hasys.util import dataclass_json
from hasys.util.files import read_or_empty

RECORD_NAME = "sandbox.json"
"""The file in the node's run directory that describes the most recently kept sandbox."""
_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
_INHERITED_VARIABLES = ("TERM", "LANG", "LC_ALL", "LC_CTYPE", "TZ", "MYSQL_PWD", "PGPASSWORD")


@dataclass(frozen=True, slots=True)
class SandboxRecord:
    """Tells a client how to enter a sandbox."""

    groups: tuple[str, ...]
    pid: int
    """The sandbox's PID 1, as the node sees it."""
    started_at: int
    cgroup: str
    end_reason: str = ""

    @property
    def is_running(self) -> bool:
        return not self.end_reason and procfs.started_at(self.pid) == self.started_at


def run_client(run_dir: Path, group: str, command: Sequence[str]) -> int:
    """Run a program with the standard streams of this process, and return its exit status. This needs root.

    Raises ``NotFound`` if the group has no sandbox here, and otherwise ``Refused`` or ``OSError``.
    """
    content = read_or_empty(run_dir / RECORD_NAME)
    record: SandboxRecord | None = dataclass_json.decode(SandboxRecord, content) if content else None
    if record is None or group not in record.groups:
        raise NotFound(describe_no_sandbox(group))
    if not record.is_running:
        raise NotFound(concat(record.end_reason, "; " * bool(record.end_reason), describe_no_sandbox(group)))
    from hasys.features.drills.sandbox.supervisor import lower_priority

    inherited = {name: os.environ[name] for name in _INHERITED_VARIABLES if name in os.environ}
    with subprocess.Popen(  # noqa: TID251  # The program inherits the standard streams, and has no timeout.
        ["nsenter", f"--target={record.pid}", "--all", "--root", "--wd", "--", *command],
        env={**inherited, "PATH": _PATH, "HOME": "/root", "USER": "root", "HASYS_DRILL": "1"},
        cwd="/",
        start_new_session=True,  # A restored program must not be able to type into root's terminal.
        preexec_fn=lambda: lower_priority(Path(record.cgroup)),
    ) as process:
        try:
            status = process.wait()
        finally:
            if process.returncode is None:
                with suppress(ProcessLookupError):
                    os.killpg(process.pid, signal.SIGKILL)
    if status == -signal.SIGKILL:
        raise Refused(
            msg(
                "drill_sandbox.client_killed",
                "{command} was killed, probably because the sandbox has ended; its output is incomplete",
                command=command[0],
            )
        )
    return status if status >= 0 else 128 - status


def describe_no_sandbox(group: str) -> str:
    return msg(
        "drill_sandbox.none", t"{group} has no running sandbox; start one with 'hasys doctor drill {group} --for 1h'"
    )
