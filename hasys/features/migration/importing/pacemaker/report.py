"""The result of importing a Pacemaker configuration."""

import enum
from dataclasses import dataclass, field
from typing import NamedTuple

from hasys.features.migration.importing.pacemaker.status import ClusterStatus
from hasys.features.migration.importing.result import ImportResult, to_comment_text
from hasys.model.coded_messages import concat, join_texts, msg
from hasys.model.errors import Refused

SECRET_DIRECTORY = "/etc/hasys"  # noqa: S105
"""The directory of the files that the manifests name in ``secretFile``."""
_MAX_LISTED = 20


class Severity(enum.Enum):
    """What is lost with a part of the configuration that is not translated."""

    HARMLESS = "harmless"
    """Nothing. The part has no effect in Pacemaker, or concerns only Pacemaker's own operation."""
    SETTING = "setting"
    """The effect of a setting or a preference. Every resource still runs under its mandatory constraints."""
    CONSTRAINT = "constraint"
    """A mandatory constraint, a setting that decides what runs where, or an unreadable statement that might be one."""
    FENCING = "fencing"
    """A fence device."""
    STOPPED = "stopped"
    """A resource that Pacemaker keeps stopped."""
    RESOURCE = "resource"
    """A resource that may be running."""


class Omission(NamedTuple):
    """A part of the configuration that is not translated. ``subject`` is its id or name, and never a secret."""

    line: int
    subject: str
    reason: str
    severity: Severity

    def describe(self) -> str:
        return msg(
            "importer.message_at_line",
            "line {line}: {message}",
            line=self.line,
            message=concat(self.subject[:120], ": ", self.reason),
        )


class Target(NamedTuple):
    """The object into which a Pacemaker primitive was translated."""

    group: str
    name: str
    kind: str


@dataclass
class PacemakerImport(ImportResult):
    """The manifests for a Pacemaker configuration, and how they relate to it."""

    omissions: list[Omission] = field(default_factory=list)
    """The entries of ``skipped``, in the same order: the most severe first."""
    resources: dict[str, Target] = field(default_factory=dict)
    """The object for each primitive, by id. A DRBD resource and its file system share one ReplicatedVolume."""
    nodes: dict[str, str] = field(default_factory=dict)
    """The name in hasys of each node, by its name in Pacemaker."""
    status: ClusterStatus | None = None
    """The status section of the CIB, if it has one. It uses Pacemaker's ids and node names."""
    secrets: dict[str, dict[str, str]] = field(default_factory=dict, repr=False)
    """The parameters that belong in each ``secretFile``, by path. They must never be printed."""
    hazards: list[Omission] = field(default_factory=list)
    """The resources that are translated, but whose first start could discard data."""

    @property
    def losses(self) -> list[Omission]:
        """The omissions that drop a resource, a fence device or a mandatory constraint."""
        return [item for item in self.omissions if item.severity not in (Severity.HARMLESS, Severity.SETTING)]

    @property
    def has_groups(self) -> bool:
        return any(item["kind"] == "Group" for item in self.objects)

    def check_equivalent(self) -> None:
        """Raise ``Refused`` unless the objects do what Pacemaker does. A stopped resource stays stopped without one."""
        blockers = [item for item in (*self.hazards, *self.losses) if item.severity is not Severity.STOPPED]
        if blockers:
            reasons = (concat("  - ", to_comment_text(item.describe())) for item in blockers[:_MAX_LISTED])
            raise Refused(
                msg(
                    "pacemaker_import.not_equivalent",
                    "hasys would not behave as Pacemaker does, so nothing was imported:\n{reasons}\nchange the "
                    "configuration or a copy of it; to correct the manifests yourself, run 'hasys config import "
                    "pacemaker --force'",
                    reasons=join_texts("\n", reasons),
                )
            )

    def omit(self, line: int, subject: str, reason: str, severity: Severity = Severity.SETTING) -> None:
        self.omissions.append(Omission(line, subject, reason, severity))

    def add_secret_file(self, name: str, values: dict[str, str], line: int) -> str:
        """Record the secret parameters of a resource or a fence device, and return the path of their file."""
        path, suffix = f"{SECRET_DIRECTORY}/{name}.secret", 1
        while self.secrets.setdefault(path, values) != values:
            suffix += 1
            path = f"{SECRET_DIRECTORY}/{name}-{suffix}.secret"
        self.record_behavior_difference(
            msg(
                "pacemaker_import.secret_file",
                "secrets are not copied; on every node, write a line NAME=VALUE for {names} to {path}, with mode 0600",
                names=", ".join(values),
                path=path,
            ),
            line,
        )
        return path

    def merge(self, other: PacemakerImport) -> None:
        """Add the omissions and the notes of a partial result."""
        self.omissions += other.omissions
        self._topics |= other._topics
        for text, lines in other._notes.items():
            self._notes.setdefault(text, set()).update(lines)

    def finish(self) -> None:
        """Sort the omissions, and list them in ``skipped``."""
        rank = {severity: -index for index, severity in enumerate(Severity)}
        self.omissions = sorted(dict.fromkeys(self.omissions), key=lambda item: (rank[item.severity], item.line))
        self.skipped = [item.describe() for item in self.omissions]


class Unsupported(Exception):
    """A resource or a fence device cannot be translated safely. The message is the reason."""

    def __init__(self, reason: str, severity: Severity = Severity.RESOURCE) -> None:
        super().__init__(reason)
        self.reason, self.severity = reason, severity
