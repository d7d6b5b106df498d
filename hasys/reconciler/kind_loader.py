"""Load the code of each kind of resource when the cluster first has such a resource.

The cache never holds a resource whose kind is not loaded. A Standby has therefore loaded a kind long before a failover,
and no other component has to allow for a missing kind.
"""

from collections.abc import Awaitable, Callable, Iterable, Sequence
from dataclasses import replace
from importlib import import_module
from pkgutil import iter_modules

import anyio
from anyio import to_thread

from hasys.api.schema.adoption_records import Step
from hasys.api.schema.kinds import RESOURCES, Resource, ref_of
from hasys.api.schema.node_steps.backup_steps import SERVICE as BACKUPS
from hasys.model.adoption import AdoptionPhase
from hasys.reconciler import kinds
from hasys.reconciler.cluster.in_memory_object_cache import WatchBatch
from hasys.reconciler.components import Components
from hasys.resources.registry import load_implementation
from hasys.util.async_commands import run_abandonable
from hasys.util.features import Hook, missing_feature
from hasys.v1 import objects_pb2 as pb

COMPARISON, COMPARISON_DELAY_SECONDS = "comparison", 2.0
"""The comparison of nodes is loaded like a kind, once the groups have had time to start."""
_LEFTOVER_RECORDS = {"ocf_resource": "ocf.*"}
"""For each kind that has work to do without any resource, the pattern of the runtime records that show such work."""
_WIRED_KINDS = frozenset(module.name for module in iter_modules(kinds.__path__))

_Wire = Callable[[Components], Awaitable[None]]
_Change = tuple[pb.Object, bool]

# What the features add to the agent. See hasys.util.features.
DRILLS: Hook[type[Drills]] = Hook("hasys.features.drills.agent:DrillService")
RUN_ADOPTION_STEP: Hook[Callable[[str, AdoptionPhase, Step], None]] = Hook("hasys.features.migration.agent:run_step")
WIRE_RELEASES: Hook[_Wire] = Hook("hasys.features.protect.agent.supplier:wire")
WIRE_DATA_RISKS: Hook[Callable[[Components, Callable[[str], Sequence[Resource]]], None]] = Hook(
    "hasys.features.protect.agent.risk_watch:wire"
)
WIRE_BACKUPS: Hook[_Wire] = Hook("hasys.features.backups.agent.wiring:wire")
WIRE_RESTORES: Hook[Callable[[Components], None]] = Hook("hasys.features.backups.agent.restores.service:wire")


def import_kind(field: str) -> _Wire | None:
    """Import all the code of a kind, and return the function that creates its node services, if it has any."""
    if field == BACKUPS:
        return WIRE_BACKUPS.find()
    if field != COMPARISON:
        load_implementation(field)
    return import_module(f"{kinds.__name__}.{field}").wire if field in _WIRED_KINDS else None


def import_all_kinds() -> None:
    for kind in RESOURCES.values():
        import_kind(kind.field)
    import_kind(COMPARISON)
    import_kind(BACKUPS)


class Drills:
    """What the agent asks of the feature of drills, which overrides all of it. Without the feature, no drill runs."""

    def __init__(self, agent: Components, kinds: KindLoader) -> None:
        self._agent, self._kinds = agent, kinds

    @property
    def progress(self) -> int:
        """A number that rises whenever the running drill begins its timeout again."""
        return 0

    def start(self) -> None:
        """Start the components, and register the handlers of their steps."""

    def abort_for_group_start(self, group: str) -> None:
        """Abort any running drill because ``group`` is starting on this node. This does not block."""

    def abort_if_released(self, name: str) -> None:
        """Abort a drill of this group if the group is deleted or stopped."""

    async def run_requested(self, groups: Sequence[str], timeout: float, from_backup: bool) -> pb.DrillReport:
        raise missing_feature("drills")


class KindLoader:
    """Loads kinds, which it identifies by their fields in ``Object``. ``apply`` puts a batch into the cache."""

    def __init__(self, agent: Components, apply: Callable[[WatchBatch], None]) -> None:
        self._agent, self._apply = agent, apply
        self._unloaded = {COMPARISON, BACKUPS, *(kind.field for kind in RESOURCES.values())}
        self._lock = anyio.Lock()  # Concurrent imports can deadlock.
        self._limiter = anyio.CapacityLimiter(1)  # A hung disk may occupy all of the shared threads.
        self._held_groups = agent.held_groups
        self._released = anyio.Event()
        self._held_changes: list[_Change] = []

    async def load(self, field: str) -> None:
        """Import a kind and create its node services, unless that has been done. A failure ends the agent."""
        if field not in self._unloaded:
            return
        async with self._lock:
            if field in self._unloaded:
                if wire := await run_abandonable(import_kind, field, limiter=self._limiter):
                    await wire(self._agent)
                self._unloaded.remove(field)

    async def load_comparison(self) -> None:
        await self._load_after_start(COMPARISON)

    async def load_kinds_of(self, changes: Iterable[_Change]) -> None:
        for obj, _ in changes:
            await self.load(obj.WhichOneof("kind") or "")
            self._load_backups_soon(obj)

    def _load_backups_soon(self, obj: pb.Object) -> None:
        """No group needs that code to start, so none waits for it."""
        if BACKUPS in self._unloaded and obj.group.spec.HasField("backup"):
            self._agent.tasks.start_soon(self._load_after_start, BACKUPS)

    async def _load_after_start(self, field: str) -> None:
        await anyio.sleep(COMPARISON_DELAY_SECONDS)
        await self.load(field)

    async def load_kinds_with_leftovers(self) -> None:
        """Load the kinds that must finish the work of an earlier agent, even if no store or disk cache names them."""
        for field, pattern in _LEFTOVER_RECORDS.items():
            if await to_thread.run_sync(any, self._agent.records.directory.glob(pattern)):
                await self.load(field)

    def apply_when_loaded(self, batch: WatchBatch) -> None:
        """Apply a batch now, except for the changes of the groups that wait for a kind.

        All changes of such a group wait, because an assignment that overtook a resource would start the group without
        it. The other groups do not wait, so an import never delays their failover.
        """
        for obj, _ in batch.changes:
            self._load_backups_soon(obj)
        if groups := {_group_of(obj) for obj, _ in batch.changes if obj.WhichOneof("kind") in self._unloaded}:
            if not self._held_groups:
                self._agent.tasks.start_soon(self._release_held_changes)
            self._held_groups |= groups
            self._agent.standby_sender.schedule_send()
        if self._held_groups:
            passing: list[_Change] = []
            for change in batch.changes:
                (self._held_changes if _group_of(change[0]) in self._held_groups else passing).append(change)
            batch = replace(batch, changes=passing)
        self._apply(batch)

    async def prepare_request(self, field: str = "") -> None:
        """Load the kind that handles a request, and let the changes that preceded the request reach the cache."""
        await self.load(field)
        if self._held_groups:
            await self._released.wait()

    async def _release_held_changes(self) -> None:
        await self.load_kinds_of(self._held_changes)  # This includes the changes that are appended in the meantime.
        changes, self._held_changes = self._held_changes, []
        self._held_groups.clear()
        self._apply(WatchBatch(changes))
        self._released.set()
        self._released = anyio.Event()


def _group_of(obj: pb.Object) -> str:
    ref = ref_of(obj)
    return ref.name if ref.kind == "Group" else ref.group
