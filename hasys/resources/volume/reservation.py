"""Reserve the LUNs of a SharedDisk before it is mounted, and watch the reservation afterwards.

It is the successor's reservation that keeps an old Active out. A node therefore reserves once for each mount, and adds
a path later only while that key is still the holder. It does not release at a stop, because an earlier Active may
still be paused. :mod:`hasys.linux.disks.reservation` has the commands.
"""

import logging
import math
from collections.abc import AsyncIterator, Callable, Collection
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import replace

import anyio

from hasys.api.schema.protobuf_time_conversion import duration_field_seconds
from hasys.linux.disks import device as devices
from hasys.linux.disks.luns import Lun, is_only_on_luns, luns_of, paths_outside_map, volumes_on
from hasys.linux.disks.reservation import Reply
from hasys.model.coded_messages import concat, join_texts, msg
from hasys.resources.driver import DriverContext, PermanentError
from hasys.resources.preflight import find_providers
from hasys.resources.volume import late_paths
from hasys.resources.volume import reservation_rules as rules
from hasys.resources.volume.mounts import MountManager
from hasys.util.waiting import Attempts
from hasys.v1 import objects_pb2 as pb

log = logging.getLogger(__name__)

CHECK_SECONDS = 10.0
"""The interval between checks of the reservation while the paths do not change."""
RETRY_SECONDS = 1.0
STALE_RIGHT_TTLS = 6
"""A bound on how long a resumed machine, whose clock was paused too, keeps a right. The arbiter's lasts five TTLs."""


class _Interrupted(Exception):
    """An attempt to reserve has failed for a reason that may pass."""


class DiskReservation:
    """The reservation of one SharedDisk on this node."""

    def __init__(self, context: DriverContext, spec: pb.SharedDiskSpec, mounts: MountManager) -> None:
        self.warning = ""
        """What the last check has found wrong, although this node can write."""
        self.loss = ""
        """Why this node can no longer write, or ""."""
        self.is_held: bool | None = None if spec.reservation == pb.SharedDiskSpec.Auto else False
        """Whether the group has reserved the disk, or None after the adoption of a mount until the first check."""
        self._context, self._spec, self._mounts = context, spec, mounts
        self._device, self._group = spec.device, context.instance.group
        self._probed: dict[Lun, int] = {}
        """The key that all paths of each LUN were found to have. A change of its paths makes it another ``Lun``."""
        self._lvm_obstacle: str | None = None
        """What the volume group has against a reservation. Listing it takes too long to repeat at each check."""
        self._checked_luns: tuple[Lun, ...] = ()
        self._check_due = 0.0

    # ------------------------------------------------------------------------------------------------ start

    @asynccontextmanager
    async def held(self, number: str, on_wait: Callable[[str], None]) -> AsyncIterator[None]:
        """Reserve the device for a block that checks and mounts it. Raise :class:`PermanentError` on failure.

        Other disks on its LUNs wait meanwhile, because their acquisition would make the device busy.
        """
        async with AsyncExitStack() as locks:
            for name in sorted({lun.map_name or lun.paths[0].name for lun in luns_of(number)}):
                await locks.enter_async_context(self._mounts.lun_locks[name])
            self.warning, self.loss, self._probed, self._lvm_obstacle = "", "", {}, None
            self._check_due = 0.0
            obstacle = await self._acquire_with_retry(number, on_wait)
            self.is_held = self._is_wanted and not obstacle
            try:
                yield
            except PermanentError as e:
                for lun in luns_of(number) if obstacle else ():  # The other program may have shut this node out.
                    if foreign := rules.describe_key(self._device, self._group, lun, await self._inspect(lun)):
                        raise PermanentError(concat(str(e), "; ", foreign)) from None
                raise
        if obstacle:  # The event says that the disk is running.
            self._context.record_event("RiskFound", rules.describe_risk(self._device, obstacle))

    async def _acquire_with_retry(self, number: str, on_wait: Callable[[str], None]) -> str:
        async for _ in Attempts(duration_field_seconds(self._spec, "mount_timeout"), RETRY_SECONDS):
            try:
                return await self._acquire(number, on_wait)
            except (_Interrupted, OSError) as e:
                problem = rules.describe_failure(self._device, str(e))
                on_wait(problem)
        raise PermanentError(problem)

    async def _acquire(self, number: str, on_wait: Callable[[str], None]) -> str:
        """Make one attempt. Return why the disk stays without the reservation that its spec asks for, or ""."""
        is_wanted = self._is_wanted
        states = {lun: await self._inspect(lun) for lun in luns_of(number)}
        for lun, state in states.items() if is_wanted else ():
            if "error" in state and not state.get("is_unsupported"):
                raise _Interrupted(state["error"])
            if foreign := rules.describe_foreign_key(self._device, self._group, lun, state):
                raise PermanentError(foreign)
        obstacle = await self._find_obstacle(number, states.values())
        # The group's own key overrides an obstacle, so that nodes which see different volumes cannot disagree.
        chosen = {lun: state for lun, state in states.items() if (is_wanted and not obstacle) or self._is_ours(state)}
        await self._outwait_stale_right(chosen.values(), on_wait)
        for lun, state in chosen.items():
            await self._context.wait_for_permit()
            key = rules.create_key(self._group, self._context.instance.epoch, state["keys"])
            reply = await self._send("acquire", lun, key=key, seen=state["keys"])
            if reply.get("is_unsupported") and not state["keys"]:
                return await self._find_obstacle(number, [reply])
            if reply.get("is_in_use"):  # Another disk of the group is on the LUN, or this one was unmounted lazily.
                await self._require_write_access(lun, reply)
                continue
            if "error" not in reply and not is_wanted:
                reply = await self._send("release", lun, key=key)
            if "error" in reply:
                raise _Interrupted(reply["error"])
            for error in reply.get("path_errors", ()):
                log.warning("%s: cannot register a path: %s", self._device, error)
            await self._admit_late_paths(lun, key if is_wanted else 0)
            if is_wanted:
                usable = set(reply["registered"])
                # A path may have appeared before udev had the rule.
                now = next((each for each in luns_of(number) if each.map_name == lun.map_name), lun)
                await self._change_map(now, add=usable, remove=_nodes_of(now) - usable)
            else:
                await self._change_map(lun, add=_nodes_of(_with_all_paths(lun)))
        return "" if is_wanted and chosen and chosen == states else obstacle

    async def _require_write_access(self, lun: Lun, refusal: Reply) -> None:
        state = await self._inspect(lun)
        if "error" in state or (state["holder"] and not state["registered"]):
            raise _Interrupted(refusal["error"])

    async def _outwait_stale_right(self, states: Collection[Reply], on_wait: Callable[[str], None]) -> None:
        """If a key may be that of a successor, wait until a permit means something again.

        A refusal would keep the group down after its epochs have begun anew, as when it was created again.
        """
        keys = [key for s in states for key in s["keys"] if not (key == s["holder"] and s["registered"])]
        if not all(rules.is_older(key, self._context.instance.epoch) for key in keys):
            seconds = STALE_RIGHT_TTLS * self._context.get_lease_ttl()
            on_wait(
                msg(
                    "shared_disk.reservation_wait",
                    t"waiting {seconds:g} s: another node may have reserved {self._device} more recently",
                )
            )
            await anyio.sleep(seconds)

    @property
    def _is_wanted(self) -> bool:
        return self._spec.reservation == pb.SharedDiskSpec.Auto and not self._providers

    @property
    def _providers(self) -> list[str]:
        """The earlier steps that may write to the LUN before it is reserved here, as one that activates LVM does."""
        return find_providers(self._spec.after, self._context.get_group_resources())

    async def _find_obstacle(self, number: str, states: Collection[Reply]) -> str:
        if self._spec.reservation != pb.SharedDiskSpec.Auto:
            return ""
        if providers := self._providers:
            return msg(
                "shared_disk.reservation_earlier_step",
                "{name} starts before it and may have to write to the LUN",
                name=providers[0],
            )
        obstacle = rules.find_obstacle(number, self._own_numbers, list(states))
        if obstacle or all(map(self._is_ours, states)):  # A failover does not wait for LVM.
            return obstacle
        if self._lvm_obstacle is None:
            self._lvm_obstacle = rules.find_lvm_obstacle(await self._mounts.list_sibling_volumes(number))
        return self._lvm_obstacle

    @property
    def _own_numbers(self) -> list[str]:
        disks = (each for each in self._context.get_group_resources().values() if isinstance(each, pb.SharedDisk))
        return [self._mounts.disk(disk.spec.device).number for disk in disks]

    def _is_ours(self, state: Reply) -> bool:
        keys = state.get("keys", ())
        return bool(keys) and all(rules.is_key_of(self._group, key) for key in keys)

    # ------------------------------------------------------------------------------------------------ monitoring

    async def check(self, number: str, *, at_once: bool = False) -> None:
        """Update :attr:`warning` and :attr:`loss` if a check is due or the paths have changed."""
        if self.loss or self._spec.reservation != pb.SharedDiskSpec.Auto:
            return
        luns = luns_of(number)
        if not at_once and luns == self._checked_luns and anyio.current_time() < self._check_due:
            return
        states = {lun: await self._inspect(lun, known_holder=self._probed.get(_with_all_paths(lun), 0)) for lun in luns}
        self._checked_luns, self._check_due = luns, anyio.current_time() + CHECK_SECONDS
        if all(state.get("is_unsupported") for state in states.values()):
            self._check_due = math.inf
        self._probed = {lun: self._probed[lun] for lun in map(_with_all_paths, luns) if lun in self._probed}
        if any("error" in state and not state.get("is_unsupported") for state in states.values()):
            return  # The watch of the paths reports a disk that does not answer.
        holders = [state.get("holder", 0) for state in states.values()]
        self.is_held = is_only_on_luns(number) and all(rules.is_key_of(self._group, key) for key in holders)
        try:
            is_expected = not await self._find_obstacle(number, states.values())
        except OSError:
            return
        findings = [await self._check_lun(lun, state, is_expected=is_expected) for lun, state in states.items()]
        reserved = [lun for lun, state in states.items() if self._is_ours(state)]
        if other := rules.find_other_volume(reserved, {number, *self._own_numbers}):
            findings.append(
                msg(
                    "shared_disk.reservation_blocks_volume",
                    "the reservation of {device} keeps other servers from writing to {other}, which is on the same "
                    "LUN; move it to another LUN, or set spec.reservation to Disabled and restart the group",
                    device=self._device,
                    other=other,
                )
            )
        self.warning = join_texts("; ", dict.fromkeys(filter(None, findings)))

    async def _check_lun(self, lun: Lun, state: Reply, *, is_expected: bool) -> str:
        """Bring the map in line with the registrations, and return a warning or "". This never reserves."""
        if not rules.is_key_of(self._group, state.get("holder", 0)):
            absent = msg(
                "shared_disk.reservation_absent",
                "{device} has no reservation until the group next starts; if a server of this group is paused, power "
                "it off instead of resuming it",
                device=self._device,
            )
            return (rules.describe_foreign_key(self._device, self._group, lun, state) or absent) if is_expected else ""
        registered, unregistered = set(state["registered"]), set(state["unregistered"])
        in_map = set(rules.online_nodes(lun))
        if registered:
            await self._change_map(lun, add=registered, remove=unregistered)
            for node in sorted(unregistered):
                if "error" not in await self._mounts.ask_lun("admit", [node], volumes=[node], key=state["holder"]):
                    registered.add(node)
                    await self._mounts.change_path("add", node)
            if (registered & in_map).issuperset(rules.online_nodes(whole := _with_all_paths(lun))):
                self._probed[whole] = state["holder"]
        elif in_map and in_map <= unregistered:
            self.loss = msg(
                "shared_disk.reservation_lost",
                t"this node has lost the reservation of {self._device}, so it can no longer write to it",
            )
        unused = ", ".join(p.name for p in paths_outside_map(lun) if devices.node_path(p.number) not in registered)
        return unused and msg(
            "shared_disk.paths_unused",
            "paths to {device} are not used until they work and can be registered with the storage: {paths}; check "
            "the storage network",
            device=self._device,
            paths=unused,
        )

    # ------------------------------------------------------------------------------------------------ stop

    async def finish(self, number: str) -> None:
        """After the unmount, give multipath all paths back. Release the LUNs only if the resource is being deleted."""
        self.warning = self.loss = ""
        if self._spec.reservation != pb.SharedDiskSpec.Auto:
            return
        resource = self._context.get_group_resources().get(self._context.instance.name)
        for lun in luns_of(number):
            if resource is not None and resource.metadata.HasField("deleting"):
                state = await self._inspect(lun)
                if rules.is_key_of(self._group, state.get("holder", 0)):
                    reply = await self._send("release", lun, key=state["holder"])
                    log.info("%s: release of the reservation: %s", self._device, reply.get("error", "done"))
            if lun.map_name and not await self._is_in_use(lun):
                await self._admit_late_paths(lun, 0)
                await self._change_map(lun, add=_nodes_of(_with_all_paths(lun)))

    async def _is_in_use(self, lun: Lun) -> bool:
        disks = [devices.Disk(devices.node_path(volume), volume) for volume in volumes_on(lun)]
        return any([await self._mounts.is_in_use(disk) for disk in disks])

    # ------------------------------------------------------------------------------------------------ commands

    async def _inspect(self, lun: Lun, *, known_holder: int = 0) -> Reply:
        nodes = rules.online_nodes(_with_all_paths(lun))
        return await self._mounts.ask_lun(
            "inspect", nodes, owner=rules.owner_of(self._group), known_holder=known_holder
        )

    async def _send(self, verb: str, lun: Lun, **arguments: object) -> Reply:
        volumes = [devices.node_path(volume) for volume in volumes_on(lun)]
        return await self._mounts.ask_lun(verb, rules.online_nodes(_with_all_paths(lun)), volumes=volumes, **arguments)

    async def _admit_late_paths(self, lun: Lun, key: int) -> None:
        """Have udev register new paths to a multipath LUN with this key, or no longer if it is 0."""
        wwid = devices.wwid_of(lun.paths[0].number) if lun.map_name and lun.paths else ""
        try:
            if wwid and key:
                late_paths.write_rule(wwid, key)
                await self._mounts.reload_udev_rules()
            elif wwid:
                late_paths.remove_rule(wwid)
        except OSError as e:
            log.warning("%s: cannot change the udev rule for new paths: %s", self._device, e)

    async def _change_map(self, lun: Lun, *, add: Collection[str], remove: Collection[str] = ()) -> None:
        """Add paths to the multipath map, and remove others.

        Multipath does not repeat a refused write on another path, so an unregistered path would fail the file system.
        Safety does not depend on this.
        """
        if lun.map_name:
            for node in sorted(set(add) - _nodes_of(lun)):
                await self._mounts.change_path("add", node)
            for node in sorted(set(remove) & _nodes_of(lun)):
                await self._mounts.change_path("del", node)


def _with_all_paths(lun: Lun) -> Lun:
    return replace(lun, paths=(*lun.paths, *paths_outside_map(lun)))


def _nodes_of(lun: Lun) -> set[str]:
    return {devices.node_path(path.number) for path in lun.paths}
