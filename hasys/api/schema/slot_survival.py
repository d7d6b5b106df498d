"""Combine the reports of a PostgreSQL database's nodes into whether each replication slot would survive a failover."""

from dataclasses import dataclass

from hasys.api.schema.prose_fields import get_prose
from hasys.model.coded_messages import concat, join_texts, msg
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb


@dataclass(frozen=True, slots=True)
class SlotSurvival:
    """A slot of the primary, and what the standbys have of it."""

    slot: pb.PostgreSQLSlot
    copies: tuple[str, ...] = ()
    """The nodes that have a usable copy."""
    survives: bool | None = None
    """Whether every replica that can take over has a usable copy. None for a slot that hasys owns."""
    message: str = ""


def slot_survival(database: api.DatabaseView) -> list[SlotSurvival]:
    """Return the slots of the primary. The result is empty if the primary does not report any."""
    primary = next((replica for replica in database.replicas if replica.node == database.primary), None)
    slots = (
        sorted(primary.details.slots, key=lambda slot: (bool(slot.member or slot.archive), slot.name))
        if primary
        else []
    )
    return [_assess(slot, database) for slot in slots]


def _assess(slot: pb.PostgreSQLSlot, database: api.DatabaseView) -> SlotSurvival:
    if slot.member:
        return SlotSurvival(slot, message=msg("slot_survival.member", "retains WAL for {node}", node=slot.member))
    if slot.archive:
        return SlotSurvival(slot, message=msg("slot_survival.archive", "retains WAL until it is archived"))
    if slot.problem:
        return SlotSurvival(slot, survives=False, message=get_prose(slot, "problem"))
    copies, problems = [], []
    standbys = [replica for replica in database.replicas if replica.node != database.primary]
    for replica in standbys:
        copy = next((copy for copy in replica.details.slots if copy.name == slot.name), None)
        if copy is not None and copy.problem:
            problems.append(concat(replica.node, ": ", get_prose(copy, "problem")))
        elif copy is not None:
            copies.append(replica.node)
        elif replica.can_take_over:
            problems.append(msg("slot_survival.no_copy", t"{replica.node} has no copy yet"))
    successors = {replica.node for replica in standbys if replica.can_take_over}
    if not successors:
        problems.append(msg("slot_survival.no_successor", "no replica can take over"))
    return SlotSurvival(slot, tuple(copies), bool(successors) and successors <= set(copies), join_texts("; ", problems))
