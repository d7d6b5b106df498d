"""The answers of an agent to ``hasys postgresql config``, ``reload`` and ``restart``. They travel as JSON."""

from collections.abc import Sequence
from dataclasses import dataclass
from enum import StrEnum
from typing import NamedTuple


class SettingSource(StrEnum):
    """The origin of a parameter's value. The values appear in the output of ``hasys postgresql config``."""

    FILE = "File"
    ALTER_SYSTEM = "AlterSystem"
    NODE = "Node"
    """The value belongs to this node and is not shared."""
    HASYS = "Hasys"
    DEFAULT = "Default"


@dataclass(frozen=True, slots=True)
class Setting:
    """One parameter of one server."""

    name: str
    value: str
    """The configured value."""
    source: SettingSource
    running: str | None = None
    """The value in effect, if the configured one needs a restart."""
    reason: str = ""
    """The reason why hasys overrides the parameter."""


class SettingsPage(NamedTuple):
    """Consecutive settings, in the order of their names."""

    settings: Sequence[Setting]
    has_more: bool = False


@dataclass(frozen=True, slots=True)
class PendingRestart:
    """The parameters of one server whose configured values need a restart."""

    names: tuple[str, ...] = ()
    lowered: tuple[str, ...] = ()
    """The limits among them that were lowered. A standby can apply those only after its primary has."""
