"""The steps of ``hasys postgresql``. The agent carries them out, because it alone controls the server of a replica.

``group`` and ``name`` identify the resource. The CLI has no such command, so a step fails if an agent that does not
know it runs it as a program.
"""

import json
from collections.abc import Iterator, Mapping
from dataclasses import astuple, replace

from hasys.api.schema.node_steps.base import InAgent, step
from hasys.api.schema.node_steps.formats import JSON, JSON_VALUE, TEXT, WORDS, ReplyFormat, plain_words
from hasys.api.schema.node_steps.replies import shorter_lengths
from hasys.model.coded_messages import msg
from hasys.model.major_upgrade_steps import Step, StepReport, StepRequest
from hasys.model.postgresql_backup_actions import StanzaFacts, StanzaLocation
from hasys.model.postgresql_restore import WAIT_SECONDS, RecoveryResult, RecoveryTarget
from hasys.model.postgresql_settings import PendingRestart, Setting, SettingSource, SettingsPage

_PREFIX = "postgresql agent-request * *"
_IN_AGENT = InAgent(
    msg("database_request.done", "done"),
    lambda seconds: msg(
        "database_request.timed_out", t"no result after {seconds:g} s; check the state with 'hasys postgresql status'"
    ),
    kind="postgresql",
)


def _write_upgrade(request: StepRequest) -> list[str]:
    flags = ["--copy"] * request.copy + ["--accept-slot-loss"] * request.accept_slot_loss
    return [request.step.value, str(request.version), request.data_directory or "-", *flags]


def _read_upgrade(name: str, version: str, directory: str, *flags: str) -> list[StepRequest]:
    directory = directory if directory.startswith("/") else ""
    return [StepRequest(Step(name), int(version), directory, "--copy" in flags, "--accept-slot-loss" in flags)]


def _read_page(hint: object, text: str) -> SettingsPage:
    page = json.loads(text)
    settings = [Setting(row[0], row[1], SettingSource(row[2]), row[3], row[4]) for row in page["settings"]]
    if page["more"] and not settings:  # Earlier versions send this if one setting exceeds a page.
        raise ValueError(text)
    return SettingsPage(settings, page["more"])


_LOCATION = plain_words(lambda location: [json.dumps(location)], lambda text: [JSON.read(StanzaLocation, text)])
_LOCATION_AND_FLAGS = plain_words(
    lambda location, replaces, takes_over: [json.dumps(location), *["replace"] * replaces, *["take-over"] * takes_over],
    lambda text, *flags: [JSON.read(StanzaLocation, text), "replace" in flags, "take-over" in flags],
)
_OPTIONAL_WORD = plain_words(lambda word: [word] if word else [], lambda word="": [word])
_CHANGES = plain_words(
    lambda changes, node_only: [
        "node" if node_only else "all",
        *(name if value is None else f"{name}={value}" for name, value in changes.items()),
    ],
    lambda scope, *words: [
        dict(word.split("=", 1) if "=" in word else (word, None) for word in words),
        scope == "node",
    ],
)
_RESTART_FLAG = plain_words(lambda waits: ["wait-for-limits"] * waits, lambda *flags: [bool(flags)])
_UPGRADE = plain_words(_write_upgrade, _read_upgrade)
_PAGE = ReplyFormat(
    lambda page: JSON.write({"more": page.has_more, "settings": [*map(astuple, page.settings)]}), _read_page
)
_JSON_OR_EMPTY = ReplyFormat(
    lambda result: JSON.write(result) if result else "", lambda hint, text: JSON.read(hint, text or "null")
)


def _shorter_pages(page: SettingsPage) -> Iterator[SettingsPage]:
    return (SettingsPage(page.settings[:count], has_more=True) for count in shorter_lengths(len(page.settings)))


def _fewer_notes(report: StepReport) -> Iterator[StepReport]:
    for count in (*shorter_lengths(len(report.notes)), 0):
        yield replace(report, notes=report.notes[:count], omitted_notes=len(report.notes) - count)


@step(f"{_PREFIX} backup-prepare", _LOCATION_AND_FLAGS, timeout=300, in_agent=_IN_AGENT)
def backup_prepare(
    group: str, name: str, /, location: StanzaLocation, replace_archiving: bool, take_over: bool
) -> StanzaFacts:
    """Check the primary and create the stanza. ``take_over`` makes a copy the owner of its original's stanza."""


@step(f"{_PREFIX} backup-check", _LOCATION, timeout=300, in_agent=_IN_AGENT)
def backup_check(group: str, name: str, /, location: StanzaLocation) -> None:
    """Check that a standby finds the stanza."""


@step(f"{_PREFIX} backup-run", WORDS, TEXT, in_agent=_IN_AGENT)
def backup_run(group: str, name: str, /, backup_type: str) -> str:
    """Take a backup and return its label."""


@step(f"{_PREFIX} list-settings", _OPTIONAL_WORD, _PAGE, timeout=60, in_agent=_IN_AGENT, abridge=_shorter_pages)
def list_settings(group: str, name: str, /, after: str) -> SettingsPage:
    """Return the settings whose names follow ``after``."""


@step(f"{_PREFIX} change-settings", _CHANGES, timeout=60, in_agent=_IN_AGENT)
def change_settings(group: str, name: str, /, changes: Mapping[str, str | None], node_only: bool) -> None:
    """Set parameters, or reset those whose value is None."""


@step(f"{_PREFIX} repair-settings", _CHANGES, timeout=60, in_agent=_IN_AGENT)
def repair_settings(group: str, name: str, /, changes: Mapping[str, str | None], node_only: bool) -> None:
    """Like :func:`change_settings`, but in the files of a server that need not run."""


@step(f"{_PREFIX} reload", WORDS, timeout=60, in_agent=_IN_AGENT)
def reload(group: str, name: str, /) -> PendingRestart:
    """Reload the configuration."""


@step(f"{_PREFIX} restart", _RESTART_FLAG, in_agent=_IN_AGENT)
def restart(group: str, name: str, /, wait_for_limits: bool) -> None:
    """Restart the server. A standby can first wait for the lowered limits of its primary."""


@step(f"{_PREFIX} restore-prepare", JSON_VALUE, _JSON_OR_EMPTY, timeout=2 * WAIT_SECONDS, in_agent=_IN_AGENT)
def restore_prepare(group: str, name: str, /, target: RecoveryTarget) -> RecoveryResult | None:
    """Recover to the target beside the database. Return None if that is still running."""


@step(f"{_PREFIX} restore-commit", JSON_VALUE, _JSON_OR_EMPTY, timeout=2 * WAIT_SECONDS, in_agent=_IN_AGENT)
def restore_commit(group: str, name: str, /, target: RecoveryTarget) -> RecoveryResult | None:
    """Commit the prepared restore of a stopped group. Return None if that is still running."""


@step(f"{_PREFIX} inspect-entry", timeout=WAIT_SECONDS, in_agent=_IN_AGENT)
def inspect_entry(group: str, name: str, /, entry: str) -> float:
    """Return the time of the last commit in a quarantine entry, or fail if the entry cannot replace the database."""


@step(f"{_PREFIX} restore-cancel", WORDS, timeout=WAIT_SECONDS, in_agent=_IN_AGENT)
def restore_cancel(group: str, name: str, /) -> None:
    """Cancel a restore that is not being installed yet."""


@step(f"{_PREFIX} upgrade", _UPGRADE, in_agent=_IN_AGENT, abridge=_fewer_notes)
def upgrade(group: str, name: str, /, request: StepRequest) -> StepReport:
    """Carry out one step of a major upgrade."""
