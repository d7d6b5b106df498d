"""The steps that read and change node.yaml (:mod:`hasys.node.settings`). As job steps, they also reach a witness."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from hasys.api.schema.node_steps.base import step
from hasys.api.schema.node_steps.job_steps import AFTER_DASHES
from hasys.model.setting_changes import Setting, SettingChange


@dataclass(frozen=True, slots=True)
class SettingsReport:
    settings: tuple[Setting, ...] = ()
    """All settings, if no change was requested."""
    changes: tuple[SettingChange, ...] = ()


def to_words(values: Mapping[str, str | None]) -> list[str]:
    return [f"{key}={value or ''}" for key, value in values.items()]


def from_words(words: Sequence[str]) -> dict[str, str | None]:
    return {key: value or None for key, _, value in (word.partition("=") for word in words)}


@step("node job settings check", AFTER_DASHES, timeout=90.0)
def check(words: Sequence[str]) -> SettingsReport:
    """Validate a change. Without one, list the settings."""


@step("node job settings change", AFTER_DASHES, timeout=400.0, is_internal=False)
def change(words: Sequence[str]) -> SettingsReport:
    """Make a change, or leave the previous settings in effect."""
