"""The guard process: puts the parts together, hardens itself, and serves until it is told to stop.

It stops without fencing: what is held then ends in the kernel at the end of its lease. A planned stop hands over first.
"""

from __future__ import annotations

import fcntl
import gc
import os
import signal
import socket
import sys
import time
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path

import hasys
from hasys import cgroup
from hasys.config import NodeConfig
from hasys.files import private_folder
from hasys.guard import arbiter, gated, lastresort, notes, realtime, tokens, worker
from hasys.guard.carriers import Carriers
from hasys.guard.core import Guard
from hasys.guard.desk import Desk, Line
from hasys.guard.elements import INET, Elements
from hasys.guard.fence import LinuxMachine
from hasys.guard.gate import Gate
from hasys.guard.ipc import Server
from hasys.guard.kernelfilter import KernelFilter
from hasys.guard.loop import Loop
from hasys.guard.netlink import NftEvents, RouteEvents
from hasys.guard.network import Network
from hasys.guard.nft import Nft, NftError, NftMissing
from hasys.guard.parts import Notebook, Parts
from hasys.guard.plan import Book, Damaged, PlanFile
from hasys.guard.prober import KernelProber
from hasys.guard.ruleset import table_name
from hasys.guard.watchdog import WatchdogKeeper, load_driver
from hasys.lease.held import KeeperState, Planned
from hasys.lease.keeping import Keeper
from hasys.lease.wire import parse_secret
from hasys.model.errors import Refused
from hasys.model.lines import Speaker, json_line, one_line
from hasys.netlink import Route
from hasys.notify import ALIVE, READY, Notifier, left_open
from hasys.procfs import boot_id, capable
from hasys.validity import clock_is_behind, wrong_clock

COLLECT = 60.0
"""Seconds between garbage collections, otherwise off. What lives from the start is frozen, so they are short."""
LONGEST_NOTE = 500
"""Characters of what another process asks the guard to say."""


class Process:
    """Everything that one guard process owns."""

    def __init__(self, config: NodeConfig) -> None:
        self.config = config
        load_driver(config.watchdog)
        self.clock = time.monotonic
        self.loop = Loop(self.clock)
        self.file = PlanFile(config.run_dir)
        self.route = Route()
        self.gate, self.filter, self.ports, self.gateless = _open_gate(config, self.route)
        self.gated = gated.read(config.data_dir / "gated")
        root = cgroup.mount()
        self.base = cgroup.base(root, config.instance) if root else None
        book = self._load()
        self.network = Network(config, self.loop, lambda data, foreign: self.guard.datagram(data, foreign=foreign))
        self.line = Line()
        self.guard = Guard(self._parts(book), book)

    def _load(self) -> Book:
        """What an earlier guard promised to undo. When that cannot be read, everything of this node is undone now."""
        try:
            self._check_kept()
            if self.gated and not self.file.exists():
                with suppress(OSError):  # the status says so when the next plan cannot be stored either
                    self.file.save(Book(gate=self.gated))
            return self.file.load()
        except Damaged as e:
            self._say(f"{e}: fencing everything of this node")
            if self.gate is not None:
                self.gate.adopt({})
                machine = LinuxMachine(self.route)
                machine.remove_addresses(self.gate.gated)
            if self.base is not None:
                for part in ("agent", "groups"):
                    cgroup.kill(self.base / part)
            self.file.save(Book(gate=self.gated))
            return Book(gate=self.gated)

    def _check_kept(self) -> None:
        """No file is right on a machine that has nothing of ours. Raises :class:`Damaged` when there is something:
        an earlier guard kept a plan, and somebody removed it."""
        if self.file.exists():
            return
        if self.gate is not None:
            self.gate.adopt({})
        gated = self.gate is not None and self.gate.gated
        if gated or (self.base is not None and cgroup.populated(self.base / "groups")):
            raise Damaged(f"{self.config.run_dir}: the plan was removed while something of it is left")

    def _parts(self, book: Book) -> Parts:
        config = self.config
        permitted = {g: s for g, s in book.plans.items() if s.permitted}
        remaining: Mapping[str, float] = {}
        if self.gate is not None:
            remaining = self.gate.adopt({g: [a.address for a in s.addresses] for g, s in permitted.items()})
        seat = arbiter.seat_of(config)
        keeper = Keeper(
            config.cluster_id,
            config.name,
            [m.name for m in config.voters],
            config.seed_timing(),
            f"{boot_id()}.{time.monotonic_ns()}",
            lambda: int.from_bytes(os.urandom(8), "big"),
            keeper_state(book),
            remaining,
            policy=config.policy,
            tokens={**tokens.load(config.tokens), **book.tokens} if config.policy else {},
            taken=[group for group, oath in book.oaths.items() if oath.by_policy],
        )
        note = lastresort.LeaseNote(config.run_dir)
        keeper.earlier_lease = note.read(self.clock())
        return Parts(
            cluster=config.cluster_id,
            node=config.name,
            key=parse_secret(config.node_secret.read_bytes()),
            version=hasys.__version__,
            agent_grace=config.seed_timing().agent_grace,
            clock=self.clock,
            loop=self.loop,
            keeper=keeper,
            gate=self.gate,
            gateless=self.gateless,
            filter=self.filter,
            machine=LinuxMachine(self.route, config.name),
            links=self.route,
            store=self.file,
            network=self.network,
            watchdog=WatchdogKeeper(
                config.watchdog, self.loop, config.seed_timing().ttl / 2, left=left_open().get("watchdog")
            ),
            push=self.line.push,
            tokens=worker.writer(config.tokens, self.loop) if config.policy else None,
            prober=KernelProber(self.route) if config.policy else None,
            peer_addresses=_peer_addresses(config),
            arbiter=arbiter.rounds(seat, self.loop, self.clock) if seat is not None else None,
            notes=Notebook(
                worker.writer(config.guard_notes, self.loop),
                boot_id(),
                notes.read(config.guard_notes),
                notes.barked(config.watchdog.device),
            ),
            note=lambda: read_note(config.store_trouble) or _clock_note(config.certificate),
            end_machine=lastresort.end_machine if config.last_resort and capable(lastresort.CAP_SYS_BOOT) else None,
            note_lease=note.write,
            keep_gated=gated.Kept(worker.writer(config.data_dir / "gated", self.loop), self.gated).keep,
        )

    def run(self) -> None:
        """Serve until SIGTERM or SIGINT."""
        self._stop_on_signals()
        routes = RouteEvents()
        self.loop.reader(routes.fileno(), lambda: self.guard.links_changed() if routes.drain() else None)
        if self.gate is not None:
            changes = NftEvents(self.gate.table, self.ports)
            self.loop.reader(changes.fileno(), lambda: self.guard.nft_changed() if changes.drain() else None)
        self.network.open(self.clock())
        missing = realtime.harden()
        desk = Desk(self.guard, self.line, self.config.instance, self.base, missing, str(self.config.path))
        self.guard.start()
        server = Server(self.config.guard_socket, self.loop, desk.request, desk.closed)
        self._collect()
        listener, watchdog = Notifier.from_environment(), self.guard.parts.watchdog
        self._show_life(listener)
        self._say(f"guard of {self.config.instance} runs" + "".join(f"; {line}" for line in missing))
        if watchdog.missing:
            self._say(
                f"watchdog not armed: {watchdog.missing}" + (": this node runs no group" if watchdog.refusal else "")
            )
        if watchdog.timeout and not listener.keeps:
            self._say(
                "nobody keeps the watchdog open while the guard is away, so its death delays a reset: run the guard by "
                "'hasys node run', or write its unit anew (hasys install --apply)"
            )
        self.loop.run()
        server.close()
        self.network.close()
        if said := watchdog.stop():
            self._say(said)
        held = sorted(self.guard.parts.keeper.holdings())
        self._say(
            "guard stops"
            + (f"; the kernel mutes what is held at the end of its lease: {', '.join(held)}" if held else "")
        )

    def _stop_on_signals(self) -> None:
        wake, woken = socket.socketpair()
        for end in (wake, woken):
            end.setblocking(False)
        signal.set_wakeup_fd(woken.fileno())
        for number in (signal.SIGTERM, signal.SIGINT):
            signal.signal(number, lambda *_: self.loop.stop())
        self.loop.reader(wake.fileno(), lambda: _empty(wake))
        self._signals = (wake, woken)

    def _say(self, line: str) -> None:
        shown = f"guard: {one_line(line)}"
        if self.config.log.form == "json":
            shown = json_line(time.time(), "INFO", "guard", line, speaker=Speaker("guard", self.config.name))
        print(shown, file=sys.stderr, flush=True)  # noqa: T201

    def _show_life(self, listener: Notifier, word: str = READY) -> None:
        """To systemd or our supervisor: this loop turns, and this is to stay open when it ends."""
        listener.say(word, watchdog=self.guard.parts.watchdog.descriptor)
        if listener.period:
            self.loop.at(self.clock() + listener.period, lambda: self._show_life(listener, ALIVE))

    def _collect(self) -> None:
        gc.collect()
        self.loop.at(self.clock() + COLLECT, self._collect)


def _peer_addresses(config: NodeConfig) -> dict[str, str]:
    peer = next((member.addresses for member in config.voters if member.name != config.name), ())
    return dict(zip(config.me.addresses, peer, strict=False))


def keeper_state(book: Book) -> KeeperState:
    """What the keeper must know of the book. Under an oath, what runs belongs to the oath's epoch, whatever the agent
    planned since: an epoch that no grant has named must not be reported as held."""
    held = {group: stored.plan for group, stored in book.plans.items() if stored.permitted}
    plans = {g: Planned(book.oaths[g].epoch if g in book.oaths else p.epoch, p.version) for g, p in held.items()}
    return KeeperState(book.floors, plans, book.oaths)


def run(config: NodeConfig) -> None:
    """The guard of this node, until it is stopped. Raises :class:`hasys.model.errors.Refused` when it cannot serve."""
    private_folder(config.run_dir)
    lock = os.open(config.run_dir / "guard.lock", os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    try:
        fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        raise Refused(f"{config.run_dir}: another guard of this node is running") from None
    Process(config).run()


def read_note(path: Path) -> str:
    """The one line of a file that is there only while something is wrong; "" when nothing is."""
    try:
        return one_line(path.read_text("utf-8", "replace")[:LONGEST_NOTE].strip())
    except OSError:
        return ""


def _clock_note(certificate: Path) -> str:
    """Why this node's agent may reach no store."""
    return wrong_clock(certificate) if clock_is_behind(certificate) else ""


def _empty(sock: socket.socket) -> None:
    sock.recv(64)


def _open_gate(config: NodeConfig, route: Route) -> tuple[Gate | None, KernelFilter | None, tuple[int, ...], str]:
    """The gate and the filter for farms, their netlink ports, or why there are none: shown in status, and addresses are
    then refused."""
    table = table_name(config.instance)
    try:
        nft, elements, buckets = Nft(), Elements(table), Elements(table, INET)
        gate = Gate(nft, elements, table, time.monotonic)
        gate.probe()
    except (NftMissing, NftError, OSError) as e:
        return None, None, (), f"{e}: the gate needs nftables with the netdev egress hook (Linux 5.16)"
    shared = KernelFilter(nft, buckets, table, route, Carriers(route, config.run_dir / "carriers.json"))
    return gate, shared, (nft.port, elements.port, buckets.port), ""
