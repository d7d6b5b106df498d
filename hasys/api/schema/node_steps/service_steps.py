"""The steps of ``hasys protect`` and ``hasys unprotect``, also for the web manager, and of ``hasys protect --from``."""

import json
from collections.abc import Iterator, Mapping

from hasys.api.schema.node_steps.base import LONGEST_TIMEOUT_SECONDS, step
from hasys.api.schema.node_steps.formats import JSON_VALUE, ReplyFormat, plain_words
from hasys.api.schema.node_steps.replies import shorter_lengths
from hasys.model.coded_messages import msg
from hasys.model.guests import GuestMove, GuestNeeds, HostReport
from hasys.model.manager_protection import ManagerCheck, ManagerProtection
from hasys.model.service_protection import DataDisk, DiskView, Findings, Handback, Prerequisites, Takeover


def _fewer_findings(findings: Findings) -> Iterator[Findings]:
    def first(count: int, lines: tuple[str, ...]) -> tuple[str, ...]:
        more = msg("protect.more_findings", "further findings that are not shown: {count}", count=len(lines) - count)
        return (*lines[:count], more) if len(lines) > count else lines

    for count in (*shorter_lengths(len(findings.warnings)), 0):
        yield Findings(findings.obstacles, first(count, findings.warnings), findings.fixes)
    for count in shorter_lengths(len(findings.obstacles)):
        yield Findings(first(count, findings.obstacles), first(0, findings.warnings), findings.fixes[:count])


@step("node service check", JSON_VALUE, abridge=_fewer_findings)
def check(needed: Prerequisites) -> Findings:
    """Return why the node cannot run the service."""


@step("node service sockets", JSON_VALUE)
def sockets(unit: str) -> list[str]:
    """Return the socket units that start together with a protected unit."""


@step("node service take-over", JSON_VALUE, timeout=LONGEST_TIMEOUT_SECONDS)
def take_over(request: Takeover) -> None:
    """Stop the service, and leave its starts to hasys."""


@step("node service hand-back", JSON_VALUE, timeout=LONGEST_TIMEOUT_SECONDS, abridge=_fewer_findings)
def hand_back(request: Handback) -> Findings:
    """Return the services of a deleted group to systemd."""


@step("node service remove-metadata", JSON_VALUE, timeout=LONGEST_TIMEOUT_SECONDS)
def remove_metadata(handback: Handback) -> None:
    """Remove hasys's own files from directories that are no longer replicated."""


@step("node service save", JSON_VALUE)
def save(handback: Handback) -> None:
    """Keep a handback on disk until it is finished."""


@step("node service load", JSON_VALUE)
def load(group: str) -> Handback | None:
    """Return the saved handback of a group."""


@step("node service forget", JSON_VALUE)
def forget(group: str) -> None:
    """Delete the saved handback of a group."""


@step("node service copied-holds", JSON_VALUE, timeout=20)
def copied_holds(groups: tuple[str, ...]) -> Findings:
    """Return a warning if the node has holds or pins that were copied for these groups."""


@step("node service find-data-risks")
def find_data_risks(group: str) -> Mapping[str, Findings]:
    """Describe, for each running unit of a group, the settings with which it can lose acknowledged data."""


@step("node service check-settings", abridge=_fewer_findings)
def check_settings(units: tuple[str, ...], is_streaming: bool) -> Findings:
    """Describe how running units can lose acknowledged data. A setting with a known remedy is an obstacle."""


@step("node service view-disk")
def view_disk(disk: DataDisk) -> DiskView:
    """Describe a disk that another node has mounted, or is about to mount."""


@step("node service take-disk", timeout=LONGEST_TIMEOUT_SECONDS)
def take_disk(disk: DataDisk) -> None:
    """Take a disk out of /etc/fstab, and unmount it."""


@step("node service check-guest-host", timeout=600)
def check_guest_host(needs: GuestNeeds) -> HostReport:
    """Return why the node cannot run a guest, and the hardware that it offers."""


@step("node service stage-guest", timeout=LONGEST_TIMEOUT_SECONDS)
def stage_guest(request: GuestMove) -> None:
    """Create the directories of a guest that still runs."""


@step("node service move-guest", timeout=LONGEST_TIMEOUT_SECONDS)
def move_guest(request: GuestMove) -> None:
    """Move the files of a guest that has been shut down."""


@step("node service move-guest-back", timeout=LONGEST_TIMEOUT_SECONDS)
def move_guest_back(request: GuestMove) -> None:
    """Undo :func:`stage_guest` and :func:`move_guest`."""


@step("node service manager-check", JSON_VALUE, abridge=_fewer_findings)
def manager_check(request: ManagerCheck) -> Findings:
    """Return why the node cannot run the web manager."""


@step("node service manager-load", JSON_VALUE)
def manager_load() -> ManagerProtection | None:
    """Return the settings of the protected web manager."""


@step("node service manager-install", JSON_VALUE)
def manager_install(protection: ManagerProtection) -> None:
    """Write the settings and the units of the web manager."""


@step("node service manager-start", JSON_VALUE)
def manager_start() -> None:
    """Start the redirect and emergency instance."""


@step("node service manager-remove", JSON_VALUE)
def manager_remove() -> None:
    """Undo :func:`manager_install` and :func:`manager_start`."""


def _check_json(hint: object, text: str) -> str:
    json.loads(text)
    return text


_SETUP_OPTIONS = plain_words(
    lambda config, unit: [f"--config={config}", f"--unit={unit}"],
    lambda *options: [option.partition("=")[2] for option in options],
)


@step("protect --from * --describe-node", _SETUP_OPTIONS, ReplyFormat(str, _check_json), timeout=60)
def describe_setup(product: str, config: str, unit: str) -> str:
    """Return the node's setup of another product, as one line of JSON."""
