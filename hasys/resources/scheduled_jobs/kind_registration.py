"""The driver of ScheduledJobs resources. They have no preflight check, which could refuse a move, and no drill."""

from collections.abc import Callable

from hasys.api.schema.kinds import scheduled_jobs
from hasys.comparison.requirements import Requirements
from hasys.model.scheduled_jobs import slice_name
from hasys.resources.kind_registration import Implementation, ServiceKey
from hasys.resources.scheduled_jobs.driver import ScheduledJobsDriver
from hasys.resources.scheduled_jobs.job_files import JobFiles
from hasys.resources.scheduled_jobs.local_jobs import LocalJobs
from hasys.util.worker import Worker

OPEN_JOB_FILES = ServiceKey[Callable[[str], JobFiles]]()
LOCAL_JOBS = ServiceKey[Worker[LocalJobs]]()

SCHEDULED_JOBS = Implementation(
    kind=scheduled_jobs.KIND,
    create_driver=lambda resource, context, factory: ScheduledJobsDriver(
        context,
        resource,
        factory.build_service_paths(context, [f"system.slice/{slice_name(context.instance.group)}"]),
        factory.systemctl,
        factory.services[OPEN_JOB_FILES](context.instance.group),
        factory.services[LOCAL_JOBS],
    ),
    requirements=lambda resource: Requirements(
        jobs=(*resource.spec.timers, *resource.spec.files),
        ignored_jobs=tuple(resource.spec.ignored),
        has_jobs=True,
        only_ignores_jobs=bool(resource.spec.ignored)
        and not (resource.spec.timers or resource.spec.files or resource.spec.crontabs),
    ),
)
