"""Tell the commands that hasys sends to nodes for its own workflows from those that a person has run."""

from collections.abc import Sequence

from hasys.v1 import objects_pb2 as pb

AUDITED_STEPS = (
    "postgresql agent-request * * change-settings", "postgresql agent-request * * repair-settings",
    "postgresql agent-request * * reload", "postgresql agent-request * * restart",
    "postgresql agent-request * * backup-run", "postgresql agent-request * * restore-commit",
    "data restore-step * arm", "data restore-step * files", "node backups take", "node backups check",
    "node job start *", "node job cancel *", "node service repair-software", "node service repeat-job",
    "node volume discard", "node volume renew", "node volume grow", "node volume unmake",
)  # fmt: skip
"""The node steps that carry out a person's command. It may change no object, so nothing else records who ran it."""


def is_internal(record: pb.Event | pb.OperationSpec) -> bool:
    """Return whether the lists and messages for people leave this event or operation out. The API returns all."""
    return record.internal and not (isinstance(record, pb.OperationSpec) and _is_audited(record.command))


def _is_audited(command: Sequence[str]) -> bool:
    return any(
        len(command) >= len(prefix) and all(word in ("*", command[index]) for index, word in enumerate(prefix))
        for prefix in (("hasys", *step.split()) for step in AUDITED_STEPS)
    )
