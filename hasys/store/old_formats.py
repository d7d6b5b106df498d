"""What the store needs to open the logs, snapshots and backups of earlier releases.

A log must replay under the rules of the level at which each entry was written, or members that replay it would differ
from those that loaded a snapshot.
"""

_GROUP_SIZE_LIMIT_LEVEL = 2
_STICKY_CHANGES_LEVEL = 12


def limits_group_size(level: int) -> bool:
    """Return whether the state machine limits the number of members of a group at this stored level."""
    return level >= _GROUP_SIZE_LIMIT_LEVEL


def allows_sticky_changes(level: int) -> bool:
    """Return whether ``farm.sticky`` of a stopped farm may change at this stored level."""
    return level >= _STICKY_CHANGES_LEVEL
