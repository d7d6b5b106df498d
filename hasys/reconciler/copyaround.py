"""What surrounds the workers of replicated directories on a node."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import dataclass

from anyio.abc import TaskGroup

from hasys.reconciler.cache import ObjectCache
from hasys.reconciler.cluster import StoreClient
from hasys.reconciler.copytalk import LocalNode
from hasys.reconciler.reporter import Reporter
from hasys.resources.cgroup import Cgroup
from hasys.resources.output import OutputFiles


@dataclass(frozen=True, slots=True)
class DirectoryContext:
    """What the workers need of the agent."""

    local: LocalNode
    cache: ObjectCache
    store: StoreClient
    reporter: Reporter
    tasks: TaskGroup
    base_cgroup: Cgroup
    outputs: OutputFiles
    is_overridden: Callable[[str], bool]
    """Does this node have the group by an operator's oath, without a majority?"""
    has_won_arbiter: Callable[[str], bool]
    """The same, by the disk that decides between two nodes."""
    leader_uptime: Callable[[], float]
    """Seconds since there is a leader; 0: there is none."""
    declare_alone: Callable[[str, bool], Awaitable[bool]]
    """See :class:`hasys.guard.protocol.GoesAlone`."""
    on_sync_change: Callable[[], None]
    """A copy of this node may be served now, or no more."""

    def has_leader(self) -> bool:
        """Is there a leader?"""
        return self.leader_uptime() > 0
