"""Run the steps of ``hasys protect`` and ``hasys unprotect`` that must run on a particular node."""

from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path

from hasys.api.schema.node_steps import service_steps
from hasys.api.schema.node_steps.base import (
    Handlers,
)
from hasys.config import NodeConfig
from hasys.config.state import records
from hasys.directories.storage.metadata_removal import not_released_error
from hasys.directories.storage.standby_read_only_mount import is_write_protected
from hasys.features.protect.steps.guests import relocation
from hasys.features.protect.steps.guests.host import check_host
from hasys.features.protect.steps.proof.risky_settings import check_settings, describe_data_risks
from hasys.features.protect.steps.services import disk_handover, job_steps, path_changes
from hasys.features.protect.steps.services.disk_search import view_disk
from hasys.features.protect.steps.services.handback import hand_back, remove_metadata_of
from hasys.features.protect.steps.services.handback_outcome import Outcome
from hasys.features.protect.steps.services.obstacles import check_other_writers
from hasys.features.protect.steps.services.packages import open_package_database
from hasys.features.protect.steps.services.prerequisites import check_prerequisites
from hasys.features.protect.steps.services.takeover import read_socket_units, take_over
from hasys.model.coded_messages import msg
from hasys.model.service_protection import Findings, Handback, Prerequisites
from hasys.node.programs import show_unit
from hasys.node.step_runner import require_root
from hasys.reconciler.upgrades.installer import describe_copies
from hasys.util import dataclass_json
from hasys.util.files import ensure_private_directory

RECORD_DIRECTORY = "unprotect"
"""The directory, next to node.yaml, with the handbacks that are not finished."""


def read_handback(file: Path) -> Handback | None:
    """Return the unfinished handback in a file, if there is one. Raises :class:`Refused` or ``OSError``."""
    try:
        return records.read(file, dataclass_json.parser(Handback), records.IfRemoved.REFUSE)
    except records.Damaged as error:
        raise records.refusal(file, error) from None


def get_handlers(config: NodeConfig) -> Handlers:
    """Return the handler of each step. Raises :class:`Refused` without root."""
    require_root()
    node, directory = config.name, config.path.parent / RECORD_DIRECTORY

    def save(handback: Handback) -> None:
        ensure_private_directory(directory)
        records.write(_record_file(directory, handback.group), dataclass_json.encode(handback))

    def load(group: str) -> Handback | None:
        return read_handback(_record_file(directory, group))

    def forget(group: str) -> None:
        records.remove(_record_file(directory, group))
        with suppress(OSError):  # Another group has a record.
            directory.rmdir()

    def give_back(request: Handback) -> Findings:
        outcome, is_holder = Outcome(node), node == request.holder
        # Neither a service nor a job may start without its data, now or at boot.
        if is_holder and not disk_handover.hand_back(request, outcome):
            request = replace(request, enable=False, boot_units={})
        findings = Findings()
        with outcome.required():
            findings = hand_back(request, node)
        for name, folder in request.guests.items() if is_holder else ():
            with outcome.required():
                for path in filter(is_write_protected, request.directories):
                    raise not_released_error(path, node)
                relocation.hand_back(name, folder, outcome, enable=request.enable)
        with outcome.warning(partial(_describe_held_jobs, request.group, node)):
            job_steps.release(config, request.group, None, request.holder)
        with outcome.cleaning(request.group):
            if _record_file(directory, request.group).exists():  # Otherwise only some units have left the group.
                outcome.warnings += describe_copies(config, [request.group])
        return findings + outcome.conclude()

    def copied_holds(groups: tuple[str, ...]) -> Findings:
        return Findings(warnings=tuple(describe_copies(config, groups)))

    return dict(
        (
            *job_steps.get_handlers(config).items(),
            service_steps.check.handled_by(_check),
            service_steps.sockets.handled_by(read_socket_units),
            service_steps.take_over.handled_by(take_over),
            service_steps.hand_back.handled_by(give_back),
            service_steps.remove_metadata.handled_by(remove_metadata_of),
            service_steps.save.handled_by(save),
            service_steps.load.handled_by(load),
            service_steps.forget.handled_by(forget),
            service_steps.copied_holds.handled_by(copied_holds),
            service_steps.find_data_risks.handled_by(partial(describe_data_risks, config)),
            service_steps.check_settings.handled_by(check_settings),
            service_steps.view_disk.handled_by(view_disk),
            service_steps.take_disk.handled_by(disk_handover.take_over),
            service_steps.check_guest_host.handled_by(check_host),
            service_steps.stage_guest.handled_by(lambda request: relocation.stage(request, node)),
            service_steps.move_guest.handled_by(lambda request: relocation.move_in(request, node)),
            service_steps.move_guest_back.handled_by(lambda request: relocation.move_back(request, node)),
            *path_changes.get_handlers(config).items(),
        )
    )


def _describe_held_jobs(group: str, node: str, error: str) -> str:
    return msg(
        "unprotect.jobs_not_returned",
        t"the scheduled jobs stay off on {node} ({error}); correct that, and run 'hasys unprotect {group}' there",
    )


def _check(needed: Prerequisites) -> Findings:
    unit = show_unit(needed.unit)
    findings = check_prerequisites(needed, open_package_database(), has_unit=unit["LoadState"] == "loaded")
    writers = check_other_writers(needed.directories, needed.excluded, *map(show_unit, needed.units))
    return replace(findings, obstacles=(*findings.obstacles, *writers))


def _record_file(directory: Path, group: str) -> Path:
    return directory / f"{Path(group).name}.json"
