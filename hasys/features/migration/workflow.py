"""Begin and follow the adoption of a running service, or its reversal. The agents do the work."""

from collections.abc import Sequence
from contextlib import suppress
from typing import TYPE_CHECKING

from hasys.api.schema.adoption_records import groups_by_adoption, progress_of
from hasys.api.schema.errors import Invalid
from hasys.api.schema.kinds import Ref
from hasys.api.schema.manifest import Manifests
from hasys.api.schema.prose_fields import get_prose
from hasys.model.adoption import AdoptionPhase
from hasys.model.coded_messages import concat, join_texts, msg
from hasys.model.errors import NotFound, Refused
from hasys.v1 import api_pb2
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.membership.group_nodes import list_groups
from hasys.workflows.progress import ProgressCallback, with_timeout
from hasys.workflows.wait import wait_until_gone

if TYPE_CHECKING:
    from hasys.api.client import Client

CALL_TIMEOUT_SECONDS = 15.0


async def list_adoptions(cluster: Client, product: str) -> list[pb.Adoption]:
    """Return the record of each adoption from this product."""
    records = (groups[0].status.adoption for groups in groups_by_adoption(await list_groups(cluster)).values())
    return [record for record in records if record.product == product]


async def begin(cluster: Client, manifests: Manifests, record: pb.Adoption, *, dry_run: bool) -> None:
    """Create the groups and begin the takeover. Raise ``Refused`` with every validation error."""
    request = api_pb2.BeginAdoptionRequest(objects=manifests.objects, adoption=record, dry_run=dry_run)
    try:
        path = "/hasys.v1.Adoptions/Begin"
        await cluster.call(path, request, api_pb2.ApplyResponse, CALL_TIMEOUT_SECONDS, changes=not dry_run)
    except Invalid as error:
        raise Refused(join_texts("\n", map(manifests.format_fault, error.faults)) or str(error)) from None


async def begin_reversal(cluster: Client, adoption_id: str, *, dry_run: bool) -> pb.Adoption:
    """Begin to hand the service back, and return the record with the nodes that run it now."""
    request = api_pb2.RevertAdoptionRequest(id=adoption_id, dry_run=dry_run)
    path = "/hasys.v1.Adoptions/Revert"
    return await cluster.call(path, request, pb.Adoption, CALL_TIMEOUT_SECONDS, changes=not dry_run)


async def wait_until_final(
    cluster: Client, known: pb.Adoption, timeout: float, report: ProgressCallback
) -> pb.Adoption:
    """Report each phase after the ``known`` record, and return the record once it is ``Adopted`` or ``Reverted``."""
    latest = pb.Adoption()

    async def follow() -> pb.Adoption:
        nonlocal latest
        async for response in cluster.watch(["Group"]):
            for change in response.changes:
                record = change.object.group.status.adoption
                if record.id != known.id or record.attempt < known.attempt:  # A watch can lag behind the leader.
                    continue
                if AdoptionPhase(record.phase).is_final:
                    return record
                if record.phase != latest.phase:
                    report(_describe_phase(AdoptionPhase(record.phase), record.product))
                if record.obstacle and record.obstacle != latest.obstacle:
                    report(msg("adoption.retrying", "retrying: {reason}", reason=get_prose(record, "obstacle")))
                latest = record
        raise AssertionError("a watch does not end")

    def describe_pending() -> str:
        pending = progress_of(latest).pending_nodes() if latest.phase else []
        waiting = msg(
            "adoption.continues",
            "the handover continues without this command; it is waiting for {names}",
            names=", ".join(pending) or "-",
        )
        return concat(waiting, " (", get_prose(latest, "obstacle"), ")") if latest.obstacle else waiting

    return await with_timeout(timeout, follow(), describe_pending)


def _describe_phase(phase: AdoptionPhase, product: str) -> str:
    return {
        AdoptionPhase.PAUSING: msg("adoption.phase_pausing", t"pausing {product}"),
        AdoptionPhase.TAKING_OVER: msg("adoption.phase_taking_over", "taking over the running resources"),
        AdoptionPhase.STOPPING: msg("adoption.phase_stopping", t"stopping {product}"),
        AdoptionPhase.STARTING: msg("adoption.phase_starting", t"starting {product}, paused"),
        AdoptionPhase.DETACHING: msg("adoption.phase_detaching", "releasing the running resources"),
        AdoptionPhase.RESUMING: msg("adoption.phase_resuming", t"resuming {product}"),
    }[phase]


async def delete_reverted_objects(cluster: Client, adoption_id: str, timeout: float) -> None:
    """Delete the groups that a reverted adoption created. The service is not affected.

    Its Fencing objects are deleted too, unless other groups remain, which they also protect.
    """
    all_groups = await list_groups(cluster)
    groups = groups_by_adoption(all_groups).get(adoption_id, [])
    if not groups:
        return
    has_other_groups = len(all_groups) > len(groups)
    fencings = [] if has_other_groups else [obj.fencing.metadata for obj in (await cluster.list("Fencing")).objects]
    refs = [Ref("Fencing", "", fencing.name) for fencing in fencings if fencing.created == groups[0].metadata.created]
    await _delete_in_any_order(cluster, [*refs, *(Ref("Group", "", group.metadata.name) for group in groups)], timeout)


async def _delete_in_any_order(cluster: Client, refs: Sequence[Ref], timeout: float) -> None:
    """Delete the objects. One that another refers to is tried again after the others are gone."""
    while refs:
        refused: dict[Ref, Invalid] = {}
        for ref in refs:
            try:
                with suppress(NotFound):
                    await cluster.delete(ref)
            except Invalid as error:
                refused[ref] = error
        if len(refused) == len(refs):
            raise refused[refs[0]]
        await wait_until_gone(cluster, [ref for ref in refs if ref not in refused and ref.kind == "Group"], timeout)
        refs = list(refused)
