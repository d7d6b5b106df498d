"""The dependencies of the workers that replicate directories on a node."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import dataclass

from anyio.abc import TaskGroup

from hasys.reconciler.cache import ObjectCache
from hasys.reconciler.replicas.directory.conversion import LocalNode
from hasys.reconciler.reporter import Reporter
from hasys.reconciler.store_client import StoreClient
from hasys.resources.application.cgroup import Cgroup
from hasys.resources.application.output_files import OutputFiles


@dataclass(frozen=True, slots=True)
class DirectoryContext:
    """The parts of the agent on which the directory workers depend."""

    local: LocalNode
    cache: ObjectCache
    store: StoreClient
    reporter: Reporter
    tasks: TaskGroup
    base_cgroup: Cgroup
    outputs: OutputFiles
    is_overridden: Callable[[str], bool]
    """Returns whether this node holds a group without quorum, under a quorum override."""
    has_won_arbiter: Callable[[str], bool]
    """Returns whether that override was won on the arbiter disk of a two-node cluster."""
    leader_uptime: Callable[[], float]
    """Returns the number of seconds for which there has been a leader, or 0 if there is none."""
    declare_alone: Callable[[str, bool], Awaitable[bool]]
    """Declares whether this node continues without the other replica. See :class:`hasys.guard.protocol.GoesAlone`."""
    on_sync_change: Callable[[], None]
    """Called when a replica on this node becomes able or unable to serve."""

    def has_leader(self) -> bool:
        """Return whether the cluster has a leader."""
        return self.leader_uptime() > 0
