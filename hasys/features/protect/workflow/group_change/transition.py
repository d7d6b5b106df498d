"""Take the groups from one layout to another. Undoing a change is the same transition in the other direction.

Every step depends only on what is stored now, so a transition can begin at any point at which another has ended.
"""

from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from hasys.api.schema.kinds import MEMBER_KINDS, Ref, ref_of
from hasys.api.schema.kinds.replicated_directory import list_unconfirmed_members
from hasys.api.schema.manifest import Manifests
from hasys.api.schema.node_steps import group_change_steps, service_steps
from hasys.api.schema.prose_fields import get_prose
from hasys.api.schema.resource_claims import mount_points_overlap
from hasys.api.schema.unfinished_commands import NEW_DATA_LABEL
from hasys.features.protect.workflow.group_change.job_transfer import JobTransfer
from hasys.features.protect.workflow.unprotect import find_holder, read_boot_units
from hasys.model.coded_messages import join_texts, msg
from hasys.model.errors import Refused, TimedOut
from hasys.model.group_change import PathCheck, Release
from hasys.model.service_protection import Handback, Takeover
from hasys.util.waiting import Attempts
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.group_settings import layout as layouts
from hasys.workflows.group_settings.layout import Layout, group_ref
from hasys.workflows.manifests.apply import apply_manifests, delete_objects
from hasys.workflows.node_calls import call_step, reachable_servers
from hasys.workflows.operations import OperationFailed, run_operation_or_raise, wait_for_stop
from hasys.workflows.progress import ProgressCallback
from hasys.workflows.wait import wait_until_gone, wait_until_running

if TYPE_CHECKING:
    from hasys.api.client import Client

POLL_SECONDS = 0.5
REPORT_TIMEOUT_SECONDS = 120.0
"""The time that the nodes get to report a replica whose directories have changed."""


@dataclass(slots=True)
class GroupChange:
    """A planned or unfinished change."""

    group: str
    holder: str
    """The node that has all data, and on which the groups run during the change."""
    before: Layout
    after: Layout
    sockets: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    """The socket units of each unit that is added or removed."""
    are_standbys_released: bool = False
    """Whether no Standby has the metadata of the replicas that the change dissolves."""
    jobs: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    """See :attr:`JobTransfer.jobs`."""

    @property
    def involves_nodes(self) -> bool:
        """Whether the change does more than edit settings."""
        has_other_parts = bool(self.jobs) or self.before.keys() != self.after.keys()
        return has_other_parts or layouts.needs_restart(self.before, self.after)


async def fetch_objects(cluster: Client, groups: Collection[str]) -> dict[Ref, pb.Object]:
    """Return those of the groups that exist, with their members and all statuses."""
    objects = [obj for obj in (await cluster.list("Group")).objects if obj.group.metadata.name in groups]
    for name in [obj.group.metadata.name for obj in objects]:
        objects += (obj for obj in (await cluster.list("", name)).objects if ref_of(obj).kind in MEMBER_KINDS)
    return {ref_of(obj): obj for obj in objects}


def holder_of(objects: Mapping[Ref, pb.Object], name: str) -> str:
    """Return the node that has the current data of a group. Raises :class:`Refused`."""
    return find_holder(objects[group_ref(name)].group, [obj for ref, obj in objects.items() if ref.group == name])


def find_groups_elsewhere(change: GroupChange, objects: Mapping[Ref, pb.Object]) -> list[str]:
    """Return the groups that must move to the holder first."""
    names = layouts.group_names(change.before) if change.involves_nodes else []
    return [name for name in names if holder_of(objects, name) != change.holder]


class Transition:
    """One attempt to carry out a change, or to undo it."""

    def __init__(
        self, cluster: Client, change: GroupChange, save: Callable[[], Awaitable[None]], timeout: float,
        on_progress: ProgressCallback, *, is_undo: bool,
    ) -> None:  # fmt: skip
        """``save`` stores ``change``, which the transition updates."""
        self._cluster, self._change, self._save, self._timeout = cluster, change, save, timeout
        self._on_progress, self._is_undo, self._holder = on_progress, is_undo, change.holder
        self._source, self._target = (change.after, change.before) if is_undo else (change.before, change.after)
        self._nodes = sorted(layouts.node_names(change.before), key=lambda node: node == change.holder)
        """The nodes to call, with the holder last."""
        self._absent: list[str] = []
        self._jobs = JobTransfer(cluster, change.group, change.holder, change.jobs, on_progress)

    async def run(self) -> None:
        """Reach the target layout, with its groups running. Raises ``HasysError``."""
        if self._is_undo:
            reachable = await reachable_servers(self._cluster)
            self._absent = [node for node in self._nodes if node not in reachable]
            self._nodes = [node for node in self._nodes if node in reachable]
        else:
            await self._jobs.hold()
        stored = await self._fetch_layout()
        restarts, holder = layouts.needs_restart(stored, self._target), set(self._nodes) & {self._holder}
        joining = layouts.added_units(self._source, self._target)
        outside = [unit for unit in joining if unit not in layouts.units(stored)]
        servers = [unit for unit in outside if _has_client(self._target, unit, layouts.units(stored))]
        standbys = [node for node in self._nodes if node != self._holder]
        if restarts:  # The first sync replaces the files of the units that a Standby still runs by itself.
            await self._take_over(standbys, outside)
        await self._take_over(holder, [unit for unit in outside if unit not in servers])
        if restarts:
            await self._stop_groups()
        await self._take_over(holder, servers)
        await self._delete_surplus()
        kept = await self._fetch_layout()
        await self._release_data(kept)
        try:
            await self._hand_back()
        except Refused:
            if self._is_undo:  # A unit that systemd cannot start must not keep the groups down.
                await self._bring_up(kept, [])
            raise
        await self._bring_up(kept, [] if restarts else standbys)

    async def _bring_up(self, kept: Layout, unprepared: Collection[str]) -> None:
        """Create and start what is missing. The groups may leave the holder only once the other nodes are ready."""
        # A cancelled change can have left the label behind.
        self._target[group_ref(self._change.group)].group.metadata.labels.pop(NEW_DATA_LABEL, "")
        if self._holder in self._absent:
            await self._continue_without_holder(kept)
            return
        if self._target.keys() - kept.keys() or layouts.needs_restart(kept, self._target):
            trial = layouts.pinned(self._target, self._holder)
            for spec in (obj.group.spec for ref, obj in trial.items() if ref.kind == "Group" and ref not in kept):
                for entry in [entry for entry in spec.nodes if entry.name in self._absent]:
                    spec.nodes.remove(entry)  # A new group would wait for the report of each of its nodes.
            if self._change.group in _groups_with_new_data(self._source, self._target):
                trial[group_ref(self._change.group)].group.metadata.labels[NEW_DATA_LABEL] = self._holder
            await self._apply(trial)
        for name in layouts.group_names(self._target):
            with suppress(*([OperationFailed] if self._is_undo else [])):  # It may have failed before the change too.
                await self._start(name)
        if not self._is_undo:
            added = [
                ref
                for ref, obj in self._target.items()
                if ref not in self._source and not obj.HasField("scheduled_jobs")
            ]
            await wait_until_running(self._cluster, added, self._timeout)
        await self._take_over(await self._without_active(unprepared), layouts.added_units(self._source, self._target))
        await self._wait_until_failover_is_safe()
        await self._apply(self._target)
        await (self._jobs.undo if self._is_undo else self._jobs.complete)(self._nodes)

    async def _continue_without_holder(self, kept: Layout) -> None:
        """Restore the groups, and start those elsewhere that need no data from the holder."""
        waiting = _groups_with_new_data(kept, self._target)
        pinned = layouts.pinned(self._target, self._holder)
        pinned[group_ref(self._change.group)].group.metadata.labels[NEW_DATA_LABEL] = self._holder
        await self._apply(self._target | {ref: pinned[ref] for ref in map(group_ref, waiting)})
        for name in layouts.group_names(self._target):
            if name not in waiting:
                with suppress(OperationFailed):
                    await self._operate(pb.OperationSpec.Start, name)
        raise Refused(msg("group_change.holder_absent", "the rest must wait until {node} is back", node=self._holder))

    # ------------------------------------------------------------ objects
    async def _fetch(self) -> dict[Ref, pb.Object]:
        return await fetch_objects(self._cluster, layouts.group_names(self._change.before))

    async def _fetch_layout(self) -> Layout:
        return layouts.layout_of((await self._fetch()).values())

    async def _apply(self, wanted: Layout, *, prune: bool = False) -> None:
        stored, wanted = await self._fetch_layout(), layouts.layout_of(wanted.values())
        _copy_file_contents(stored, wanted)
        for ref, directory in layouts.directories(wanted).items():
            directory.first_copy = stored[ref].replicated_directory.spec.first_copy if ref in stored else self._holder
        for ref, database in layouts.databases(wanted).items():
            database.first_copy = stored[ref].postgresql.spec.first_copy if ref in stored else self._holder
        if objects := [obj for ref, obj in wanted.items() if prune or stored.get(ref) != obj]:
            async for _ in apply_manifests(self._cluster, Manifests(objects), self._timeout, prune=prune):
                pass

    async def _delete_surplus(self) -> None:
        """Delete what only the source layout has, and wait until no node has it."""
        objects = await self._fetch()
        stored = layouts.layout_of(objects.values())
        if surplus := [ref for ref in stored if ref in self._source and ref not in self._target]:
            self._check_holder(objects, {ref.group for ref in surplus if ref.kind in layouts.DATA_KINDS})
            for layout in (self._source, self._target):
                _copy_file_contents(stored, layout)
            await self._save()
            await self._apply(layouts.without(stored, surplus), prune=True)
            async for _ in delete_objects(self._cluster, [ref for ref in surplus if not ref.group], 0):
                pass
        await wait_until_gone(self._cluster, [*surplus, *(objects.keys() - stored.keys())], self._timeout)

    def _check_holder(self, objects: Mapping[Ref, pb.Object], groups: Iterable[str]) -> None:
        """Refuse to delete the record of replicas if the latest data is not where the change will take it from."""
        for name in groups:
            if (node := holder_of(objects, name)) != self._holder:
                raise Refused(
                    msg(
                        "group_change.moved",
                        "{group} has moved to {other} during the change; bring it back with 'hasys switchover {group} "
                        "--to {node}'",
                        group=name,
                        other=node,
                        node=self._holder,
                    )
                )

    # ------------------------------------------------------------ groups
    async def _operate(self, kind: pb.OperationSpec.Type.ValueType, group: str, node: str = "") -> None:
        await run_operation_or_raise(self._cluster, pb.OperationSpec(type=kind, group=group, node=node), self._timeout)

    async def _read_status(self, name: str) -> pb.GroupStatus:
        await wait_for_stop(self._cluster, name, self._timeout)
        return (await self._cluster.get("Group", name)).group.status

    async def _stop_groups(self) -> None:
        """Stop the groups, those with the clients first."""
        for name in reversed(layouts.group_names(await self._fetch_layout(), self._change.after)):
            if not (await self._read_status(name)).assignment.stopped:
                self._on_progress(msg("unprotect.stopping", "stopping group {group}", group=name))
                await self._operate(pb.OperationSpec.Stop, name)

    async def _start(self, name: str) -> None:
        status = await self._read_status(name)
        if status.assignment.node:
            if status.phase in ("Failed", "Blocked"):
                await self._operate(pb.OperationSpec.Retry, name)
            return
        objects = await self._fetch()
        is_pinned = objects[group_ref(name)].group.spec != self._target[group_ref(name)].group.spec
        node = self._holder if is_pinned or not self._is_undo else holder_of(objects, name)
        self._on_progress(msg("group_change.starting", "starting group {group} on {node}", group=name, node=node))
        async for _ in Attempts(min(self._timeout, REPORT_TIMEOUT_SECONDS), 2 * POLL_SECONDS):
            try:
                await self._operate(pb.OperationSpec.Start, name, node)
            except OperationFailed as error:
                # The leader assigns no group until the new workers have reported their replicas.
                if (current := await self._read_status(name)).assignment.epoch != status.assignment.epoch:
                    # The operation's message would advise a retry, although the change is about to be undone.
                    cause = get_prose(current.failures[node], "message") if node in current.failures else ""
                    raise OperationFailed(cause or str(error)) from None
            else:
                return
        await self._operate(pb.OperationSpec.Start, name, node)

    async def _wait_until_failover_is_safe(self) -> None:
        groups = _groups_with_new_data(self._source, self._target)
        async for _ in Attempts(min(self._timeout, REPORT_TIMEOUT_SECONDS), POLL_SECONDS):
            objects = await self._fetch()
            if not (names := sorted({node for name in groups for node in find_wrongly_in_sync(objects, name)})):
                return
        raise TimedOut(
            msg("group_change.no_resync", "{names} has not begun to copy the new data", names=", ".join(names))
        )

    # ------------------------------------------------------------ nodes
    async def _take_over(self, nodes: Collection[str], units: Sequence[str]) -> None:
        """Stop and disable the units that join, the clients before their servers."""
        boot_units = read_boot_units(list(self._target.values()))
        for unit in reversed(units):
            request = Takeover(unit, self._change.sockets.get(unit, ()), (), boot_units.get(unit, ()))
            for node in nodes:
                await call_step(self._cluster, node, service_steps.take_over(request))

    async def _without_active(self, nodes: Collection[str]) -> list[str]:
        """Leave out a node to which a user has moved the group since an interruption."""
        active = (await self._read_status(self._change.group)).assignment.node
        return [node for node in nodes if node != active]

    async def _hand_back(self) -> None:
        """Return the units and databases that leave to systemd."""
        staying = {spec.cluster for spec in layouts.databases(self._target).values()}
        databases = tuple(s.cluster for s in layouts.databases(self._source).values() if s.cluster not in staying)
        units = tuple(layouts.added_units(self._target, self._source))
        boot_units = read_boot_units(list(self._source.values()))
        # Without the name of a group, the nodes leave its jobs alone.
        request = Handback("", self._holder, tuple(self._nodes), units, (), databases, boot_units=boot_units)
        for node in reversed(self._nodes) if units or databases else ():
            for line in (await call_step(self._cluster, node, service_steps.hand_back(request))).warnings:
                self._on_progress(line)

    async def _release_data(self, kept: Layout) -> None:
        """Make the data ordinary that no resource has now, so that it can stay so or join another replica."""
        created = [spec.path for ref, spec in layouts.directories(self._target).items() if ref not in kept]
        # The metadata on an absent node would outrank that of a replica which begins anew.
        spared = created if self._absent and not self._change.are_standbys_released else []
        requests = _list_releases(self._source | self._target, kept, spared)
        for node in self._nodes if requests else ():
            if node == self._holder and not self._absent:
                self._change.are_standbys_released = True
                await self._save()
            await call_step(self._cluster, node, group_change_steps.release(requests, created))
        if created and not self._is_undo:  # The start would wait for such a program until the timeout.
            check = group_change_steps.check_paths(PathCheck(tuple(created)))
            if obstacles := (await call_step(self._cluster, self._holder, check)).obstacles:
                raise Refused(join_texts("\n", obstacles))


def find_wrongly_in_sync(objects: Mapping[Ref, pb.Object], name: str) -> list[str]:
    """Return the Standbys that are in the in-sync set only because of what they had before the directories changed."""
    directories = [objects[ref].replicated_directory for ref in layouts.directories(dict(objects)) if ref.group == name]
    return list_unconfirmed_members(objects[group_ref(name)].group, directories)


def _has_client(layout: Layout, unit: str, candidates: Collection[str]) -> bool:
    refs = layouts.units(layout)
    return any(refs[unit].name in layouts.predecessors(layout, refs[other]) for other in candidates if other in refs)


def _groups_with_new_data(before: Layout, after: Layout) -> set[str]:
    return {
        ref.group
        for ref, obj in after.items()
        if ref.kind in layouts.DATA_KINDS
        and (ref not in before or layouts.exclusions(before[ref]) - layouts.exclusions(obj))
    }


def _list_releases(known: Layout, kept: Layout, spared: Collection[str]) -> list[Release]:
    in_use = [*spared, *(spec.path for spec in layouts.directories(kept).values())]
    clusters = {spec.cluster for spec in layouts.databases(kept).values()}
    requests = (
        Release(
            name,
            tuple(
                spec.path
                for ref, spec in layouts.directories(known).items()
                if ref.group == name and not any(mount_points_overlap(spec.path, path) for path in in_use)
            ),
            tuple(
                s.cluster for r, s in layouts.databases(known).items() if r.group == name and s.cluster not in clusters
            ),
            keeps_replica=any(ref.group == name for ref in layouts.directories(kept)),
        )
        for name in layouts.group_names(known)
    )
    return [request for request in requests if request.directories or request.databases]


def _copy_file_contents(stored: Layout, layout: Layout) -> None:
    """Keep the edits that were made on the Active after the change was planned."""
    current = {spec.path: spec for spec in layouts.files(stored).values()}
    for spec in layouts.files(layout).values():
        if spec.path in current:
            spec.content, spec.encoding = current[spec.path].content, current[spec.path].encoding
