"""What every member of a cluster understands, as one number that only grows (docs/decisions, "A level for all").

Commands are applied by every member alike: what one of them does not know it would refuse while the others carry it
out, and their states would differ. So whoever leads lets nothing into the log, and a guard says nothing to a leader,
that needs a higher level than all members have. The level in force is stored with the cluster; the leader raises it
when the store of each member has told that it is there, and an older member that comes later ends where it reads that.

Adding a kind, a type of operation, a rule of the state machine or a word of the lease protocol: raise :data:`LEVEL` by
one, say here that the new one needs it, and add a row to docs/reference/levels.md. Never give it a level that is there
already: somebody may run a build of that level, which would get what it does not know.
"""

from __future__ import annotations

from collections.abc import Iterable

from hasys.model.errors import Refused

LEVEL = 19
"""Of this code."""
BASE_LEVEL = 1
"""Of code that says none."""

_KIND_LEVELS = {
    "Fencing": 2, "ReplicatedVolume": 2, "PostgreSQL": 4, "Access": 7, "Manager": 7, "ReplicatedDirectory": 9,
    "ConfigFile": 9, "Share": 9, "LoadBalancer": 10, "DnsName": 15,
}  # fmt: skip
_OPERATION_LEVELS = {"Fence": 2, "RestartProcess": 2, "Stop": 6, "Start": 6, "Cancel": 8, "Restart": 10}

DEGRADED_RESOURCES = 19
"""A running resource can report that it is degraded."""
DESTINATIONS = 18
"""A planned move records its destination in the group, and the replicas there are brought in sync before the stop."""
CONFIG_FILE_CHECKS = 17
"""A text of settings may have a check."""
DRILLS = 16
"""A group remembers how it was drilled last."""
SITE_SWITCHOVER = 15
"""Everything may go on at another site, and a group be stopped for a time."""
ASYNC_REPLICATION = 14
"""Copies of replicated directories at another site get everything in rounds."""
SITE_TAKEOVER = 13
"""A site may take over, and the log of another one end."""
FARM_STICKY_CHANGES = 12
"""A farm that is stopped may share its clients in another way."""
SITES = 11
"""Members may stand at another site, and groups may come to a node by an operator's word alone."""
FARMS = 10
"""Groups may be of mode Farm, and need others; grants and keep-alives name buckets."""
SCHEDULED_OPERATIONS = 8
"""Operations may have a time: when they begin, or end."""
PREFERENCES = 5
"""Monitors may watch a copy of a database, and prefer a node."""
GROUP_SIZE_LIMIT = 2
"""The state machine bounds how many members a group has."""
DISK_FAILED = 2
"""Keep-alives may say that the store of their node ended because of its disk."""
GROUPS_IN_USE = 3
"""Keep-alives may say which groups still run or are mounted on their node."""
PROBES = 3
"""Guards ask stores whether they hear them (:mod:`hasys.lease.probing`)."""


def kind_level(kind: str) -> int:
    """From which level on objects of this kind may be stored."""
    return _KIND_LEVELS.get(kind, BASE_LEVEL)


def operation_level(operation_type: str) -> int:
    """From which level on operations of this type may be asked for."""
    return _OPERATION_LEVELS.get(operation_type, BASE_LEVEL)


def common_level(levels: Iterable[int]) -> int:
    """The level of members that have these, 0 being what an older one says; of nobody: that of this code."""
    return min((level or BASE_LEVEL for level in levels), default=LEVEL)


def check_supported(required: int) -> None:
    """Raises ``Refused`` where members understand more than this code: what it does not know comes after that in the
    log, so it may go no further."""
    if required > LEVEL:
        raise Refused(
            f"this version understands level {LEVEL}, the cluster needs {required}: "
            "install the version of the other members here"
        )


def unsupported_message(feature: str, level: int) -> str:
    """For people: why something is not accepted yet."""
    return (
        f"{feature} needs every member to run a version that knows it (level {level}): "
        "finish the upgrade first, see 'hasys docs upgrade'"
    )
