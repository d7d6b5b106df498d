"""Apply manifests only if the objects that their author read are still the stored ones.

A resource version cannot express this condition for long, because every change of an object's status increases it.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterable, Sequence
from typing import TYPE_CHECKING

from hasys.api.schema.kinds import Ref, metadata, ref_of
from hasys.api.schema.manifest import Manifests
from hasys.api.schema.render import manifest_of
from hasys.model.coded_messages import msg
from hasys.model.errors import Conflict, Refused
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.manifests.apply import apply_manifests, fetch_stored_objects

if TYPE_CHECKING:
    from hasys.api.client import Client

MAX_ATTEMPTS = 4


async def apply_if_unchanged(
    cluster: Client, manifests: Manifests, base: Sequence[pb.Object], timeout: float, *, dry_run: bool, prune: bool
) -> AsyncIterator[tuple[Ref, str]]:
    """Like :func:`apply_manifests`, but raise :class:`Refused` if the stored objects differ from ``base``.

    With ``prune``, the objects of ``base`` that belong to no group are deleted unless the manifests contain them.
    """
    for attempt in range(1, MAX_ATTEMPTS + 1):
        await _pin_to_base(cluster, manifests.objects, base)
        try:
            async for result in apply_manifests(cluster, manifests, timeout, dry_run=dry_run, prune=prune):
                yield result
            break
        except Conflict:  # The next comparison shows whether more than a status has changed.
            if attempt == MAX_ATTEMPTS:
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
    for ref in sorted({*expected, *stored}):
        if expected.get(ref) != (manifest_of(stored[ref]) if ref in stored else None):
            raise Refused(
                msg(
                    "apply_workflow.changed_since_base",
                    "nothing was changed, because {ref} was changed after these settings were read; read the "
                    "current settings, and make your changes again",
                    ref=ref,
                )
            )
    for obj in objects:
        if (current := stored.get(ref_of(obj))) is not None:
            metadata(obj).resource_version = metadata(current).resource_version


def _find_removed(objects: Iterable[pb.Object], base: Iterable[pb.Object]) -> list[Ref]:
    """Return the objects of ``base`` that belong to no group and are not among ``objects``, such as a Fencing."""
    kept = set(map(ref_of, objects))
    return [ref for ref in map(ref_of, base) if ref not in kept and not ref.group and ref.kind != "Group"]
