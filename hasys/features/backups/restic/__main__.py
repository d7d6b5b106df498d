"""The helper process, which carries out one request of :mod:`hasys.features.backups.restic.jobs` at low priority."""

import os
import signal
import sys
from contextlib import suppress
from pathlib import Path

from hasys.features.backups.restic import jobs
from hasys.features.backups.restic.supervision import run_restic
from hasys.linux import namespaces
from hasys.util import dataclass_json

_BACKGROUND_COMMANDS = ("backup", "check", "forget", "prune")
NICE, WEIGHT = 10, 10
"""About a tenth of an ordinary share. With the lowest priority, a backup on a busy node would never end."""


def main() -> int:
    namespaces.set_parent_death_signal(signal.SIGKILL)
    request: jobs.Request = dataclass_json.decode(jobs.Request, sys.stdin.buffer.read())
    if os.getppid() != request.parent:
        return jobs.HELPER_FAILED
    try:
        _give_way(request)
        if isinstance(request.job, jobs.SurveyJob):
            return _survey(request.job)
        return run_restic(request.job) or _check_file_counts(request.job)
    except OSError as error:
        sys.stderr.write(f"{error}\n")
        return jobs.HELPER_FAILED


def _give_way(request: jobs.Request) -> None:
    if request.cgroup:
        cgroup = Path(request.cgroup)
        cgroup.mkdir(parents=True, exist_ok=True)
        (cgroup / "cgroup.procs").write_text("0")
    # Someone is waiting for a listing or a restore.
    is_background = isinstance(request.job, jobs.SurveyJob) or request.job.argv[1] in _BACKGROUND_COMMANDS
    os.setpriority(os.PRIO_PROCESS, 0, max(os.getpriority(os.PRIO_PROCESS, 0), NICE if is_background else 0))
    for name in ("cpu.weight", "io.weight") if request.cgroup and is_background else ():
        with suppress(OSError):  # The controller is not enabled.
            Path(request.cgroup, name).write_text(str(WEIGHT))
    Path("/proc/self/oom_score_adj").write_text("1000")


def _survey(job: jobs.SurveyJob) -> int:
    from hasys.directories.paths import RESTORE_MARKER
    from hasys.features.backups.restic.mounts import enter_view
    from hasys.features.backups.restic.survey import Survey, take_survey

    references = []
    for file in job.references:
        with suppress(dataclass_json.DecodeError):
            references.append(dataclass_json.decode(Survey, Path(file).read_bytes()))
    enter_view(job.view, [job.output])
    if any(RESTORE_MARKER in os.listxattr(path) for path in job.view.trees):
        return jobs.MIXED_DATA
    survey, summary = take_survey(list(job.view.trees), job.time, references)
    Path(job.output).write_bytes(dataclass_json.encode(survey))
    sys.stdout.buffer.write(dataclass_json.encode(summary))
    return 0


def _check_file_counts(job: jobs.ResticJob) -> int:
    if job.view is None or not job.expected_files:
        return 0
    from hasys.features.backups.restic.mounts import enter_view
    from hasys.features.backups.restic.survey import walk_files

    enter_view(job.view, ())
    for path, expected in job.expected_files.items():
        if sum(1 for _ in walk_files(jobs.TARGET_PATH + path)) < expected:
            return jobs.FILES_MISSING
    return 0


if __name__ == "__main__":
    sys.exit(main())
