"""Apply manifests, in several steps if one group must first release what another one needs."""

from __future__ import annotations

from collections.abc import AsyncIterator, Collection
from typing import TYPE_CHECKING

from hasys.api.schema.errors import Invalid
from hasys.api.schema.kinds import Ref
from hasys.api.schema.manifest import Manifests
from hasys.model.errors import Refused, TimedOut
from hasys.workflows.wait import wait_until_gone

if TYPE_CHECKING:
    from hasys.api.client import Client


async def apply_manifests(
    cluster: Client, manifests: Manifests, timeout: float, *, dry_run: bool = False, prune: bool = False
) -> AsyncIterator[tuple[Ref, str]]:
    """Send the manifests and yield each object's action: ``created``, ``configured``, ``unchanged`` or ``pruned``.

    If an object must wait until another group releases something, wait for the release and send the manifests
    again.
    """
    reported: set[Ref] = set()
    while True:
        try:
            response = await cluster.apply(manifests.objects, dry_run=dry_run, prune=prune, in_steps=True)
        except Invalid as error:
            raise Refused(_format_faults(error, manifests)) from None
        for result in response.results:
            ref = Ref.of_key(result.key)
            if result.action != "waiting" and ref not in reported:
                reported.add(ref)
                yield ref, result.action
        blockers = {Ref.of_key(entry.waits_for) for entry in response.results if entry.HasField("waits_for")}
        if not blockers:
            return
        await _wait_for_release(cluster, blockers, timeout)


async def _wait_for_release(cluster: Client, blockers: Collection[Ref], timeout: float) -> None:
    """Wait until the objects that another group gives up are gone.

    Raises ``TimedOut``, in which case only a part of the input is stored.
    """
    try:
        await wait_until_gone(cluster, blockers, timeout)
    except TimedOut as error:
        raise TimedOut(f"applied in part: {error}; the same command again does the rest") from None


def _format_faults(error: Invalid, manifests: Manifests) -> str:
    """Return the validation errors that the server found, each with its file and line."""
    return "\n".join(manifests.format_fault(fault) for fault in error.faults) or str(error)
