"""The gate: the process whose life permits a group's jobs to run. Its arguments are the group and two cgroups.

It lives in the cgroup into which it moves cron's shells. A fence that has emptied that cgroup has therefore ended all
runs, and no further run can be admitted. The working directory is the group's directory below /run.
"""

import os
import socket
import struct
import sys
from collections.abc import Iterable
from contextlib import suppress
from functools import partial
from pathlib import Path

from hasys.linux import cgroup, procfs
from hasys.model.scheduled_jobs import GROUP_VARIABLE, RUN_PREFIX, SOCKET_NAME

IDLE_SECONDS, BUSY_SECONDS = 0.5, 0.1
"""The intervals at which escaped processes are searched, without and with a run in progress."""
MAX_ANCESTORS = 16
_CREDENTIALS = struct.Struct("iII")


class Gate:
    """Keeps the runs of a group's jobs in the cgroups that a fence kills."""

    def __init__(self, group: str, own_cgroup: Path, timer_cgroup: Path) -> None:
        self._variable = f"{GROUP_VARIABLE}={group}".encode()
        self._own_cgroup, self._timer_cgroup = own_cgroup, timer_cgroup
        self.members: dict[int, int | None] = {}
        """The start time of each known process of a run."""

    def admit(self, pid: int, uid: int) -> None:
        """Take the shell that started the client ``pid``. An administrator's own shell must survive a switchover."""
        shell = int(_read_status(pid)["PPid"][0])
        if uid in (0, int(_read_status(shell)["Uid"][0])) and _was_started_by_cron(shell):
            self._move(shell)
            self.members[shell] = procfs.started_at(shell)
            with suppress(OSError):  # The job must run even if /run is full.
                self._record_run(shell)

    def _record_run(self, shell: int) -> None:
        """Keep the command, which the shell loses when it executes a program. cron gives each run a session."""
        sessions = list_sessions(pid for pid in cgroup.processes(self._own_cgroup) if pid != shell)
        for record in Path().glob(f"{RUN_PREFIX}*"):
            if int(record.name.removeprefix(RUN_PREFIX)) not in sessions:
                record.unlink()
        # A script that asks the gate again does not replace the record of its line.
        with open(f"{RUN_PREFIX}{os.getsid(shell)}", "xb", opener=partial(os.open, mode=0o600)) as file:
            file.write(_read_status(shell)["Uid"][0].encode() + b"\0" + Path(f"/proc/{shell}/cmdline").read_bytes())

    def fetch_escaped(self) -> None:
        """Take back the processes that pam_systemd has moved into a login session, as it does for ``su -``."""
        inside = {*cgroup.processes(self._own_cgroup), *cgroup.processes(self._timer_cgroup)} - {os.getpid()}
        roots = inside | {pid for pid, started in self.members.items() if started and procfs.started_at(pid) == started}
        if any(not cgroup.is_populated(service) for service in self._timer_cgroup.glob("*.service")):
            roots.update(
                filter(self._is_service_process, map(int, procfs.read_value("/proc/1/task/1/children").split()))
            )
        self.members = {}
        for root in sorted(roots):
            if root not in self.members:
                self.members.update((pid, procfs.started_at(pid)) for pid in procfs.process_tree(root))
        for pid in self.members.keys() - inside:
            if "/session-" in procfs.read_value(f"/proc/{pid}/cgroup"):
                with suppress(ProcessLookupError):
                    self._move(pid)

    def _is_service_process(self, pid: int) -> bool:
        with suppress(OSError):
            if "/session-" in procfs.read_value(f"/proc/{pid}/cgroup"):
                return self._variable in Path(f"/proc/{pid}/environ").read_bytes().split(b"\0")
        return False

    def _move(self, pid: int) -> None:
        (self._own_cgroup / "cgroup.procs").write_text(str(pid))


def list_sessions(pids: Iterable[int]) -> dict[int, list[int]]:
    """Return those of the processes that still exist, by session ID."""
    sessions: dict[int, list[int]] = {}
    for pid in pids:
        with suppress(ProcessLookupError):
            sessions.setdefault(os.getsid(pid), []).append(pid)
    return sessions


def _read_status(pid: int) -> dict[str, list[str]]:
    lines = Path(f"/proc/{pid}/status").read_text(errors="replace").split("\n")
    return {name: value.split() for name, _, value in (line.partition(":") for line in lines)}


def _was_started_by_cron(pid: int) -> bool:
    status = _read_status(pid)
    for _ in range(MAX_ANCESTORS):
        if (parent := int(status["PPid"][0])) <= 1:
            break
        status = _read_status(parent)
        if status["Name"] in (["cron"], ["crond"], ["anacron"]) and status["Uid"][0] == "0":
            return True
    return False


def serve(gate: Gate) -> None:
    """Answer clients until the process is killed."""
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(SOCKET_NAME)
        os.chmod(SOCKET_NAME, 0o666)  # noqa: S103  # Any user may have a job. The gate reads nothing from a client.
        listener.listen()
        while True:
            listener.settimeout(BUSY_SECONDS if gate.members else IDLE_SECONDS)
            with suppress(OSError), listener.accept()[0] as client:  # Without an answer, the job does not run.
                pid, uid, _ = _CREDENTIALS.unpack(
                    client.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _CREDENTIALS.size)
                )
                gate.admit(pid, uid)
                client.send(b"1")
            with suppress(OSError):  # systemd removes the cgroup of a service at any time.
                gate.fetch_escaped()


if __name__ == "__main__":
    serve(Gate(sys.argv[1], Path(sys.argv[2]), Path(sys.argv[3])))
