"""Compute how long a group's resources can stay active after the node's lease expires.

The leader waits this long before it starts the group elsewhere. So does a node that takes over without a leader
(docs/guides/two-servers.md).
"""

from collections.abc import Iterable

from hasys.api.schema.kinds import RESOURCES, Resource, resource_kind
from hasys.model.lost_node_hazard import Hazard
from hasys.v1 import objects_pb2 as pb

WATCHDOG_MARGIN = 0.5
"""The seconds that a watchdog may take beyond its timeout to stop a machine."""

EMERGENCY_RESET_MARGIN = 1.0
"""The seconds that a machine may take beyond ``unmount_timeout`` to reset itself (hasys/guard/emergency_reset.py)."""

TIMED_KINDS = (*(kind.name for kind in RESOURCES.values() if kind.outlives_lease), "Monitor")
"""The kinds whose spec or status affects these results. For all other kinds, only their presence matters."""


def can_outlive_lease(members: Iterable[Resource | pb.Monitor]) -> bool:
    """Return whether any of these resources and monitors can still act after the lease has expired."""
    return any(
        bool(member.spec.restart.command) if isinstance(member, pb.Monitor) else resource_kind(member).outlives_lease
        for member in members
    )


def max_hazard(members: Iterable[Resource | pb.Monitor]) -> Hazard:
    """Return how these resources can damage data from a lost node, however long the next node has waited."""
    resources = (member for member in members if not isinstance(member, pb.Monitor))
    return max((resource_kind(each).find_hazard(each) for each in resources), default=Hazard.NONE)


def watchdog_deadline(watchdog: float) -> float:
    """Return the seconds within which a watchdog with this timeout stops the machine, or 0 if there is no watchdog."""
    return watchdog + WATCHDOG_MARGIN if watchdog else 0.0


def max_unmount_timeout(members: Iterable[Resource | pb.Monitor]) -> float | None:
    """Return the longest unmount timeout of the group's disks in seconds, or None if the group mounts nothing."""
    resources = (member for member in members if not isinstance(member, pb.Monitor))
    timeouts = (timeout(disk) for disk in resources if (timeout := resource_kind(disk).unmount_timeout))
    return max((seconds for seconds in timeouts if seconds is not None), default=None)


def unmount_deadline(members: Iterable[Resource | pb.Monitor]) -> float | None:
    """Return the seconds after its lease expires within which an unreachable node has unmounted or reset itself.

    Return None if the group mounts nothing.
    """
    timeout = max_unmount_timeout(members)
    return None if timeout is None else timeout + EMERGENCY_RESET_MARGIN
