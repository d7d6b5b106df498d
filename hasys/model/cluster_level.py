"""The cluster level: a number that says which features every member supports, and that never decreases.

All members must apply a command in the same way. If one member refused an unknown command while the others applied it,
their states would diverge. The leader therefore appends nothing to the log, and a guard sends nothing to the leader,
that needs a higher level than all members support. The current level is stored in the Cluster object. The leader raises
it once the store of every member has reported support for it. An older member that joins later exits when it reads that
change.

A new kind, operation type, state machine rule or part of the lease protocol takes the next free level, and needs a row
in docs/reference/levels.md. A kind records its level in its description (:mod:`hasys.api.schema.kinds`). Every other
feature records it here and raises :data:`HIGHEST_FEATURE_LEVEL`. :mod:`hasys.api.schema.max_supported_cluster_level`
derives the level of this version from both. Never assign an existing level to a new feature, because a deployed build
of that level would receive data that it does not understand.
"""

from hasys.model.coded_messages import msg

OLDEST_RELEASE = "0.6.0"
"""The oldest release whose members can run beside this one."""
BASE_LEVEL = 35
"""The level of :data:`OLDEST_RELEASE`. Stores refuse a peer below it, so its features need no check.

Stored data can have a lower level. The first leader raises that.
"""

REPLICA_COMPARISON = 36
"""Replicas report how far their data reaches, which shows a node that was reverted to a snapshot."""
HIDDEN_ENVIRONMENT = 36
"""The leader replaces the placeholder of a hidden environment variable by the stored value."""

HIGHEST_FEATURE_LEVEL = REPLICA_COMPARISON
"""The highest level of a feature in this module."""


def upgrade_required_message(feature: str, level: int) -> str:
    """Return the message that tells a user that a feature is unavailable until the upgrade is complete."""
    return msg(
        "cluster_level.unsupported",
        t"{feature} requires cluster level {level}, which not every member supports yet; finish the upgrade first "
        t"(see 'hasys help --manual maintenance')",
    )


def describe_too_old(node: str) -> str:
    """Return why a member below :data:`BASE_LEVEL` is refused, and how to proceed."""
    return msg(
        "cluster_level.too_old",
        "{node} runs a release before {release}, which cannot run beside this one; upgrade every member to {release} "
        "first, or stop hasys on {node} and install this release there",
        node=node,
        release=OLDEST_RELEASE,
    )
