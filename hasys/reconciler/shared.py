"""What all groups of this node share."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

from anyio.abc import TaskGroup

from hasys.api.schema.kinds import Resource
from hasys.groupstates import GroupState
from hasys.reconciler.beside import Copies
from hasys.reconciler.cache import Cache
from hasys.reconciler.gates import Gates
from hasys.reconciler.link import GuardLink
from hasys.reconciler.reporter import Reporter
from hasys.resources.leftovers import Leftovers
from hasys.resources.port import Driver, Surroundings


@dataclass(frozen=True, slots=True)
class Shared:
    """Made once by the agent."""

    node: str
    cache: Cache
    guard: GuardLink
    gates: Gates
    reporter: Reporter
    leftovers: Leftovers
    copies: Copies
    driver: Callable[[Resource, Surroundings], Driver]
    """Makes the driver of a resource."""
    tasks: TaskGroup
    wake: Callable[[str], None]
    begins: Callable[[str], None] = lambda group: None
    """A group begins on this node."""
    has_leader: Callable[[], bool] = lambda: True
    record_state: Callable[[str, GroupState], bool] = lambda group, state: True
    """Records the state of a group for the status without a majority; see :mod:`hasys.groupstates`."""
