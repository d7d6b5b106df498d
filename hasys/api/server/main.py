"""The store process: consensus, API, grants and controllers in one event loop. A witness runs exactly this.

Any part that ends, ends the process: half a store would look alive and do nothing. The supervisor starts it anew.
"""

from __future__ import annotations

import asyncio
import contextlib
import gc
import logging
import os
import resource
import signal
from collections.abc import Awaitable, Callable, Iterable, Sequence
from pathlib import Path

from hasys import memory
from hasys.api.server import ApiServer
from hasys.api.server.calls import Method, Writer, methods
from hasys.api.server.maintenance import Maintenance
from hasys.api.server.whatif import WhatIf
from hasys.cancelled import lasting
from hasys.config import NodeConfig
from hasys.lease.wire import DISK_NOTE
from hasys.model import level
from hasys.model.errors import HasysError
from hasys.model.lines import log_to_stderr
from hasys.model.timing import Timing, show
from hasys.notify import Notifier
from hasys.store import histories, seed
from hasys.store.alone import Alone
from hasys.store.assigned import Assigned
from hasys.store.controllers import Controllers
from hasys.store.directory import Directory
from hasys.store.etcd.engine import EtcdEngine
from hasys.store.figures import Figures
from hasys.store.hearing import Leadership
from hasys.store.leases import LeaseServer
from hasys.store.machine import Changed, Machine
from hasys.store.raft.disk import Folder
from hasys.store.raft.endings import DiskFailed, GivesWay, TakesOver
from hasys.store.raft.engine import RaftEngine
from hasys.store.status import StatusSource
from hasys.store.stranded import is_stranded
from hasys.store.watch import WatchHub

log = logging.getLogger("hasys.store")

HAND_OVER = 1.0
"""Seconds that a stopping leader waits for another member to lead."""
GC_THRESHOLD = 5_000
"""Allocations between two young collections. gRPC leaves a circle of objects behind with each call, with the caller's
metadata in it: with 50,000 these grew to 20 MB before anybody looked. Half a millisecond, three times a second at most.
"""

NICE = -10
"""Leases and heartbeats are due within milliseconds, and cost little: before ordinary work, where that is allowed."""


class Store:
    """The parts of the process and how they know of each other."""

    def __init__(self, config: NodeConfig) -> None:
        self.config = config
        self.machine = Machine()
        self._timing, _ = seed.timings(config, self.machine)
        self.engine = _engine(config, self._timing, self.machine)
        self.assigned = Assigned(self.machine, self._watchdog, self.engine.elsewhere)
        self.leases = LeaseServer(config, self.engine, self.assigned, self._timing)
        self._clock = asyncio.get_running_loop().time
        figures = Figures(self._clock)
        self.controllers = Controllers(config, self.machine, self.engine, self.leases, figures.of)
        self.status = StatusSource(
            config, self.machine, self.engine, self.leases, self.assigned, self.controllers, self._clock, figures
        )
        self.engine.took = self.status.commits.note
        hearing = self.leases.hearing
        self.engine.handed_over = lambda: bool(self.machine.heir)
        self.engine.tells = lambda: hearing.told(self._clock())
        self.engine.yields = lambda: (
            config.me.site != self.machine.home or (not config.me.runs_groups and hearing.deaf(self._clock()))
        )
        self.hub = WatchHub(self.machine)
        self.directory = Directory(config, self.machine, self.engine)
        self.api = ApiServer(
            config, self.engine, self.machine, self.hub, self.status.fill, self._more,
            self.status.figures,
        )  # fmt: skip
        self.controllers.ask(self.api.denied)
        self.leadership = Leadership(
            config.name, self.engine, hearing, lambda: self.directory.members, moves=not config.policy,
            serving=lambda: {group.node for group in self.assigned().groups.values()}, home=lambda: self.machine.home,
        )  # fmt: skip
        self.engine.broken = lambda: self.leadership.broken
        self.status.lost = lambda node: self.leadership.lost.of(node)
        self.directory.subscribe(self._members_changed)
        self.engine.on_change(self.assigned.look_elsewhere)
        self.engine.on_change(lambda: config.store_trouble.unlink(missing_ok=True))
        self._watchdogs: dict[str, float] = {}
        self._is_heir = asyncio.Event()
        self.machine.subscribe(self._retime)
        self.leases.on_change(self._lease_news)

    def parts(self) -> dict[str, Callable[[], Awaitable[None]]]:
        """What runs, by the name that logs and errors use."""
        return {
            "consensus": self.engine.run,
            "leases": self.leases.run,
            "API": self.api.run,
            "controllers": self.controllers.run,
            "leadership": lambda: self.leadership.run(lambda: self._timing.heartbeat / 2, self._lease_news),
            "takeover": self._take_over,
            "liveness": self._show_life,
        }

    async def _show_life(self) -> None:
        """To systemd or our supervisor: it serves, and this loop turns."""
        listener = Notifier.from_environment()
        await self.api.listening.wait()
        await listener.show_life(asyncio.sleep)
        await asyncio.Event().wait()

    # ------------------------------------------------------------ what one part tells the others
    def _lease_news(self) -> None:
        self._read_watchdogs()
        self.controllers.wake()
        self.api.status_changed()

    def _more(self, writer: Writer) -> Iterable[Method]:
        maintenance = Maintenance(
            self.config, self.machine, self.engine, self.directory, writer, lambda: self.status.view(self._clock())
        )
        yield from methods(maintenance, "Maintenance")
        yield from methods(WhatIf(self.machine, self.status, self._clock), "WhatIf")

    def _members_changed(self) -> None:
        """Grants, API and controllers know the new ones; consensus knew before."""
        self.leases.set_members(self.directory.members)
        self.api.set_members(self.directory.members)
        self.controllers.wake()

    def _retime(self, index: int, changes: Sequence[Changed]) -> None:
        """Every part uses the replicated timing. Raises ``Refused`` for a level that this version does not have."""
        if changes and all(change.ref.kind != "Cluster" for change in changes):
            return
        level.check(self.machine.level)
        if self.machine.heir == self.config.name:
            self._is_heir.set()
        timing, ttl_max = seed.timings(self.config, self.machine)
        if timing != self._timing:
            log.info("timing changed: ttl %s, heartbeat %s", show(timing.ttl), show(timing.heartbeat))
        self._timing = timing
        self.engine.set_timing(timing)
        self.leases.retime(timing, ttl_max)

    async def _take_over(self) -> None:
        """Begins the next history, once the log here says so on the disk too: the next process reads it there. Raises
        :class:`TakesOver`."""
        await self._is_heir.wait()
        await self.engine.written()
        raise TakesOver(f"all goes on at this site: {self.config.name} begins the next history")

    def _watchdog(self, node: str) -> float:
        return self._watchdogs.get(node, 0.0)

    def _read_watchdogs(self) -> None:
        """Armed watchdogs delay a takeover: the grants must know them."""
        found = self.leases.granter.watchdogs()
        if found != self._watchdogs:
            self._watchdogs = found
            self.assigned.refresh()


def _engine(config: NodeConfig, timing: Timing, machine: Machine) -> RaftEngine | EtcdEngine:
    """The one that node.yaml names."""
    if config.etcd is not None:
        engine = EtcdEngine(config, timing, machine)
        engine.stranded = lambda leader, unheard: is_stranded(machine, leader, config.name, unheard)
        return engine
    return RaftEngine(config, timing, machine, data_dir=config.data_dir, begins=histories.carry_out)


async def serve(config: NodeConfig, stop: asyncio.Event) -> None:
    """Run every part until ``stop`` is set; a leader hands over first. Raises what ended a part.

    asyncio's own task group: it cancels a part once, so that each can still await its orderly end.
    """
    store = Store(config)
    with memory.looked_at_once(lambda: store.engine.status().leader == config.name):
        async with asyncio.TaskGroup() as group:
            tasks = [group.create_task(lasting(name, part), name=name) for name, part in store.parts().items()]
            log.info("serving as %s of cluster %s", config.name, config.cluster)
            await stop.wait()
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(HAND_OVER):
                    await store.engine.hand_over()
            for task in tasks:
                task.cancel()


async def _until_signal(config: NodeConfig) -> None:
    stop = asyncio.Event()
    loop = asyncio.get_running_loop()
    gc.collect()
    gc.freeze()  # what was imported stays for ever: no collection needs to look at it again
    for number in (signal.SIGTERM, signal.SIGINT):
        loop.add_signal_handler(number, stop.set)
    await serve(config, stop)
    log.info("stopped")


def run(config: NodeConfig) -> None:
    """The process. Ends with exit status 1 and one line when a part fails."""
    log_to_stderr(config.log.form, "store", config.name)
    _before_others()
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))  # each node of a large cluster has a connection
    try:
        memory.lock(touched_only=True)
    except OSError as e:
        log.info("memory not locked (%s): under memory pressure this store may be slow to answer", e.strerror)
    gc.set_threshold(GC_THRESHOLD, 10, 10)
    failed: list[BaseException] = []
    try:
        asyncio.run(_until_signal(config))
    except* HasysError as errors:
        failed = _leaves(errors)
    if failed:
        _tell_why(config, failed)
        raise SystemExit(1)


def _tell_why(config: NodeConfig, failed: Sequence[BaseException]) -> None:
    """To people, to the guard, and to the next process of this store."""
    for error in failed:
        log.critical("%s", error)
        if isinstance(error, GivesWay):
            histories.order_room(Folder(config.data_dir), error.members)
            Alone(config.alone).forget()
        if isinstance(error, TakesOver):
            histories.order_takeover(Folder(config.data_dir), config, planned=True)
    text = "; ".join(map(str, failed))
    _leave_note(config, f"{DISK_NOTE}{text}" if any(isinstance(error, DiskFailed) for error in failed) else text)


def _before_others() -> None:
    """Priority, where it is allowed. With ``sched(7)``'s autogroups a nice value only counts within a session, and the
    session's among all; a store in a session of its own sets both."""
    with contextlib.suppress(PermissionError):
        os.setpriority(os.PRIO_PROCESS, 0, NICE)
    if os.getsid(0) == os.getpid():
        with contextlib.suppress(OSError):  # there are none, or it is not allowed
            Path("/proc/self/autogroup").write_text(str(NICE))


def _leave_note(config: NodeConfig, text: str) -> None:
    """For the guard, which goes on and says it to the others: status then tells why this store does not answer."""
    with contextlib.suppress(OSError):
        config.store_trouble.write_text(f"{text}\n", "utf-8")


def _leaves(error: BaseException) -> list[BaseException]:
    if isinstance(error, BaseExceptionGroup):
        return [leaf for child in error.exceptions for leaf in _leaves(child)]
    return [error]
