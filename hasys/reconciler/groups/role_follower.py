"""Tell each Command that has ``standby`` which role this node has in its group.

The role follows from the guard, the links and the monitors of this node, so it is also known without a quorum.
With ``standbyNeedsActive``, a node becomes a Standby only of another node: two services that replicate from each other
lose their data when one of them restarts empty.
"""

from collections.abc import Callable, Iterable
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial

import anyio
from anyio.abc import TaskGroup

from hasys.api.schema.adoption_records import adoption_phase
from hasys.api.schema.kinds import Ref
from hasys.api.schema.protobuf_time_conversion import seconds
from hasys.api.schema.virtual_ip_interfaces import interface_on, is_network_lost
from hasys.linux.netlink import Link
from hasys.model.adoption import AdoptionPhase
from hasys.model.coded_messages import concat, join_texts
from hasys.model.placement_records import Phase
from hasys.model.value_class import value_class
from hasys.reconciler.cluster.in_memory_object_cache import ObjectCache
from hasys.reconciler.guard.connection import GuardConnection
from hasys.resources.adoption_records import RuntimeRecords
from hasys.resources.application.cgroup import Cgroup
from hasys.resources.application.output_files import OutputFiles
from hasys.resources.application.service_interface import ServicePaths
from hasys.resources.driver import ResourceInstance, TemporaryError
from hasys.resources.role_scripts import Role, RoleScripts
from hasys.resources.systemd_unit.systemctl import Systemctl
from hasys.v1 import objects_pb2 as pb

POLL_SECONDS = 0.5
"""The interval at which the links and the monitors are consulted. The loss of a group is noticed at once."""
BOOT_TIMEOUT_SECONDS = 90.0
EXIT_TIMEOUT_SECONDS = 2.0
CATCH_UP_SECONDS = 3.0
"""The time that the cache gets to catch up with a leader that has returned."""


@value_class
class RoleDependencies:
    """The parts of the agent on which the follower depends."""

    node: str
    cache: ObjectCache
    guard: GuardConnection
    cgroup: Cgroup
    records: RuntimeRecords
    outputs: OutputFiles
    systemctl: Systemctl
    get_link: Callable[[str], Link | None]
    has_failed_monitor: Callable[[str], bool | None]
    """Returns whether a monitor rules this node out for a group, or None if that is not known yet."""
    record_event: Callable[[str, Ref, int, str], None]
    on_problem_change: Callable[[], object]


@dataclass(slots=True)
class _Followed:
    scripts: RoleScripts
    ref: Ref
    uid: str
    is_stopped: bool = False
    wakeup: anyio.Event = field(default_factory=anyio.Event)


class RoleFollower:
    """Runs the ``standby`` and ``fault`` scripts of this node. The driver of each Command runs ``run``."""

    def __init__(self, deps: RoleDependencies, tasks: TaskGroup, serving: Iterable[str] = ()) -> None:
        """``serving`` has the groups that the previous agent left running."""
        self._deps, self._tasks = deps, tasks
        self._serving = set(serving)
        """The groups that have started completely on this node, and have not left it since."""
        self._followed: dict[str, dict[str, _Followed]] = {}
        """The Commands, by group and UID."""
        self._boot_deadline = anyio.current_time() + BOOT_TIMEOUT_SECONDS
        self._booted: set[str] = set()

    def reconcile(self, group: str, *, is_stopped: bool = False, is_serving: bool = False) -> None:
        """Follow the group's Commands. ``is_stopped`` says that it is assigned here, but has been stopped."""
        if is_serving:
            self._serving.add(group)
        elif is_stopped or (self._deps.guard.is_connected and not self._is_held(group)):
            self._serving.discard(group)
        stored = self._deps.cache.groups.get(group)
        for command in self._find_commands(group).values():
            scripts = self.get_scripts(command)
            scripts.failback_delay = seconds(stored.spec.failover.failback.quiet) if stored is not None else 0.0
            if stored is not None and adoption_phase(stored) is AdoptionPhase.TAKING_OVER:
                is_holder = stored.status.adoption.holders.get(group) == self._deps.node
                scripts.assume(Role.ACTIVE if is_holder else Role.STANDBY)
            if command.spec.standby_needs_active and stored is not None and stored.status.assignment.stopped:
                scripts.forget_standby()  # The replica may restart empty, so the next start prefers the last Active.
        phase = adoption_phase(stored)
        for followed in self._followed.get(group, {}).values():
            if phase is not None and phase.is_handed_back:
                followed.scripts.assume(Role.STANDBY)  # The deletion of the group must not demote the service.
            followed.is_stopped = is_stopped
            followed.wakeup.set()

    def get_scripts(self, command: pb.CommandStep) -> RoleScripts:
        """Return the scripts of a Command, and follow it from now on."""
        deps, uid = self._deps, command.metadata.uid
        ref = Ref("Command", command.metadata.group, command.metadata.name)
        commands = self._followed.setdefault(ref.group, {})
        if uid not in commands:
            instance = ResourceInstance(deps.node, ref.group, ref.name, 0)
            paths = ServicePaths(instance, deps.cgroup, deps.cgroup, deps.records, deps.outputs)
            on_error = partial(deps.record_event, "RoleCommandFailed", ref, 0)
            scripts = RoleScripts(command, paths, self._tasks, partial(self._wait_for_boot, ref.group), on_error)
            commands[uid] = _Followed(scripts, ref, uid)
            self._tasks.start_soon(self._follow, commands[uid])
        commands[uid].scripts.spec = command.spec
        if commands[uid].scripts.role is not Role.ACTIVE and self._is_active(commands[uid]):
            commands[uid].scripts.assume(Role.ACTIVE)
        return commands[uid].scripts

    @property
    def problems(self) -> dict[str, str]:
        """The groups for which this node is not a working Standby, each with the reason."""
        found = {
            group: [concat(f.ref.name, ": ", f.scripts.problem) for f in commands.values() if f.scripts.problem]
            for group, commands in self._followed.items()
        }
        return {group: join_texts("; ", problems) for group, problems in found.items() if problems}

    async def demote_before_exit(self) -> None:
        """Start the scripts for the groups that this node has lost, because no other agent may follow."""
        with anyio.move_on_after(EXIT_TIMEOUT_SECONDS):
            async with anyio.create_task_group() as tasks:
                for followed in (each for commands in self._followed.values() for each in commands.values()):
                    if followed.scripts.role is Role.ACTIVE and self._select_role(followed) is not None:
                        followed.scripts.interrupt()
                        tasks.start_soon(followed.scripts.follow, partial(self._select_role, followed))

    def _find_commands(self, group: str) -> dict[str, pb.CommandStep]:
        stored = self._deps.cache.groups.get(group)
        if stored is None or all(node.name != self._deps.node for node in stored.spec.nodes):
            return {}
        commands = (each for each in self._deps.cache.resources(group).values() if isinstance(each, pb.CommandStep))
        return {command.metadata.uid: command for command in commands if command.spec.HasField("standby")}

    async def _follow(self, followed: _Followed) -> None:
        reported = ""
        while not self._is_finished(followed):
            if (problem := followed.scripts.problem) != reported:
                reported = problem
                self._deps.on_problem_change()
            followed.wakeup = anyio.Event()
            await followed.scripts.follow(lambda: self._select_role(followed))
            with anyio.move_on_after(POLL_SECONDS):
                await followed.wakeup.wait()
        del self._followed[followed.ref.group][followed.uid]
        if not self._followed[followed.ref.group]:
            del self._followed[followed.ref.group]

    def _is_finished(self, followed: _Followed) -> bool:
        """Return whether the Command is gone. If its group is leaving this node for good, ``standby`` runs first."""
        cache, group = self._deps.cache, followed.ref.group
        if not cache.synced or followed.uid in self._find_commands(group):
            return False
        stored = cache.groups.get(group)
        if stored is None or stored.metadata.HasField("deleting"):
            must_demote = not followed.scripts.spec.standby_needs_active
        else:
            must_demote = all(node.name != self._deps.node for node in stored.spec.nodes)
        return not (must_demote and followed.scripts.role is Role.ACTIVE)

    def _select_role(self, followed: _Followed) -> Role | None:
        """Return the role whose script must have run, or None to run nothing now."""
        deps, group, current = self._deps, followed.ref.group, followed.scripts.role
        phase = adoption_phase(deps.cache.groups.get(group))
        if not (deps.cache.synced and deps.guard.is_connected) or (phase is not None and not phase.is_managed):
            return None
        if self._is_active(followed) or self._is_finished(followed):
            return None
        has_fault = self._has_lost_link(group) or deps.has_failed_monitor(group)
        # Monitors do not run without a store, so a node that boots alone would wait for them in vain.
        must_decide = current is Role.ACTIVE or (current is None and deps.cache.stale)
        if has_fault is None and not must_decide:
            return None
        role = Role.FAULT if has_fault else Role.STANDBY
        return None if self._awaits_active(followed, role) else role

    def _is_held(self, group: str) -> bool:
        plan = self._deps.guard.plan_of(group)
        return plan is not None and plan.epoch > self._deps.guard.released_epoch(group)

    def _is_active(self, followed: _Followed) -> bool:
        """Return whether the service is live here, which it can be before a Command or its ``standby`` is added."""
        ref = followed.ref
        if followed.is_stopped or not self._is_held(ref.group):
            return False
        if followed.scripts.role is Role.ACTIVE or ref.group in self._serving:
            return True
        return bool(self._deps.records.read(ref.group, ref.name))

    def _awaits_active(self, followed: _Followed, role: Role) -> bool:
        """Return whether ``standbyNeedsActive`` keeps the script of this role from running now."""
        deps, group, spec = self._deps, followed.ref.group, followed.scripts.spec
        if not spec.standby_needs_active:
            return False
        stored = deps.cache.groups.get(group)
        if stored is None or stored.metadata.HasField("deleting") or stored.status.assignment.stopped:
            return True
        if role is Role.FAULT and spec.HasField("fault"):
            return False
        status = stored.status
        if deps.cache.stale or status.assignment.node in ("", deps.node):
            return True
        # The other node's script is not awaited, because it may need what `standby` releases.
        cannot_start = status.phase in (Phase.FAILED, Phase.BLOCKED) or (
            status.phase not in (Phase.RUNNING, Phase.DEGRADED) and bool(status.waits or status.placement_wait)
        )
        if cannot_start and followed.scripts.role is Role.ACTIVE:
            return True
        # After a takeover without a quorum, the cached assignment still names the node that was lost.
        is_newer = status.assignment.epoch > deps.guard.released_epoch(group)
        return not is_newer and deps.guard.leader_uptime() < CATCH_UP_SECONDS

    def _has_lost_link(self, group: str) -> bool:
        deps, stored = self._deps, self._deps.cache.groups.get(group)
        if stored is None:
            return False
        addresses = (each for each in deps.cache.resources(group).values() if isinstance(each, pb.VirtualIP))
        links = (deps.get_link(name) for address in addresses if (name := interface_on(address.spec, deps.node)))
        lost = [link is None or not (link.up and link.carrier) for link in links]
        return is_network_lost(stored.spec.network, lost)

    async def _wait_for_boot(self, group: str) -> None:
        """Wait until systemd has started the services that the scripts may want to reconfigure."""
        stored = self._deps.cache.groups.get(group)
        unit = stored.status.adoption.settings.get("unit", "") if stored is not None else ""
        with anyio.CancelScope(deadline=self._boot_deadline):
            while unit not in self._booted and not self._deps.systemctl.availability_error():
                with suppress(TemporaryError):
                    if not await self._is_booting(unit):
                        break
                await anyio.sleep(POLL_SECONDS)
        self._booted.add(unit)

    async def _is_booting(self, unit: str) -> bool:
        """Return whether the boot has yet to reach the adopted product's blocked unit, or without one its end."""
        if unit:
            return (await self._deps.systemctl.show(unit))[0].has_job
        return (await self._deps.systemctl.call("is-system-running"))[1] in ("initializing", "starting")
