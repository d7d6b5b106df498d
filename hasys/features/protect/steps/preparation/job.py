"""Dispatch the steps of a preparation, and follow its job. A job survives the command, so dpkg is never interrupted."""

import shutil
import sys
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from importlib import import_module
from pathlib import Path
from typing import Any

from hasys.api.schema.node_steps import preparation_steps
from hasys.api.schema.node_steps.base import Handlers
from hasys.config import NodeConfig
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.model.node_jobs import WAIT_SECONDS
from hasys.model.preparation import Progress
from hasys.node.jobs import Job
from hasys.util import dataclass_json, systemd
from hasys.util.files import read_or_empty, replace_file
from hasys.util.offers import Offer
from hasys.util.waiting import Attempts

_STEPS_MODULE = "hasys.features.protect.steps.preparation.steps"
_POLL_SECONDS = 2.0


def get_handlers(config: NodeConfig) -> Handlers:
    def late(name: str) -> Callable[..., Any]:
        """Every other step of a service would otherwise load gRPC and all drivers."""

        def run(*arguments: object) -> object:
            if not systemd.is_running():  # The job could not start, so there is no point in a plan.
                raise Refused(msg("preparation.no_systemd", "software is copied only between nodes that run systemd"))
            return getattr(import_module(_STEPS_MODULE), name)(config, *arguments)

        return run

    def start(name: str, source: str, fingerprint: str, archives: str) -> None:
        arguments = str(config.path), name, source, fingerprint, archives
        Job(config, Path(name).name).start([sys.executable, "-P", "-m", _STEPS_MODULE, *arguments])

    return dict(
        (
            preparation_steps.offer.handled_by(late("offer")),
            preparation_steps.offer_packages.handled_by(late("offer_packages")),
            preparation_steps.offer_image.handled_by(late("offer_image")),
            preparation_steps.load_image.handled_by(late("load_image")),
            preparation_steps.withdraw.handled_by(partial(withdraw, config)),
            preparation_steps.plan.handled_by(late("plan")),
            preparation_steps.download.handled_by(late("download")),
            preparation_steps.start.handled_by(start),
            preparation_steps.watch.handled_by(partial(_watch, config)),
        )
    )


def work_directory(config: NodeConfig) -> Path:
    """Return the directory of a Standby's journal and downloads. Whoever examines or changes the node locks it."""
    return config.data_dir / "preparation"


def offered_directory(config: NodeConfig, name: str) -> Path:
    """Return the directory for files that the source creates only for an offer."""
    return config.data_dir.resolve() / "offers" / name


def withdraw(config: NodeConfig, name: str) -> None:
    Offer(config.run_dir, name).withdraw()
    shutil.rmtree(offered_directory(config, name), ignore_errors=True)


def save_progress(config: NodeConfig, name: str, progress: Progress) -> None:
    replace_file(_progress_file(config, name), dataclass_json.encode(progress), durable=False)


def _progress_file(config: NodeConfig, name: str) -> Path:
    return config.run_dir / "jobs" / f"{name}.progress"


def _watch(config: NodeConfig, name: str, seen: int) -> Progress:
    for _ in Attempts(WAIT_SECONDS, _POLL_SECONDS):
        report = Job(config, name).report()  # First, so that the last progress of a job that has ended is seen.
        progress: Progress = dataclass_json.decode(Progress, read_or_empty(_progress_file(config, name)) or b"{}")
        if progress.is_finished or not report.is_running or len(progress.lines) > seen:
            break
    if not (progress.is_finished or report.is_running):
        progress = replace(progress, error=msg("protect.interrupted", "interrupted"))
    if progress.error and report.output:  # The output of installation scripts can have passwords, so it stays here.
        error = msg("preparation.see_log", "{error}; see {path} there", error=progress.error, path=report.log_file)
        progress = replace(progress, error=error)
    return replace(progress, lines=progress.lines[seen:])
