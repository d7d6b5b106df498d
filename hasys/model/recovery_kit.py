"""What the agent knows of a recovery kit (:mod:`hasys.features.backups.steps.kit`)."""

from dataclasses import dataclass

KIT_NAME = "kit"
"""The kit's directory among the metadata of a snapshot."""


@dataclass(frozen=True, slots=True)
class CaptureResult:
    """The output of the process that updates a kit."""

    omissions: tuple[str, ...] = ()
    error: str = ""
