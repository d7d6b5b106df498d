"""Carry out the steps that give scheduled jobs to a group, copy them and give them back."""

import asyncio
import re
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path

from hasys.api.schema.node_steps import schedule_steps
from hasys.api.schema.node_steps.base import Handlers
from hasys.config import NodeConfig
from hasys.features.protect.steps.preparation.channel import open_channel
from hasys.features.protect.steps.services.job_runs import list_running
from hasys.features.protect.steps.services.job_search import MachineWithReplicas
from hasys.model import scheduled_jobs as names
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.resources.scheduled_jobs.definitions import Definition, export_definitions, install_definitions
from hasys.resources.scheduled_jobs.job_files import JobFiles
from hasys.resources.scheduled_jobs.repetition import start_run
from hasys.util import dataclass_json
from hasys.util.offers import DESCRIPTION, Offer
from hasys.util.waiting import wait_until

_GATE_WAIT_SECONDS = 30.0


def get_handlers(config: NodeConfig) -> Handlers:
    return dict(
        (
            schedule_steps.take.handled_by(partial(_take, config)),
            schedule_steps.list_names.handled_by(partial(_list_names, config)),
            schedule_steps.list_running.handled_by(partial(_list_running, config)),
            schedule_steps.release.handled_by(partial(release, config)),
            schedule_steps.offer.handled_by(partial(_offer, config)),
            schedule_steps.install.handled_by(partial(_install, config)),
            schedule_steps.repeat.handled_by(partial(_repeat, config)),
        )
    )


def release(config: NodeConfig, group: str, jobs: list[str] | None, holder: str) -> None:
    if group and Path(names.CONFIG_DIR, group).is_dir():
        with open_job_files(config, group) as files:
            files.release(jobs, is_holder=holder == config.name)


def _take(config: NodeConfig, group: str, jobs: list[str]) -> None:
    with open_job_files(config, group) as files:
        files.take(jobs)


def _list_names(config: NodeConfig, group: str) -> list[str]:
    with open_job_files(config, group) as files:
        return [job.name for job in files.list_own_jobs() if job.source != names.periodic_crontab(group)]


def _list_running(config: NodeConfig, group: str, jobs: list[str]) -> list[str]:
    with open_job_files(config, group) as files:
        return list_running(job for job in files.list_jobs(jobs) if job.is_among(jobs) and job.is_scheduled)


def _repeat(config: NodeConfig, group: str, job: str, dry_run: bool) -> str:
    # The gate opens some seconds after the move that has interrupted the job.
    if not wait_until(Path(names.open_link(group)).exists, _GATE_WAIT_SECONDS, 0.2):
        raise Refused(names.describe_closed_gate(group))
    with open_job_files(config, group) as files:
        return start_run(files.machine, group, job, dry_run=dry_run)


def _offer(config: NodeConfig, group: str, name: str, readers: list[str]) -> None:
    if not readers:
        Offer(config.run_dir, name).withdraw()
        return
    with open_job_files(config, group) as files:
        Offer(config.run_dir, name).publish(readers, dataclass_json.encode(export_definitions(files)))


def _install(config: NodeConfig, group: str, name: str, source: str) -> None:
    definitions = dataclass_json.decode(list[Definition], asyncio.run(_read_offer(config, name, source)))
    with open_job_files(config, group) as files:
        install_definitions(files, definitions)


async def _read_offer(config: NodeConfig, name: str, source: str) -> bytes:
    async with open_channel(config, source, name) as channel:
        return await channel.read_whole(DESCRIPTION)


@contextmanager
def open_job_files(config: NodeConfig, group: str) -> Iterator[JobFiles]:
    if not re.fullmatch(r"[a-z0-9-]+", group):
        raise Refused(msg("api.malformed_request", "the request is malformed"))
    files = JobFiles(group, config.quarantine_index_dir, MachineWithReplicas())
    try:
        with files.locked():
            yield files
    except Refused:
        raise
    except OSError as error:
        raise Refused(f"{error.filename}: {error.strerror}" if error.filename else str(error)) from None
