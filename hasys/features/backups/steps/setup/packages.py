"""Install the programs that backups need. As a program, this module is the job that does so."""

import shutil
import sys
from collections.abc import Sequence

from hasys.api.schema.node_steps.base import LONGEST_TIMEOUT_SECONDS
from hasys.api.schema.node_steps.job_steps import new_job_id
from hasys.config import NodeConfig
from hasys.model.backup_setup import PGBACKREST, RESTIC, SSH
from hasys.model.coded_messages import concat, msg
from hasys.model.errors import Refused
from hasys.node.jobs import Job
from hasys.util import commands, systemd
from hasys.util.install_hints import APT, DNF, ZYPPER, detect_package_manager, install_command
from hasys.util.waiting import wait_until

_INSTALL = {
    APT: ("apt-get", "install", "--yes", "--quiet", "--no-install-recommends", "--no-remove"),
    DNF: ("dnf", "install", "--assumeyes", "--setopt=install_weak_deps=False"),
    ZYPPER: ("zypper", "--non-interactive", "install", "--no-recommends"),
}


def list_missing(programs: Sequence[str]) -> tuple[str, ...]:
    return tuple(program for program in programs if not shutil.which(program))


def install(config: NodeConfig, programs: list[str]) -> None:
    """A job survives the command, so dpkg is never interrupted."""
    manager = detect_package_manager()
    names = {RESTIC: RESTIC, PGBACKREST: PGBACKREST, SSH: "openssh-client" if manager == APT else "openssh-clients"}
    if not (packages := [names[program] for program in list_missing(programs)]):
        return
    error = msg(
        "backup_setup.install_failed",
        "cannot install {names}; run '{command}' there, and then this command again",
        names=", ".join(packages),
        command=install_command(*packages),
    )
    if manager == DNF and RESTIC in packages:
        error = concat(error, "; ", msg("backup_setup.epel", "restic is in the repository EPEL"))
    if not systemd.is_running():
        raise Refused(error)
    job = Job(config, new_job_id())
    job.start([sys.executable, "-P", "-m", __name__, *packages])
    wait_until(lambda: not job.wait().is_running, LONGEST_TIMEOUT_SECONDS)
    if list_missing(programs):
        raise Refused(msg("preparation.see_log", "{error}; see {path} there", error=error, path=job.report().log_file))


def main(packages: Sequence[str]) -> int:
    from hasys.features.protect.steps.preparation import apt  # Slow to import, and only the job needs it.
    from hasys.features.protect.steps.preparation.package_units import quiet_environment

    def run(*argv: str) -> int:
        options = commands.Options(environment=quiet_environment(), capture=False)
        return commands.run(argv, timeout=commands.UNTIL_STALLED, check=False, **options).status

    manager = detect_package_manager()
    if manager == APT:
        apt.wait_for_lock(print)
        if not run(*_INSTALL[APT], *packages):
            return 0
        run("apt-get", "update")
    return run(*_INSTALL[manager], *packages)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
