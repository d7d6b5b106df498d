"""Apply manifests, in several steps if one group must first release what another one needs."""

from __future__ import annotations

from collections.abc import Collection

from hasys.api.schema.errors import Invalid
from hasys.api.schema.kinds import Ref
from hasys.api.schema.manifest import Manifests
from hasys.cli.session import ClusterClient
from hasys.model.errors import TimedOut
from hasys.workflows.wait import wait_until_gone


async def _wait_for_release(cluster: ClusterClient, blockers: Collection[Ref], timeout: float) -> None:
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
