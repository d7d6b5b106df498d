"""Run a command of ``hasys cluster patch`` on this machine, in a transient systemd unit.

A command that the agent runs is killed by a timeout or a fence, and its result is lost when a package upgrade restarts
the agent. A job is independent of all hasys processes, so dpkg is never interrupted. Its directory survives a reboot,
which ensures that a job starts at most once.
"""

import os
import re
import shlex
import shutil
import sys
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from hasys.api.schema.node_steps import job_steps
from hasys.api.schema.node_steps.base import (
    Handlers,
)
from hasys.config import NodeConfig
from hasys.model import node_jobs
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.model.node_jobs import JobReport
from hasys.model.output_decoding import decode_output
from hasys.node.certificates.remote_renewal import exchange_certificate
from hasys.node.shared_witness.registry import WORKER_VARIABLE
from hasys.util import commands, systemd
from hasys.util.files import ensure_private_directory, read_end, sync_directory
from hasys.util.install_hints import DNF, detect_package_manager
from hasys.util.waiting import Attempts

REBOOT_REQUIRED_FILES = (Path("/run/reboot-required"), Path("/run/reboot-needed"))
"""The files with which packages request a reboot on Debian and on SUSE."""
_QUERY_TIMEOUT_SECONDS = 60.0
_DNF_REBOOT_QUERY = ("timeout", "20", "dnf", "--disablerepo=*", "needs-restarting", "-r")
KEPT_JOBS = 20
"""The number of jobs whose output stays on the machine."""
_SCHEDULED_SHUTDOWN_FILE = Path("/run/systemd/shutdown/scheduled")
_POLL_SECONDS = 0.5
_REPORTED_OUTPUT_BYTES = 3500
_VALID_ID = re.compile(r"[0-9a-z][0-9a-z-]{0,62}")


def get_handlers(config: NodeConfig) -> Handlers:
    """Return the handler of each job step. Raises ``Refused``."""
    if WORKER_VARIABLE in os.environ:  # Root on this machine could read the keys of all its clusters.
        raise Refused(msg("job.shared_witness", "it is a shared witness, which runs no commands for a cluster"))

    from hasys.node.settings import change  # A witness on Windows imports this module, but cannot import that one.

    def start(job: str, command: Sequence[str]) -> JobReport:
        _find_job(config, job).start(command)
        return Job(config, job).report()

    def rejoin(job: str, earlier: Sequence[str]) -> JobReport:
        arguments = ["cluster", "restore", "--rejoin", f"--config={config.path}"]
        arguments += (f"--after={name}" for name in earlier)
        return start(job, [sys.executable, "-P", "-m", "hasys", *arguments])

    def cancel(job: str) -> JobReport:
        _find_job(config, job).cancel()
        return Job(config, job).report()

    return dict(
        (
            *change.get_handlers(config).items(),
            job_steps.check.handled_by(lambda job: _find_job(config, job).report()),
            job_steps.start.handled_by(start),
            job_steps.wait.handled_by(lambda job: _find_job(config, job).wait()),
            job_steps.rejoin.handled_by(rejoin),
            job_steps.cancel.handled_by(cancel),
            job_steps.certificate.handled_by(
                lambda job, renewed: JobReport(output=exchange_certificate(config, renewed))
            ),
        )
    )


def _find_job(config: NodeConfig, job_id: str) -> Job:
    if os.geteuid() != 0 or not systemd.is_running():
        raise Refused(msg("job.unsupported", "hasys does not run as root under systemd there"))
    if not _VALID_ID.fullmatch(job_id):
        raise Refused(msg("job.invalid_id", "invalid job ID: {job}", job=job_id))
    return Job(config, job_id)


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
        with suppress(commands.CommandTimeout):  # The job may have started, which its report will show.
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
            output=decode_output(read_end(log_file, _REPORTED_OUTPUT_BYTES)),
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
    try:
        preparing = _query("busctl", "--timeout=5", "get-property", *logind, "PreparingForShutdown")
        return preparing.endswith("true") or systemd.is_shutting_down()
    except commands.CommandTimeout:  # A shutdown cannot be ruled out yet.
        return True


def _query(*command: str) -> str:
    return commands.run(command, timeout=_QUERY_TIMEOUT_SECONDS, check=False).stdout.strip()
