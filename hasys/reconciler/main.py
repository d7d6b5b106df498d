"""The agent process: ``hasys agent run``.

It can crash, restart and be upgraded without touching what runs: whatever ends it, programs and addresses stay, and the
next agent adopts them. Handing over before a planned stop of the node is not its business but the supervisor's.
"""

from __future__ import annotations

import logging
import os
import signal
from collections.abc import Callable, Iterable, Mapping
from functools import partial

import anyio
from anyio import to_thread
from anyio.abc import TaskGroup

from hasys import groupstates, memory, procfs
from hasys.api.client import Client, from_node_config
from hasys.api.schema.kinds import Ref
from hasys.cancelled import PartEnded, lasting
from hasys.config import ARBITER, TAKING_OVER, NodeConfig, OwnCommand
from hasys.guard import client as guard_client
from hasys.model.lines import log_to_stderr
from hasys.monitors.behind import Behind
from hasys.monitors.machine import Machine
from hasys.monitors.own import processes
from hasys.notify import Notifier
from hasys.quarantine import Quarantine
from hasys.reconciler import commonstart, lastknown
from hasys.reconciler import copies as copied
from hasys.reconciler import copyaround as replicated
from hasys.reconciler.aside import Aside
from hasys.reconciler.beside import Beside
from hasys.reconciler.cache import Cache
from hasys.reconciler.cluster import Cluster, with_complete_listing
from hasys.reconciler.commonstart import common_start
from hasys.reconciler.copies import CopiesHere, opener
from hasys.reconciler.copytalk import SILENT, Here
from hasys.reconciler.directories import DirectoriesHere
from hasys.reconciler.drills import Drills
from hasys.reconciler.farms import farm
from hasys.reconciler.gates import Gates, Networks
from hasys.reconciler.group import GroupReconciler
from hasys.reconciler.lastknown import LastKnown
from hasys.reconciler.leads import lead
from hasys.reconciler.ledger import Ledger
from hasys.reconciler.link import GuardLink
from hasys.reconciler.members import Members
from hasys.reconciler.own import Own
from hasys.reconciler.parts import ref_of
from hasys.reconciler.quarantine import QuarantineReporter
from hasys.reconciler.readiness import Readiness
from hasys.reconciler.rebooting import Rebooting
from hasys.reconciler.rehearsing import Schedules
from hasys.reconciler.reporter import Reporter
from hasys.reconciler.runs import Runs
from hasys.reconciler.runtime import FORGET, Runtime
from hasys.reconciler.shared import Shared
from hasys.reconciler.standby import Standbys
from hasys.reconciler.virtual import VirtualAddresses
from hasys.reconciler.watching import Neighbours, Watching
from hasys.reconciler.witnessing import Witnessing
from hasys.resources.addresses import Addresses
from hasys.resources.cgroup import AGENT, GROUPS, Cgroup, base_of
from hasys.resources.drivers import Drivers
from hasys.resources.lacking import Lacking
from hasys.resources.leftovers import Leftovers
from hasys.resources.mounts import Mounts
from hasys.resources.output import Outputs
from hasys.resources.port import Temporary
from hasys.resources.records import Records
from hasys.resources.systemctl import Systemctl, node_unit
from hasys.v1 import monitors_pb2 as mpb
from hasys.v1 import objects_pb2 as pb

log = logging.getLogger(__name__)

LED_ASTRAY = frozenset({"ForeignAddressRemoved", "OathEnded"})
"""Reasons of events after which neighbours may believe that an address is where it is not."""
WORKER_THREADS = 8
"""Threads for calls that may block: netlink (one at a time) and look-ups of users."""


def run(config: NodeConfig) -> None:
    """Run the agent until SIGTERM or SIGINT. Raises ``HasysError`` when this machine cannot run it."""
    log_to_stderr(config.log.form, "agent", config.name)
    anyio.run(partial(_main, config), backend="asyncio")


async def _main(config: NodeConfig) -> None:
    base = Cgroup(base_of(config.instance))
    own = Cgroup(base.path / AGENT)
    own.join()
    to_thread.current_default_thread_limiter().total_tokens = WORKER_THREADS
    asked = anyio.Event()
    async with Client(from_node_config(config), lasting=True) as client, anyio.create_task_group() as tasks:
        cluster = Cluster(client, config.name)
        agent = Agent(config, cluster, base, own, tasks)
        tasks.start_soon(_until_signalled, tasks, asked)
        tasks.start_soon(Notifier.from_environment().show_life, anyio.sleep)  # the common start may take its time
        await agent.before_roles()
        await agent.start()
        tasks.start_soon(lasting, "runs", lambda: agent.runs.follow(cluster.operations()))
        memory.quiet_collector()
    if not asked.is_set():
        raise PartEnded("the agent ended without being asked: what a resource or a monitor awaits was cancelled")


class Agent:
    """The parts and how they wake each other."""

    def __init__(self, config: NodeConfig, cluster: Cluster, base: Cgroup, own: Cgroup, tasks: TaskGroup) -> None:
        self.cache = Cache()
        self._cluster = cluster
        self._base = base
        self._tasks = tasks
        self._groups: dict[str, GroupReconciler] = {}
        self._virtual = VirtualAddresses(self.cache)
        self.runtime = Runtime(self._reconcile)
        self.addresses = Addresses(self._addresses_changed)
        self.reporter = Reporter(cluster, config.name)
        connect = partial(guard_client.connect, config.guard_socket)
        self.link = GuardLink(connect, os.getpid(), str(own.path), self._wake)
        known = self.cache.groups, self.cache.resources
        machine = Machine(
            *known, self.addresses, lambda: self.link.connected, (config.me.addresses[0], config.me.api_port),
            lambda group, name: self._copies.standing(group, name) or self._directories.standing(group, name),
        )  # fmt: skip
        neighbours = Neighbours(
            config.name,
            self.cache,
            self.reporter,
            cluster,
            base,
            self._restart,
            self.link.permit,
            _own_processes(config),
            self._own_addresses,
            lambda: self.readiness.unable,
            self.addresses.readdressed,
        )
        self.watching = Watching(neighbours, machine, tasks)
        self._kept = lastknown.path_of(config)
        self.last_known = LastKnown(self._kept, self.cache)
        self.witnessing = Witnessing(
            self.link, cluster.report, config.name, Aside(config.data_dir / "aside", self._kept, config.name)
        )
        quarantine = Quarantine(config.quarantine_index)
        self.quarantine_reporter = QuarantineReporter(config.name, quarantine, self.cache, cluster.report)
        self.members = Members(self.cache, self.link, cluster.set_servers, config.me)
        self.standbys = Standbys(self.cache, self.link, config.name)
        self._outputs = Outputs(config.run_dir / "output")
        self._config = config
        self._records = records = Records(config.run_dir / "resources")
        mounts = Mounts()
        systemctl = Systemctl(node_unit=node_unit(config.instance, procfs.text(f"/proc/{os.getppid()}/cgroup")))
        self._drills = Drills(
            config.name,
            base,
            self.cache,
            lambda group: self._directories.still(group),
            lambda resource: self._copies.of(resource).copy(),
            config.run_dir,
            config.data_dir,
        )
        told, asked = cluster.report, (self._compare, self._drills.run)
        self.schedules = Schedules(config.name, self.cache, self._drills.run, told, self.reporter.event)
        self.runs = Runs(config.name, own, records, self._outputs, told, Own(config.run_dir), *asked, config.path)
        not_rebooted = partial(self._failed, "NodeNotRebooted")
        self.rebooting = Rebooting(config.name, config.reboot, self.cache, records, (self._run_reboot, not_rebooted))
        gates = Gates(self.cache, self.link, config.name, self.addresses.native)
        self.networks = Networks(config, self.cache, gates, self.addresses, self.link)
        lacking = Lacking(config.name, mounts, systemctl, gates.conflict)
        self.readiness = Readiness(config.name, self.cache, lacking.of, self.watching.tell)
        self._copies = copies = CopiesHere(
            copied.Around(
                config.name,
                self.cache,
                cluster,
                self.reporter,
                tasks,
                base,
                records,
                self._outputs,
                opener(config.lease_secret, quarantine),
            )
        )
        self._directories = directories = DirectoriesHere(
            replicated.Around(
                Here(
                    config.name,
                    config.cluster,
                    config.run_dir,
                    config.data_dir,
                    config.ca,
                    config.certificate,
                    config.key,
                    config.me.addresses,
                    config.me.lease_port,
                    max(SILENT, config.seed_timing().failover_bound),
                    policy=config.policy,
                ),
                self.cache,
                cluster,
                self.reporter,
                tasks,
                base,
                self._outputs,
                lambda group: self.link.oath(group) is not None,
                lambda group: config.policy == ARBITER and self.link.is_by_policy(group),
                self.link.led_for,
                self.link.goes_alone,
                self.standbys.look,
            )
        )
        self.standbys.fit = directories.is_fit
        self._machine = Shared(
            node=config.name,
            cache=self.cache,
            guard=self.link,
            gates=gates,
            reporter=self.reporter,
            has_leader=lambda: self.link.led_for() > 0,
            record_state=partial(groupstates.write, config.run_dir),
            leftovers=Leftovers(
                self.addresses,
                base,
                records,
                self._outputs,
                mounts,
                systemctl=systemctl,
                farm=lambda group: farm(self.cache, config.name, group) is not None,
            ),
            driver=Drivers(
                base,
                self.addresses,
                records,
                self._outputs,
                mounts,
                systemctl,
                copies.of,
                directories.of,
                self.networks.monitor.defended,
                conflict=gates.conflict,
                farm=partial(farm, self.cache, config.name),
                ledger=lambda volume: Ledger(config.name, self.cache, cluster, ref_of(volume)),
                save_file=cluster.save_file,
                quarantine=quarantine,
                server=Behind(base, config.name).look,
                lead=partial(lead, self.cache, config.name),
            ).make,
            copies=Beside((copies, directories)),
            tasks=tasks,
            wake=self.runtime.wake,
            begins=self._drills.make_way,
        )

    async def _compare(self, group: str) -> tuple[bool, str]:
        return await self._directories.compare(group)

    async def before_roles(self) -> None:
        """The common start of this node, if it has one: docs/flow.md."""
        if self._config.common_start is not None:
            cgroup, failed = Cgroup(self._base.path / "common"), partial(self._failed, "CommonStartFailed")
            await common_start(self._config.common_start, cgroup, self._records, self._outputs, failed)

    def _failed(self, reason: str, cause: str) -> None:
        self.reporter.event(reason, Ref("Node", "", self._config.name), 0, cause)
        self._tasks.start_soon(self.reporter.flush)

    async def _run_reboot(self, wanted: OwnCommand) -> str:
        """Outside every cgroup that is fenced: a reboot is not stopped half-way by hasys's own end."""
        cgroup = Cgroup(self._base.path / "common")
        return await commonstart.once(wanted.command, wanted.timeout, cgroup, self._outputs, "reboot")

    async def start(self) -> None:
        """Start every part. The addresses are read first: all else compares with them."""
        await self.addresses.begin()
        parts = (
            self.addresses, self.runtime, self.link, self.reporter, self._outputs, self.last_known, self.witnessing,
            self.members, self.watching,
            self.readiness,
            self.networks,
            self.rebooting,
            self.schedules,
            self.quarantine_reporter,
        )  # fmt: skip
        for part in parts:
            self._tasks.start_soon(lasting, type(part).__name__.lower(), part.run)
        if self._config.policy in TAKING_OVER:
            self._tasks.start_soon(lasting, "standbys", self.standbys.run)
        self._tasks.start_soon(lasting, "watch", self._follow)
        self._tasks.start_soon(self._remember)
        self._tasks.start_soon(self._drills.begin)

    async def _remember(self) -> None:
        """No store answers: what was last known serves whoever holds a group by an operator's oath."""
        kept = await self.last_known.instead()
        if kept is None:
            return
        self.cache.stale = True
        self.members.look()
        self.standbys.look()
        for name in self.cache.take(kept):
            self.runtime.wake(name)
        log.warning("no store answers: %d groups as last known", len(self.cache.groups))

    async def _follow(self) -> None:
        """Keep the cache like the store."""
        before = Cache()  # an earlier agent may have kept copies whose group was deleted since
        if kept := await to_thread.run_sync(lastknown.read, self._kept):
            before.take(kept)
        async for batch in with_complete_listing(self._cluster.watch()):
            if self.cache.stale:
                self.cache.begin_again()
            first = not self.cache.synced
            if not first:
                self._hear(batch.events)
            touched = self.cache.take(batch)
            members = any(obj.WhichOneof("kind") in ("node", "fencing", "cluster") for obj, _ in batch.changes)
            if touched or members:
                self.last_known.look()
                self.standbys.look()
            if self.cache.synced and (members or batch.synced):
                self.members.look()
                self.rebooting.look()
                self.watching.follow()
            if batch.synced:
                self.networks.monitor.look()
                self.reporter.forget()
                self.witnessing.look()
                if first:
                    touched |= self.link.groups() | self._inhabited() | self._copies.recall(before)
                    before.begin_again()  # it would stay in memory as long as this agent
                    log.info("store: %d groups known", len(self.cache.groups))
            self.readiness.look()
            for name in touched:
                self.runtime.wake(name)

    def _hear(self, events: Iterable[pb.Event]) -> None:
        """Another node has just given an address of ours up: whoever it led astray is told where it really is."""
        for event in events:
            group = self._groups.get(event.regarding.group or event.regarding.name)
            if event.reason in LED_ASTRAY and group is not None:
                group.announce()

    async def _reconcile(self, name: str) -> float | None:
        group = self._groups.get(name)
        if group is None:
            group = self._groups[name] = GroupReconciler(name, self._machine)
        again = await group.reconcile()
        self.watching.look(name, group.serving)
        if again == FORGET:
            del self._groups[name]
        return again

    def _restart(self, group: str, resource: str) -> str:
        """For monitors: see :meth:`GroupReconciler.restart`."""
        found = self._groups.get(group)
        if found is None:
            raise Temporary(f"{group} is not here now")
        return found.restart(resource)

    def _wake(self, group: str | None) -> None:
        self.witnessing.look()
        if group is None:
            self.members.look()
            self.standbys.look()
            for name in self.link.groups() | self.link.sworn():
                self.runtime.wake(name)
            self.runtime.wake_all()
        else:
            self.runtime.wake(group)

    def _addresses_changed(self, addresses: frozenset[str]) -> None:
        """Wake the groups whose addresses appeared or went."""
        virtual = self._virtual.groups()
        for address in addresses & virtual.keys():
            for name in virtual[address]:
                self.runtime.wake(name)

    def _own_addresses(self) -> Mapping[str, str]:
        """Address -> interface, without those of any group."""
        virtual = self._virtual.groups()
        return {address: where for address, where in self.addresses.natives().items() if address not in virtual}

    def _inhabited(self) -> set[str]:
        """Groups that have cgroups here, whatever the store says of them."""
        return {child.path.name for child in Cgroup(self._base.path / GROUPS).children()}


async def _until_signalled(tasks: TaskGroup, asked: anyio.Event) -> None:
    with anyio.open_signal_receiver(signal.SIGTERM, signal.SIGINT) as signals:
        async for number in signals:
            log.info("%s: stopping; what runs stays and is adopted by the next agent", number.name)
            asked.set()
            tasks.cancel_scope.cancel()
            return


def _own_processes(config: NodeConfig) -> Callable[[], Iterable[mpb.OwnProcess]]:
    return lambda: processes(config.run_dir, (*(("store",) if config.me.keeps_log else ()), "guard", "agent"))
