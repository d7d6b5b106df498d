"""The ScheduledJobs kind: the cron jobs and timers that run only on the Active node."""

from collections.abc import Iterator
from typing import TYPE_CHECKING

from hasys.api.schema.kinds.base import Column, Ref, ResourceKind
from hasys.model import scheduled_jobs as names
from hasys.model.coded_messages import msg
from hasys.v1 import objects_pb2 as pb

if TYPE_CHECKING:
    from hasys.api.schema.field_rules import Problem
    from hasys.api.schema.post_apply_state_checks import PendingState


def list_sources(jobs: pb.ScheduledJobs) -> list[str]:
    return [*jobs.spec.timers, *jobs.spec.files, *jobs.spec.crontabs]


def list_timers(jobs: pb.ScheduledJobs) -> list[str]:
    """Return the timers, including the one that runs the group's logrotate rules."""
    has_rules = any(names.is_file_in(path, names.LOGROTATE_DIR) for path in jobs.spec.files)
    return [*jobs.spec.timers, *([names.rotation_timer(jobs.metadata.group)] if has_rules else [])]


def _check_spec(jobs: pb.ScheduledJobs) -> Iterator[Problem]:
    for field, is_valid, example in (
        ("timers", names.is_timer, "backup.timer"),
        ("files", names.is_job_file, "/etc/cron.d/shop, /etc/cron.daily/shop, /etc/logrotate.d/shop"),
        ("crontabs", names.is_crontab, "/etc/crontab, /var/spool/cron/crontabs/root"),
        ("ignored", names.is_job_name, "backup.timer, /etc/cron.d/shop, /etc/crontab:3fa2c1"),
    ):
        for index, name in enumerate(getattr(jobs.spec, field)):
            if not is_valid(name):
                yield (
                    f"spec.{field}[{index}]",
                    msg("jobs.invalid_name", t"must be a name such as {example}"),
                )


def _check_against_state(ref: Ref, jobs: pb.ScheduledJobs, state: PendingState) -> Iterator[Problem]:
    def nodes_of(name: str) -> set[str]:
        return {node.name for node in group.spec.nodes} if (group := state.group(name)) else set()

    for other, obj in state.objects(ref.kind):
        if other.group == ref.group and other != ref:
            yield (
                "metadata.name",
                msg("jobs.second_resource", t"the group already has {other}; add the jobs there"),
            )
        elif other != ref and nodes_of(other.group) & nodes_of(ref.group):
            for field in ("timers", "files"):
                for name in sorted({*getattr(jobs.spec, field)} & {*getattr(obj.scheduled_jobs.spec, field)}):
                    message = msg(
                        "validation.already_claimed",
                        "{value} is already used by {other} of group {group!r}",
                        value=name,
                        other=other,
                        group=other.group,
                    )
                    yield f"spec.{field}", message


KIND = ResourceKind[pb.ScheduledJobs](
    name="ScheduledJobs",
    field="scheduled_jobs",
    plural="jobs",
    aliases=("job",),
    message=pb.ScheduledJobs,
    check_spec=_check_spec,
    check_in_state=_check_against_state,
    farm_obstacle=msg("jobs.farm", "every node would run the jobs"),
    can_freeze=lambda resource: True,
    columns=(Column("JOBS", lambda jobs: ",".join(list_sources(jobs))),),
    needs_software=True,
)


def is_job_resource(resource: object) -> bool:
    return isinstance(resource, pb.ScheduledJobs)
