"""The one case in which the resource versions of a cluster decrease.

Each survivor numbers its changes in a range of its own. A client that has followed one survivor may later follow
another with a lower range (docs/development/architecture/recovery.md).
"""

from hasys.model.placement_records import RECOVERY_JUMP


def is_in_lower_range(version: int, known: int) -> bool:
    """Return whether ``version`` belongs to another recovery than ``known``, and not merely to a server that lags."""
    return 0 < version // RECOVERY_JUMP < known // RECOVERY_JUMP


def rewind_event_position(position: tuple[int, int], version: int) -> tuple[int, int]:
    """Return the position after which the events of a server at ``version`` are new to a client at ``position``."""
    return (version - version % RECOVERY_JUMP, 0) if is_in_lower_range(version, position[0]) else position
