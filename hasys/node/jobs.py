"""Run a command of ``hasys rolling`` on this machine, in a transient systemd unit.

A command that the agent runs is killed by a timeout or a fence, and its result is lost when a package upgrade restarts
the agent. A job is independent of all hasys processes, so dpkg is never interrupted. Its directory survives a reboot,
which ensures that a job starts at most once.
"""

from __future__ import annotations

import os
import re
import shlex
import shutil
import sys
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from hasys.config import NodeConfig
from hasys.model import node_jobs
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.model.node_jobs import JobReport
from hasys.model.output_decoding import decode_output
from hasys.node.certificates.remote_renewal import exchange_certificate
from hasys.node.shared_witness.registry import WORKER_VARIABLE
from hasys.util import commands, dataclass_json, systemd
from hasys.util.files import ensure_private_directory, sync_directory
from hasys.util.install_hints import DNF, detect_package_manager
from hasys.util.waiting import Attempts

REBOOT_REQUIRED_FILES = (Path("/run/reboot-required"), Path("/run/reboot-needed"))
"""The files with which packages request a reboot on Debian and on SUSE."""
_QUERY_TIMEOUT_SECONDS = 300.0
_DNF_REBOOT_QUERY = ("env", "LC_ALL=C", "timeout", "20", "dnf", "--disablerepo=*", "needs-restarting", "-r")
KEPT_JOBS = 20
"""The number of jobs whose output stays on the machine."""
_SCHEDULED_SHUTDOWN_FILE = Path("/run/systemd/shutdown/scheduled")
_POLL_SECONDS = 0.5
_MAX_REPLY_BYTES = 3500
"""An operation keeps only the last 4 KiB of its command's output."""
_JOB_STEPS = (node_jobs.CHECK, node_jobs.START, node_jobs.WAIT, node_jobs.REJOIN, node_jobs.CANCEL)
_VALID_ID = re.compile(r"[0-9a-z][0-9a-z-]{0,62}")


def run_step(config: NodeConfig, step: str, job_id: str, command: Sequence[str] = ()) -> str:
    """Run one of the steps in :mod:`hasys.model.node_jobs`, and return the job's report as JSON. Raises ``Refused``."""
    if WORKER_VARIABLE in os.environ:  # Root on this machine could read the keys of all its clusters.
        raise Refused(msg("job.shared_witness", "it is a shared witness, which runs no commands for a cluster"))
    if step == node_jobs.CERTIFICATE:
        return dataclass_json.encode(JobReport(output=exchange_certificate(config, command))).decode()
    if os.geteuid() != 0 or not systemd.is_running():
        raise Refused(msg("job.unsupported", "hasys does not run as root under systemd there"))
    if not _VALID_ID.fullmatch(job_id) or step not in _JOB_STEPS:
        raise Refused(msg("job.invalid", "invalid job request: {step} {job}", step=step, job=job_id))
    job = Job(config, job_id)
    try:
        if step == node_jobs.START:
            job.start(command)
        elif step == node_jobs.REJOIN:
            rejoin = ["restore", "--rejoin", f"--config={config.path}", *(f"--after={name}" for name in command)]
            job.start([sys.executable, "-P", "-m", "hasys", *rejoin])
        elif step == node_jobs.CANCEL:
            job.cancel()
        report = job.wait() if step == node_jobs.WAIT else job.report()
    except OSError as error:
        raise Refused(f"{error.filename}: {error.strerror}") from None
    while len(reply := dataclass_json.encode(report)) > _MAX_REPLY_BYTES:
        report = replace(report, output=report.output[len(report.output) // 4 + 1 :])
    return reply.decode()


class Job:
    """One run of a command."""

    def __init__(self, config: NodeConfig, job_id: str) -> None:
        self._unit = f"hasys-job-{job_id}.service"
        self._directory = config.data_dir / "jobs" / job_id
        self._boot_marker = config.run_dir / "jobs" / job_id

    def start(self, command: Sequence[str]) -> None:
        """Start the command, unless this job was started before. Raises ``OSError`` and ``Refused``."""
        jobs = self._directory.parent
        ensure_private_directory(jobs)
        if self._directory.exists():
            return
        for old in sorted(jobs.iterdir(), key=lambda path: path.stat().st_mtime)[: 1 - KEPT_JOBS]:
            shutil.rmtree(old)
        self._boot_marker.parent.mkdir(exist_ok=True)
        self._boot_marker.touch()
        self._directory.mkdir()
        sync_directory(jobs)
        # systemd would expand $ and % in the arguments of a unit, so the command is in a script.
        script = f"(cd / && exec {shlex.join(command)}) >output 2>&1\necho $? >status.new && mv status.new status\n"
        (self._directory / "script").write_text(script)
        # KillMode keeps alive the daemons that the command starts.
        settings = ("Environment=DEBIAN_FRONTEND=noninteractive", "KillMode=process", "User=root")
        arguments = ["--quiet", "--collect", f"--unit={self._unit}", f"--working-directory={self._directory}"]
        arguments += [f"--property={setting}" for setting in settings]
        commands.run(["systemd-run", *arguments, "/bin/sh", "script"], timeout=systemd.TIMEOUT_SECONDS)

    def cancel(self) -> None:
        """End all processes of the job, if it is running."""
        systemd.control("kill", self._unit, check=False)

    def wait(self) -> JobReport:
        """Return the report once the job has ended, or after a limited time."""
        for _ in Attempts(node_jobs.WAIT_SECONDS, _POLL_SECONDS):
            if not (report := self.report()).is_running:
                break
        return report

    def report(self) -> JobReport:
        status_file, log_file = self._directory / "status", self._directory / "output"
        is_active = not status_file.exists() and not self._has_unit_ended()  # In this order, no result is missed.
        status = status_file.read_text().strip() if status_file.exists() else ""
        is_same_boot = self._boot_marker.exists()
        return JobReport(
            # If a command that ends with 'reboot' counted as finished, two members could be down at the same time.
            is_running=(is_active and not status) or (is_same_boot and _is_shutdown_pending(self._boot_marker)),
            exit_status=int(status) if status.isdecimal() else None,
            has_rebooted=self._directory.exists() and not is_same_boot,
            needs_reboot=is_reboot_required(can_query_dnf=bool(status) and is_same_boot),
            log_file=str(log_file),
            output=_read_end(log_file),
        )

    def _has_unit_ended(self) -> bool:
        """Return whether systemd confirms that the unit is gone. It does not respond while it is being upgraded."""
        with suppress(commands.CommandError):
            return systemd.show(self._unit, "ActiveState")["ActiveState"] in ("inactive", "failed")
        return False


def is_reboot_required(*, can_query_dnf: bool) -> bool:
    """Return whether updated packages need a reboot. Only dnf can tell on Red Hat, which takes seconds."""
    if any(file.exists() for file in REBOOT_REQUIRED_FILES):
        return True
    # The exit status does not distinguish this answer from an error.
    return can_query_dnf and detect_package_manager() == DNF and "Reboot is required" in _query(*_DNF_REBOOT_QUERY)


def _is_shutdown_pending(start_marker: Path) -> bool:
    """Return whether the machine is shutting down, or a shutdown was scheduled after ``start_marker`` was created."""
    with suppress(FileNotFoundError):
        if _SCHEDULED_SHUTDOWN_FILE.stat().st_mtime >= start_marker.stat().st_mtime:
            return True
    # logind waits for inhibitors, such as that of unattended-upgrades, before systemd begins to stop.
    logind = ("org.freedesktop.login1", "/org/freedesktop/login1", "org.freedesktop.login1.Manager")
    is_preparing = _query("busctl", "--timeout=5", "get-property", *logind, "PreparingForShutdown").endswith("true")
    return is_preparing or systemd.is_shutting_down()


def _query(*command: str) -> str:
    return commands.run(command, timeout=_QUERY_TIMEOUT_SECONDS, check=False).stdout.strip()


def _read_end(file: Path) -> str:
    try:
        with file.open("rb") as stream:
            stream.seek(max(0, stream.seek(0, os.SEEK_END) - _MAX_REPLY_BYTES))
            return decode_output(stream.read())
    except FileNotFoundError:
        return ""
