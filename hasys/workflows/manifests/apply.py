"""Apply manifests and delete objects, in several steps if one object must wait for another."""

from collections.abc import AsyncIterator, Collection, Iterable, Sequence
from typing import TYPE_CHECKING

from hasys.api.schema.errors import Invalid
from hasys.api.schema.group_backups import with_stored_settings
from hasys.api.schema.kinds import KINDS, Ref, metadata, ref_of, unwrap_resource
from hasys.api.schema.manifest import Manifests
from hasys.api.schema.render import manifest_of
from hasys.model.coded_messages import join_texts, msg
from hasys.model.errors import Conflict, NotFound, Refused, TimedOut, Unavailable
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.wait import wait_until_gone

if TYPE_CHECKING:
    from hasys.api.client import Client

_MAX_CONFLICTS = 4


async def apply_manifests(
    cluster: Client,
    manifests: Manifests,
    timeout: float,
    *,
    dry_run: bool = False,
    prune: bool = False,
    create_only: bool = False,
) -> AsyncIterator[tuple[Ref, str]]:
    """Send the manifests and yield each object's action: ``created``, ``configured``, ``unchanged`` or ``pruned``.

    If an object must wait until another group releases something, wait for the release and send the manifests
    again.
    """
    reported: set[Ref] = set()
    while True:
        try:
            response = await cluster.apply(
                manifests.objects, dry_run=dry_run, prune=prune, in_steps=True, create_only=create_only and not reported
            )
        except Invalid as error:
            raise Refused(_format_validation_errors(error, manifests)) from error
        for result in response.results:
            ref = Ref.of_key(result.key)
            if result.action != "waiting" and ref not in reported:
                reported.add(ref)
                yield ref, result.action
        blockers = {Ref.of_key(entry.waits_for) for entry in response.results if entry.HasField("waits_for")}
        if not blockers:
            return
        await _wait_for_old_group_to_release(cluster, blockers, timeout)


async def _wait_for_old_group_to_release(cluster: Client, blockers: Collection[Ref], timeout: float) -> None:
    """Wait until deleted objects of another group, which block the rest of the manifests, are gone.

    Raises ``TimedOut``, in which case only a part of the input is stored.
    """
    try:
        await wait_until_gone(cluster, blockers, timeout)
    except TimedOut as error:
        raise TimedOut(
            msg(
                "apply_workflow.partly_applied",
                t"partially applied: {error}; run the same command again to apply the rest",
            )
        ) from None


def _format_validation_errors(error: Invalid, manifests: Manifests) -> str:
    """Return the validation errors that the server found, each with its file and line."""
    return join_texts("\n", map(manifests.format_fault, error.faults)) or str(error)


async def fetch_stored_objects(cluster: Client, refs: Iterable[Ref]) -> dict[Ref, pb.Object]:
    """Return the stored objects of every kind and group that occurs in ``refs``."""
    responses = [await cluster.list(kind, group) for kind, group in sorted({(ref.kind, ref.group) for ref in refs})]
    return {ref_of(obj): obj for response in responses for obj in response.objects}


async def delete_objects(cluster: Client, refs: Sequence[Ref], timeout: float) -> AsyncIterator[Ref]:
    """Delete the objects and yield each one, then raise ``NotFound`` for those that were already gone.

    Deleting a group deletes its resources. Among the other resources, a dependent resource is deleted before the one
    that it depends on.
    """
    groups = {ref.name for ref in refs if ref.kind == "Group"}
    cascaded = [ref for ref in refs if KINDS[ref.kind].grouped and ref.group in groups]
    existing = await fetch_stored_objects(cluster, cascaded)
    cascaded_existing = [ref for ref in cascaded if ref in existing]
    not_found = [
        msg("apply_workflow.not_found_in_group", t"{ref}: no such object in group {ref.group}")
        for ref in cascaded
        if ref not in cascaded_existing
    ]
    pending = [ref for ref in refs if ref not in cascaded]
    deleted_any = False
    while pending:
        blocked: list[tuple[Ref, Invalid]] = []
        for ref in pending:
            try:
                await cluster.delete(ref)
            except NotFound as error:
                not_found.append(str(error))
            except Invalid as rejection:
                blocked.append((ref, rejection))
            except Unavailable as outage:
                if not deleted_any:
                    raise
                hint = msg("apply_workflow.repeat_to_delete", "run the same command again to delete the rest")
                raise TimedOut(
                    msg(
                        "apply_workflow.partly_deleted",
                        "partially deleted; cannot delete {ref}: {error}; {advice}",
                        ref=ref,
                        error=outage,
                        advice=hint,
                    )
                ) from None
            else:
                deleted_any = True
                yield ref
        if len(blocked) == len(pending):
            raise blocked[0][1]
        pending = [ref for ref, _ in blocked]
    for ref in cascaded_existing:
        yield ref
    if not_found:
        raise NotFound(join_texts("\n", not_found))
    if timeout:
        await wait_until_gone(cluster, refs, timeout)


async def apply_if_unchanged(
    cluster: Client, manifests: Manifests, base: Sequence[pb.Object], timeout: float, *, dry_run: bool, prune: bool
) -> AsyncIterator[tuple[Ref, str]]:
    """Like :func:`apply_manifests`, but raise :class:`Refused` if the stored objects differ from ``base``.

    A resource version cannot express this condition for long, because every change of an object's status increases it.
    With ``prune``, the objects of ``base`` that belong to no group are deleted unless the manifests contain them.
    """
    for attempt in range(1, _MAX_CONFLICTS + 1):
        await _pin_to_base(cluster, manifests.objects, base)
        try:
            async for result in apply_manifests(
                cluster, manifests, timeout, dry_run=dry_run, prune=prune, create_only=not base
            ):
                yield result
            break
        except Conflict:  # The next comparison shows whether more than a status has changed.
            if attempt == _MAX_CONFLICTS:
                raise
    for ref in _find_removed(manifests.objects, base) if prune else ():
        if not dry_run:
            await cluster.delete(ref)
        yield ref, "pruned"


async def _pin_to_base(cluster: Client, objects: Sequence[pb.Object], base: Sequence[pb.Object]) -> None:
    """Give ``objects`` their stored resource versions, so that applying them fails after any further change.

    Raises :class:`Refused` if an object of either list, or a member of a group in ``base``, differs from ``base``.
    """
    expected = {ref_of(obj): manifest_of(obj) for obj in base}
    refs = {*expected, *map(ref_of, objects)}
    stored = {ref: obj for ref, obj in (await fetch_stored_objects(cluster, refs)).items() if ref in refs}
    for group in (ref.name for ref in expected if ref.kind == "Group"):
        members = (await cluster.list("", group)).objects
        stored |= {ref_of(obj): obj for obj in members if obj.WhichOneof("kind") not in ("event", "operation")}
    for obj in base:  # A manifest that has created a resource lacks the settings that the server has chosen.
        if unwrap_resource(obj) is not None:
            expected[ref_of(obj)] = manifest_of(with_stored_settings(obj, stored.get(ref_of(obj))))
    for ref in sorted({*expected, *stored}):
        if expected.get(ref) != (manifest_of(stored[ref]) if ref in stored else None):
            raise Refused(
                msg(
                    "apply_workflow.changed_since_base",
                    t"nothing was changed, because {ref} was changed after these settings were read; read the "
                    t"current settings, and make your changes again",
                )
            )
    for obj in objects:
        if (current := stored.get(ref_of(obj))) is not None:
            metadata(obj).resource_version = metadata(current).resource_version


def _find_removed(objects: Iterable[pb.Object], base: Iterable[pb.Object]) -> list[Ref]:
    """Return the objects of ``base`` that belong to no group and are not among ``objects``, such as a Fencing."""
    kept = set(map(ref_of, objects))
    return [ref for ref in map(ref_of, base) if ref not in kept and not ref.group and ref.kind != "Group"]
