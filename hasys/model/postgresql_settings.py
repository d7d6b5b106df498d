"""The answers of an agent to ``hasys postgresql config``, ``reload`` and ``restart``. They travel as JSON."""

from __future__ import annotations

import json
from collections.abc import Sequence
from dataclasses import astuple, dataclass
from enum import StrEnum
from typing import NamedTuple

MAX_PAGE_CHARS = 4000
"""The output of a request is cut at 4 KiB."""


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


def encode_page(settings: Sequence[Setting]) -> str:
    """Return as many of the first settings as fit into the output of one request."""
    rows: list[str] = []
    size = len('{"more":false,"settings":[]}')
    for setting in settings:
        row = json.dumps(astuple(setting), separators=(",", ":"))
        if (size := size + len(row) + 1) > MAX_PAGE_CHARS:
            break
        rows.append(row)
    return f'{{"more":{json.dumps(len(rows) < len(settings))},"settings":[{",".join(rows)}]}}'


def decode_page(text: str) -> tuple[list[Setting], bool]:
    """Return the settings of a page, and whether more follow."""
    page = json.loads(text)
    return [Setting(row[0], row[1], SettingSource(row[2]), row[3], row[4]) for row in page["settings"]], page["more"]


@dataclass(frozen=True, slots=True)
class PendingRestart:
    """The parameters of one server whose configured values need a restart."""

    names: tuple[str, ...] = ()
    lowered: tuple[str, ...] = ()
    """The limits among them that were lowered. A standby can apply those only after its primary has."""

    def to_json(self) -> str:
        return json.dumps({"names": self.names, "lowered": self.lowered})

    @classmethod
    def from_json(cls, text: str) -> PendingRestart:
        fields = json.loads(text)
        return cls(tuple(fields["names"]), tuple(fields["lowered"]))
