"""What of a group may live on at a node after its lease, and how long. A leader waits for it before the group starts
elsewhere, and so does a node that takes a group over without one (docs/two-nodes.md)."""

from __future__ import annotations

from collections.abc import Iterable

from hasys.api.schema.kinds import ObjectMessage
from hasys.api.schema.rules import seconds_of
from hasys.v1 import objects_pb2 as pb

WATCHDOG_MARGIN = 0.5
"""Seconds that a watchdog may take beyond its timeout to stop a machine."""

EMERGENCY_RESET_MARGIN = 1.0
"""Seconds that a machine may take beyond an ``unmount_timeout`` to end itself (hasys/guard/lastresort.py)."""

TIMED_KINDS = ("SharedDisk", "ReplicatedVolume", "Monitor")
"""Members whose spec counts in what follows; of all others only that they are there."""


def can_outlive_lease(members: Iterable[ObjectMessage]) -> bool:
    """May these resources and monitors of a group leave more than addresses, which the kernel mutes in time, the rules
    of balancers, which do nothing without them, and names, which nobody overwrites who wrote earlier?"""
    return any(
        bool(member.spec.restart.command)
        if isinstance(member, pb.Monitor)
        else not isinstance(member, pb.VirtualIP | pb.LoadBalancer | pb.DnsName)
        for member in members
    )


def watchdog_deadline(watchdog: float) -> float:
    """Seconds within which a machine is stopped by a watchdog of this timeout; 0: it has none."""
    return watchdog + WATCHDOG_MARGIN if watchdog else 0.0


def max_unmount_timeout(members: Iterable[ObjectMessage]) -> float | None:
    """Seconds after its lease that a node may take for the longest unmount of a group; None: it mounts nothing."""
    disks = [member.spec for member in members if isinstance(member, pb.SharedDisk | pb.ReplicatedVolume)]
    return max((seconds_of(disk, "unmount_timeout") for disk in disks), default=None)


def unmount_deadline(members: Iterable[ObjectMessage]) -> float | None:
    """Seconds after its lease within which a silent node has unmounted, or ended itself; None: it mounts nothing."""
    timeout = max_unmount_timeout(members)
    return None if timeout is None else timeout + EMERGENCY_RESET_MARGIN
