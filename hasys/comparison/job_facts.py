"""Compare the scheduled jobs of a group, and find the jobs that use the group without belonging to it."""

import os
import re
from collections.abc import Iterator
from dataclasses import replace

from hasys.comparison import processes
from hasys.comparison.config_text import significant_lines
from hasys.comparison.discovery import Discovery
from hasys.comparison.examination import Examiner, Fact, References
from hasys.comparison.job_inventory import UNIT_DIR, LocalJob, home_of, list_jobs
from hasys.comparison.job_relation import find_relation, package_of
from hasys.comparison.job_usage import find_usage
from hasys.comparison.launchers import is_shell_script
from hasys.comparison.machine import is_below
from hasys.comparison.requirements import Requirements
from hasys.model import scheduled_jobs as names
from hasys.model.scheduled_jobs import JOB_KEY, UNPROTECTED_KEY, JobScope

_FIRST_LOGIN_UID = 1000
_CRON_PROGRAMS = ("/usr/sbin/cron", "/usr/sbin/crond")
_CLIENT_SETTINGS = {"mysql|mariadb": (".my.cnf", ".mylogin.cnf"), "psql|pg_": (".pgpass", ".pg_service.conf")}
"""For the names of database clients, the files in the home directory with which they log in."""
_DEFINITIONS = (names.CONFIG_DIR, *names.MOVED_DIRS)


class JobFacts:
    """The jobs of one group during one pass."""

    def __init__(self, group: str, requirements: Requirements, examiner: Examiner) -> None:
        self._group, self._requirements, self._examiner = group, requirements, examiner
        self._machine, self._packages = examiner.machine, examiner.packages
        self._jobs = [job for job in list_jobs(self._machine, requirements.jobs) if job.is_scheduled]
        self._own = [job for job in self._jobs if self._is_gated(job) or job.is_among(requirements.jobs)]
        self._runs_jobs = requirements.has_jobs and (bool(self._own) or not requirements.only_ignores_jobs)
        self._outside = [
            job
            for job in self._jobs
            if job.group in ("", group) and not self._is_gated(job) and not job.is_among(requirements.ignored_jobs)
        ]

    def add_own_jobs(self, discovery: Discovery) -> None:
        """Add the group's jobs, and what they need."""
        for job in self._own:
            discovery.add_key(JOB_KEY + job.source)
            discovery.add_references(References(users=(job.user,)))
            for key in self._list_needs(job, discovery):
                discovery.add_key(key)

    def add_unprotected_jobs(self, discovery: Discovery, users: set[str]) -> None:
        """Add the other jobs that use the group. ``users`` collects the users of its services across passes."""
        requirements = self._requirements
        scope = JobScope((*requirements.units, *requirements.replicating_users), (), requirements.managed_paths)
        # Unless the group runs jobs, each node's packages keep their jobs, as in a group that a manifest created.
        jobs = [job for job in self._outside if self._runs_jobs or not package_of(self._packages, job)]
        if any(job.user != "root" for job in jobs):
            users.update(self._list_service_users(discovery))
            scope = replace(scope, users=(*users, *requirements.replicating_users))
        for job in jobs:
            if job.group or job in self._own or find_relation(self._machine, self._packages, job, scope):
                discovery.add_key(UNPROTECTED_KEY + job.name)

    def examine(self, key: str, node: str) -> Fact | None:
        """Return the state of a job, or None if the key is of another kind."""
        name = key.partition(":")[2]
        if key.startswith(UNPROTECTED_KEY):
            # The name of the node makes this a difference even if every node has the job.
            attributes = {"node": node, **({"group_has_jobs": "yes"} if self._runs_jobs else {})}
            return Fact(attributes if any(job.name == name for job in self._outside) else {})
        if not key.startswith(JOB_KEY):
            return None
        jobs = [job for job in self._own if job.source == name and job.group == self._group]
        if not jobs:
            return Fact()
        attributes = {"content": self._examiner.digester.digest(name, *sorted(map(self._describe, jobs)))}
        if jobs[0].line and not self._is_cron_enabled():
            attributes["cron"] = "disabled"
        return Fact(attributes)

    def _list_service_users(self, discovery: Discovery) -> Iterator[str]:
        """Yield the users of the group's units, except those who have only logged in to a service."""
        cgroups = [cgroup for unit in self._requirements.units for cgroup in processes.list_unit_cgroups(unit)]
        uids = processes.inspect_processes(self._machine, processes.find_processes(self._machine, cgroups)).uids
        return map(self._machine.user_name, {*discovery.unit_uids, *(uid for uid in uids if uid < _FIRST_LOGIN_UID)})

    def _is_gated(self, job: LocalJob) -> bool:
        """Return whether the group runs a job. Only the timers in its spec are started."""
        is_started = not job.units or job.name in self._requirements.jobs
        return job.group == self._group and self._requirements.has_jobs and is_started

    def _describe(self, job: LocalJob) -> str:
        if job.units:
            return ""  # The units have keys of their own.
        return "\n".join(job.line.meaning if job.line else significant_lines(self._machine.read_text(job.file)))

    def _is_cron_enabled(self) -> bool:
        links = (f"{UNIT_DIR}/multi-user.target.wants/{name}.service" for name in ("cron", "crond", "cronie"))
        return any(self._machine.locate(link).is_file for link in links)

    def _list_needs(self, job: LocalJob, discovery: Discovery) -> Iterator[str]:
        """Yield keys. Unlike a service, a backup script also names files of the machine, which must stay different."""
        machine, usage = self._machine, find_usage(self._machine, self._packages, job)
        yield from (f"unit:{unit}" for unit in job.units)
        if package := package_of(self._packages, job):
            yield f"package:{package}"
        schedulers = () if job.units else ("/usr/sbin/logrotate",) if job.is_rotation else _CRON_PROGRAMS
        logins = (
            f"{home_of(job.user)}/{file}"
            for clients, files in _CLIENT_SETTINGS.items()
            if any(re.match(clients, os.path.basename(program)) for program in usage.programs)
            for file in files
        )
        for path in sorted({*schedulers, *usage.programs, *usage.files, *logins}):
            location = machine.locate(path)
            if not location.is_file or is_below(path, *_DEFINITIONS):
                continue
            owner = self._packages.owner_of(location.path)
            if path in (*schedulers, *usage.programs):
                yield f"program:{path}"
            elif discovery.is_comparable(path) and not (owner and self._packages.packages[owner].is_base):
                yield f"file:{path}"
            if owner:
                discovery.add_key(f"package:{owner}", is_required=False)
            elif is_below(path, "/opt", "/srv") and not is_shell_script(path, machine.read_text(path)):
                discovery.add_references(References(paths=(path,)))  # The rest of its program
        for path in sorted(usage.paths - usage.programs - usage.files):
            directory = path if machine.locate(path).is_directory else os.path.dirname(path)
            is_system = directory == "/" or is_below(directory, "/etc", "/usr", "/bin", "/sbin", "/lib")
            if not is_system and machine.locate(directory).is_directory and discovery.is_comparable(directory):
                yield f"directory:{directory}"
