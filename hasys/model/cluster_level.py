"""The cluster level: a number that says which features every member supports, and that never decreases.

All members must apply a command in the same way. If one member refused an unknown command while the others applied it,
their states would diverge. The leader therefore appends nothing to the log, and a guard sends nothing to the leader,
that needs a higher level than all members support. The current level is stored in the Cluster object. The leader raises
it once the store of every member has reported support for it. An older member that joins later exits when it reads that
change. See docs/development/decisions/0016.

A new kind, operation type, state machine rule or part of the lease protocol takes the next free level, and needs a row
in docs/reference/levels.md. A kind records its level in its description (:mod:`hasys.api.schema.kinds`). Every other
feature records it here and raises :data:`HIGHEST_FEATURE_LEVEL`. :mod:`hasys.api.schema.max_supported_cluster_level`
derives the level of this version from both. Never assign an existing level to a new feature, because a deployed build
of that level would receive data that it does not understand.
"""

from hasys.model.coded_messages import msg

BASE_LEVEL = 1
"""The level of a version that does not report one."""

_OPERATION_LEVELS = {
    "Fence": 2, "RestartProcess": 2, "Stop": 6, "Start": 6, "Cancel": 8, "Restart": 10, "StartMaintenance": 20,
    "EndMaintenance": 20,
}  # fmt: skip

REPLICA_COMPARISON = 36
"""Replicas report how far their data reaches, which shows a node that was reverted to a snapshot."""
GUESTS = 35
"""The nodes can move the files of a libvirt guest, and return a guest to libvirt."""
APPLICATION_DRILLS = 35
"""An Application can have its own start script for drills."""
QUIESCING = 35
"""An Application can have ``quiesce``, which backups use."""
DISK_RESERVATIONS = 35
"""A shared disk can have a SCSI reservation, which an older node could not take over."""
SHARED_DISK_TAKEOVER = 35
"""The nodes can move the mount of a shared disk from /etc/fstab to a group, and back."""
VOLUME_OWNERS = 35
"""On two nodes without a witness, the primary of a DRBD volume owns its replica record."""
ONLINE_SETTINGS = 34
"""The cluster supports changes of its settings while it runs, and the other features that levels.md lists."""
BACKUPS = 33
"""Groups can be backed up with restic, and restored."""
LARGE_DATA = 32
"""The cluster supports the features for large data that levels.md lists."""
APPLICATIONS = 31
"""``hasys protect`` takes over several units and their scheduled jobs, and prepares the other nodes."""
SURVIVOR = 30
"""A member that a survivor has left behind gives up its log by itself."""
LAST_NODE = 30
"""A cluster of three voters can keep its groups on the last node after successive failures."""
CA_REPLACEMENT = 30
"""Members accept a new CA, and recognize a manager by its renewed certificate."""
STEP_ASIDE = 30
"""The guards of a pair announce their faults to each other, and yield groups without a leader."""
FREEZING = 30
"""Guards can freeze a group whose lease expires. Keep-alives and grants carry the evidence for a thaw."""
PROMOTABLE_MOVE_CHECK = 30
"""The destination of a drain or a failback confirms that its promotable instances keep up."""
STAGED_COPIES = 30
"""Nodes can copy a directory to a new volume provisionally, so that the service can still be given back."""
POSTGRESQL_REPAIR = 30
"""Agents can change the settings of a PostgreSQL server that is down."""
NODE_REPLIES = 29
"""A node can return the reply of a call apart from the output of the command."""
UNFINISHED_COMMANDS = 29
"""The cluster's status records the multi-step commands that have not finished."""
ROLE_COMMANDS = 28
"""A Command can have ``standby`` and ``fault``, and a monitor can have ``tracking``."""
POSTGRESQL_COPIES = 28
"""A database can have ``backup.readOnly``, and a running primary has a start lock instead of ``standby.signal``."""
TAKEOVER_READINESS = 27
"""Keep-alives can report which groups the guard of a two-node cluster is ready to take over."""
MIGRATION_LEVEL = 26
"""The cluster supports OCF agents, placement rules, fencing levels and the adoption of a running service."""
FAILOVER_OPTIONS = 25
"""The cluster supports the options for shorter outages and faster directories that levels.md lists."""
ADMIN_CEILING = 24
"""A web manager can have the ceiling Administrator. Older members treat that ceiling as Editor."""
POLICY_CHANGES = 23
"""A two-node cluster can change its policy, and can gain or lose a third voter."""
POSTGRESQL_OPERATIONS = 21
"""The cluster supports the features of replicated PostgreSQL that levels.md lists."""
ROUTINE_OPERATIONS = 20
"""The cluster supports maintenance mode, the comparison of nodes and the other features that levels.md lists."""
DEGRADED_RESOURCES = 19
"""A running resource can report that it is degraded."""
DESTINATIONS = 18
"""A planned move records its destination in the group, and the replicas there are brought in sync before the stop."""
CONFIG_FILE_CHECKS = 17
"""A ConfigFile can have a ``check``."""
DRILLS = 16
"""A group records its last drill."""
SITE_SWITCHOVER = 15
"""The cluster can switch over to another site, and a group can be stopped for a limited time."""
ASYNC_REPLICATION = 14
"""Replicas of directories at a remote site receive changes in asynchronous batches."""
SITE_TAKEOVER = 13
"""A site can take over, which ends the log of the previous site."""
FARM_STICKY_CHANGES = 12
"""The ``farm.sticky`` setting of a stopped farm can change."""
SITES = 11
"""Members can be at a remote site, and a group's node can be restricted to manual takeover."""
FARMS = 10
"""Groups can have the mode Farm and can depend on other groups. Grants and keep-alives carry buckets."""
SCHEDULED_OPERATIONS = 8
"""Operations can have a start time or an end time."""
PREFERENCES = 5
"""Monitors can watch a database replica and can prefer a node."""
GROUP_SIZE_LIMIT = 2
"""The state machine limits the number of members of a group."""
DISK_FAILED = 2
"""Keep-alives can report that the node's store exited because of a disk failure."""
GROUPS_IN_USE = 3
"""Keep-alives can report which groups still run or are mounted on the node."""
PROBES = 3
"""Guards probe whether the stores receive their datagrams (:mod:`hasys.lease.connectivity_probe`)."""

HIGHEST_FEATURE_LEVEL = REPLICA_COMPARISON
"""The highest level of a feature or an operation type in this module."""


def required_level_for_operation(operation_type: str) -> int:
    """Return the level required to request operations of this type."""
    return _OPERATION_LEVELS.get(operation_type, BASE_LEVEL)


def upgrade_required_message(feature: str, level: int) -> str:
    """Return the message that tells a user that a feature is unavailable until the upgrade is complete."""
    return msg(
        "cluster_level.unsupported",
        "{feature} requires cluster level {level}, which not every member supports yet; finish the upgrade first "
        "(see 'hasys help --manual maintenance')",
        feature=feature,
        level=level,
    )
