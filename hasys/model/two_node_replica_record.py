"""The rules for the replica record of a database in a cluster of two nodes without a witness.

Such a cluster has no majority while one node is lost. The node that owns the record therefore changes its own durable
copy, and publishes the result when the store is available. Another node may be promoted only after the owner has handed
the record over, or under a quorum override. See docs/development/architecture/replicas.md.
"""

from dataclasses import dataclass, field, replace

from hasys.model.database_replica_record import UNKNOWN_SYSTEM, ReplicaRecord
from hasys.model.placement_records import RECOVERY_JUMP

OVERRIDE_TIMELINE_JUMP = 100
"""The timeline numbers that an operator's override skips, because the other node may have allocated some alone.

The gap also shows the other node that the failover was not synchronous, so that it quarantines its whole database.
"""


@dataclass(frozen=True, slots=True)
class LocalRecord:
    """One node's durable copy of a replica record."""

    record: ReplicaRecord = field(default_factory=ReplicaRecord)
    is_pending: bool = False
    """Whether the copy has changes that the store may lack."""
    is_forced: bool = False
    """Whether those changes began with a quorum override that took the record from the other node."""


def take_by_override(record: ReplicaRecord, node: str, *, is_automatic: bool) -> LocalRecord:
    """Return the copy with which ``node`` owns the record without the consent of the previous owner.

    ``is_automatic`` means that the two-node policy has shown that the previous owner did not continue alone.
    """
    forced = replace(
        record.force_primary(node),
        owner=node,
        line=0,  # The replica may have followed a timeline that the store never learned of.
        number=record.number + (0 if is_automatic else OVERRIDE_TIMELINE_JUMP),
        generation=record.generation + 1,
    )
    return LocalRecord(forced, is_pending=True, is_forced=True)


def take_from_lost_owner(record: ReplicaRecord) -> ReplicaRecord:
    """Return a record without an owner that allows for every change that the owner may have made alone."""
    return replace(
        record.without_standbys(),
        system=record.system or UNKNOWN_SYSTEM,
        primary=record.owner,
        owner="",
        requester="",
        number=record.number + OVERRIDE_TIMELINE_JUMP,
        generation=record.generation + 1,
    )


def does_copy_prevail(local: LocalRecord, stored: ReplicaRecord, node: str, *, is_serving: bool) -> bool:
    """Return whether the copy on ``node`` replaces the store's record. Otherwise the store's record replaces the copy.

    ``is_serving`` means that the group is assigned to ``node``, and that its primary runs under that assignment. If
    both nodes have acted as the primary, that node prevails, because the leader keeps the group there. Otherwise an
    override prevails.
    """
    if stored.is_undecided:  # The store was restored from a backup.
        return False
    is_contested = is_serving and local.record.owner == node and stored.owner not in ("", node)
    # A survivor that continues alone voids the overrides of the other node.
    is_forced = local.is_forced and stored.generation < local.record.generation + RECOVERY_JUMP // 2
    return is_contested or (local.is_pending and (is_forced or stored.owner == node))


def merge(local: ReplicaRecord, stored: ReplicaRecord, *, prevails: bool) -> ReplicaRecord:
    """Return the record that the store should hold.

    It keeps the open request, every allocated timeline number and the newest timeline that was given up.
    """
    return replace(
        local if prevails else stored,
        number=max(local.number, stored.number),
        given_up=max(local.given_up, stored.given_up),
        requester=stored.requester,
        generation=stored.generation,
    )


def has_diverged(local: ReplicaRecord, merged: ReplicaRecord, node: str) -> bool:
    """Return whether ``node`` was the primary without a standby, and the other node has taken the record from it."""
    was_alone = local.primary == node and bool(local.line) and not local.partner
    return was_alone and merged.owner not in ("", node) and merged.can_serve(merged.owner)


def give_up_timeline(record: ReplicaRecord, timeline: int) -> ReplicaRecord:
    """Return a record under which a replica with commits on ``timeline`` that the primary lacks is kept whole.

    A timeline after the primary's needs no entry, because it cannot pass for the source of a synchronous failover.
    """
    return record if 0 < record.line < timeline else replace(record, given_up=max(record.given_up, timeline))


def skip_timeline_of_other_node(record: ReplicaRecord, node: str) -> ReplicaRecord:
    """Return the record from which ``node`` allocates a timeline number while there is no leader.

    A takeover uses the next number, and a restarting primary the one after it. In a split brain, one node therefore has
    the odd numbers and the other the even ones. ``pg_rewind`` could mistake two timelines of one number for the same.
    """
    return replace(record, number=record.number + 1) if record.primary == node and record.line else record


def answer_request(record: ReplicaRecord, assigned_node: str) -> ReplicaRecord:
    """Return the record with its request answered. ``record`` must include every change of the answering node.

    The requester becomes the owner if the group is assigned to it and its replica may serve.
    """
    is_granted = record.requester == assigned_node and record.can_serve(assigned_node)
    return replace(record, owner=assigned_node if is_granted else record.owner, requester="")
