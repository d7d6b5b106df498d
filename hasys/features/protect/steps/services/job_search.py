"""Choose the scheduled jobs of this machine that a group gets."""

import os
from collections.abc import Collection, Iterator

from hasys.comparison.job_inventory import LocalJob, home_of, list_jobs
from hasys.comparison.job_relation import find_relation, is_dispatcher, package_of
from hasys.comparison.job_usage import find_usage
from hasys.comparison.machine import Machine
from hasys.comparison.packages import open_database
from hasys.model import scheduled_jobs as names
from hasys.model.coded_messages import concat, msg
from hasys.model.crontab import mask_secrets
from hasys.model.errors import Refused
from hasys.model.scheduled_jobs import Job, JobPlan, JobScope
from hasys.model.service_protection import ServiceProfile
from hasys.resources.scheduled_jobs.conffiles import needs_stand_in

MAX_SUMMARY_CHARS = 100


class MachineWithReplicas(Machine):
    """A view that includes the replicated directories. Unlike the agent, a command may be killed for using one."""

    def begin_pass(self, managed_paths: Collection[str]) -> None:
        super().begin_pass(())
        self._off_limits = {point for point in self._off_limits if not self.mounts[point].type.startswith("fuse")}


def scope_of(profile: ServiceProfile, directories: Collection[str]) -> JobScope:
    """Return the scope of an application whose group replicates ``directories``."""
    listeners = (*profile.listeners, *(listener for part in profile.parts for listener in part.listeners))
    ports = tuple(listener.port for listener in listeners)
    return JobScope(
        tuple(profile.units), profile.users, tuple(directories), tuple(profile.prerequisites.packages), ports
    )


def find_jobs(
    scope: JobScope,
    add: Collection[str] = (),
    skip: Collection[str] = (),
    only_added: bool = False,
    *,
    group: str = "",
    root: str = "",
) -> JobPlan:
    """Return the jobs for a group. Raises :class:`Refused` if ``add`` names no job that it can have."""
    machine = MachineWithReplicas(root)
    machine.begin_pass(())
    packages = open_database(machine)
    jobs = [job for job in list_jobs(machine, (*add, *skip)) if job.source != names.periodic_crontab(job.group)]
    for name in add:
        _check_added(name, [job for job in jobs if job.is_among([name])], group)
    taken: dict[int, str] = {}
    left = []
    for index, job in enumerate(jobs):
        if job.is_among(add) or (group and job.group == group and not only_added):
            reason = msg("jobs.reason_named", "as requested")
        else:
            reason = "" if only_added else find_relation(machine, packages, job, scope)
        obstacle = _find_obstacle(job, group) if reason else ""
        if job.is_among(skip):
            obstacle = msg("jobs.left_skipped", "skipped")
        elif job.group not in ("", group) and not job.is_among(add):
            obstacle = msg("jobs.left_other_group", t"belongs to group {job.group}")
        if reason and not obstacle:
            taken[index] = reason
        elif obstacle or not (job.is_rotation or is_dispatcher(job) or package_of(packages, job)):
            left.append(_describe(job, job.name, obstacle))
    shared = {job.source for index, job in enumerate(jobs) if index not in taken and job.is_scheduled}
    chosen, programs = [], set[str]()
    for index, reason in taken.items():
        job = jobs[index]
        if job.line and os.path.islink(root + job.source):
            reason = concat(reason, "; ", msg("jobs.link_replaced", "a copy replaces the symbolic link"))
        elif not job.group and needs_stand_in(machine, job.source):
            change = (
                msg("jobs.rules_disabled", "a copy runs, and a line in /etc/logrotate.conf disables this file")
                if job.is_rotation
                else msg("jobs.conffile_disabled", "a copy runs, and a new mode disables this file")
            )
            reason = concat(reason, "; ", change)
        is_whole = names.is_job_file(job.source) and job.source not in shared
        chosen.append(_describe(job, job.source if is_whole else job.name, reason))
        programs |= find_usage(machine, packages, job).programs
    packaged = sorted(
        path
        for path in programs
        if path.startswith(("/usr/", "/bin/", "/sbin/")) and packages.owner_of(machine.locate(path).path)
    )
    return JobPlan(
        tuple(chosen), () if only_added else (*left, *_list_user_timers(machine)), tuple(skip), tuple(packaged)
    )


def _check_added(name: str, jobs: list[LocalJob], group: str) -> None:
    if not jobs:
        raise Refused(msg("jobs.not_found", t"{name} is no scheduled job of this server; see 'hasys help own-program'"))
    if all(obstacles := [_find_obstacle(job, group) for job in jobs]):
        raise Refused(msg("jobs.refused", "{name} cannot belong to a group: {reason}", name=name, reason=obstacles[0]))


def _find_obstacle(job: LocalJob, group: str) -> str:
    if is_dispatcher(job):
        return msg("jobs.left_dispatcher", "it runs the other jobs of this server")
    if not job.is_scheduled:
        return msg("jobs.left_reboot", "it runs at boot, before any group; use a Command resource instead")
    if job.line and not job.line.fits_gate(group):
        return msg("jobs.left_too_long", "the line would be too long for cron; move the command into a script")
    return ""


def _describe(job: LocalJob, name: str, reason: str) -> Job:
    command = job.line.command if job.line else job.text.partition("\n")[0] if job.units else ""
    summary = "".join(c if c.isprintable() else " " for c in mask_secrets(command))
    if len(summary) > MAX_SUMMARY_CHARS:
        summary = summary[: MAX_SUMMARY_CHARS - 1] + "…"
    return Job(name, job.schedule, job.user, summary, reason)


def _list_user_timers(machine: Machine) -> Iterator[Job]:
    reason = msg("jobs.left_user_timer", "a group cannot have a user's timer; make it a system timer with User=")
    for user in machine.list_directory("/var/lib/systemd/linger"):
        for name in machine.list_directory(f"{home_of(user)}/.config/systemd/user/timers.target.wants"):
            yield Job(name, user=user, reason=reason)
