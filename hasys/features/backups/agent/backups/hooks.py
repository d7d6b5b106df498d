"""What other features add to the backups of a group. Each function gets the agent and the name of the group."""

from collections.abc import Awaitable, Callable, Iterable, Sequence
from pathlib import Path

from hasys.features.backups.agent.backups.kit import update_kit
from hasys.model.coded_messages import msg
from hasys.reconciler.components import Components
from hasys.v1 import objects_pb2 as pb


def _explain_unfinished_restore(agent: Components, group: str) -> str:
    """Without a leader, the stored status can be outdated. The marker in the clone then decides alone."""
    if agent.guard.has_leader and agent.cache.groups.get(group, pb.Group()).status.restore.unfinished:
        return unfinished_restore_message()
    return ""


def unfinished_restore_message() -> str:
    return msg("group_backup.restore_unfinished", "a restore has not finished, so the files may be partly replaced")


def _list_backups_of_restore(agent: Components, group: str) -> Iterable[str]:
    restore = agent.cache.groups.get(group, pb.Group()).status.restore
    return restore.backup, restore.undo_backup


METADATA_SOURCES: list[Callable[[Components, str, Path], Awaitable[Sequence[str]]]] = [update_kit]
"""Update their files in a persistent directory, which a snapshot has as ``METADATA_PATH``, and return warnings."""
OBSTACLES: list[Callable[[Components, str], str]] = [_explain_unfinished_restore]
"""Return why the group must not be backed up now, or ""."""
PINNED: list[Callable[[Components, str], Iterable[str]]] = [_list_backups_of_restore]
"""Return the IDs of snapshots that must not expire."""
