"""Messages between voters over every network they share: mutual TLS, bounded, no path better than another.

A message goes over the network on which its receiver was heard last; the core asks for all networks when an answer is
missing. So the loss of one network costs one heartbeat period, and its return costs nothing.
"""

from __future__ import annotations

import asyncio
import logging
import secrets
import ssl
from collections.abc import Callable, Coroutine, Iterable
from contextlib import suppress
from dataclasses import dataclass

from hasys.config import Member, NodeConfig
from hasys.model import level
from hasys.store.raft import links
from hasys.store.raft.accepting import Listener
from hasys.store.raft.peers import Path, Peer, connected, peer_of
from hasys.store.raft.state import Outgoing
from hasys.v1 import raft_pb2 as pb

log = logging.getLogger(__name__)

BACKOFF_FIRST, BACKOFF_LAST = 0.05, 1.0
CONNECT_TIMEOUT = 3.0
"""With the handshake; a busy machine takes its time."""
STILL = 1.0
"""Seconds since its last message in which a process counts as there while its connections are open."""
STEADY = 2.0
"""A connection that lasted so long is followed by the first back-off again."""
SILENT = 1.5
"""A path on which we sent, and whose peer is heard elsewhere or nowhere for so long, is dialled anew."""
WATCH_PERIOD = 0.5
SETTLED = 2.0
"""A network counts as lost, or as back, when that has been so for as long: a restart is no news."""


@dataclass(frozen=True, slots=True)
class Callbacks:
    """What the transport tells its owner, in the event loop."""

    message: Callable[[str, pb.Message, int], None]
    connected: Callable[[str], None]
    disconnected: Callable[[str], None]
    closed: Callable[[str], None]
    """Every connection from that member was closed by its end."""
    failed: Callable[[BaseException], None]
    networks: Callable[[], None] = lambda: None
    """What :meth:`Transport.cut` says has changed."""
    log_state: Callable[[], tuple[int, bool]] = lambda: (0, True)
    """History of our log, and whether it is empty."""
    named: Callable[[], bool] = lambda: False
    """Does our log name the members?"""
    number: Callable[[], int] = lambda: 0
    """Of our history."""
    serves: Callable[[], bool] = lambda: True
    """Is there a leader that may let groups run?"""
    other: Callable[[str, pb.Hello], None] = lambda peer, hello: None
    """That member has a log of another history."""


class Transport:
    """Listens on every own address, dials every other voter on every address."""

    def __init__(self, config: NodeConfig, contexts: links.TlsContexts, callbacks: Callbacks) -> None:
        self._config = config
        self._call = callbacks
        self._tls = contexts
        self.peers: dict[str, Peer] = {}
        self._listening = False
        self._tasks: set[asyncio.Task[None]] = set()
        self._process = secrets.randbits(64)
        self._stopping = False
        self.unwanted_by: frozenset[str] = frozenset()
        """Who says that this one is no member."""
        self._listener = Listener(contexts, lambda: links.Receiver(self), self._spawn)

    # ------------------------------------------------------------ life
    async def start(self) -> None:
        """Listen and begin to dial. Raises :class:`CannotListen`."""
        for address in self._config.me.addresses:
            self._listener.listen(address, self._config.me.raft_port)
        self._listening = True
        for peer in self.peers.values():
            self._begin(peer)
        self._spawn(self._watch())

    async def stop(self) -> None:
        self._stopping = True
        self._listener.close()
        for task in list(self._tasks):
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        for peer in self.peers.values():
            for receiver in list(peer.receivers):
                receiver.abort()
            for path in peer.paths:
                if path.sender is not None:
                    path.sender.abort()
        await asyncio.sleep(0)  # let the aborted connections report their end

    def set_members(self, members: Iterable[Member]) -> None:
        """Dial and listen to these from now on, and to nobody else."""
        wanted = {m.name: m for m in members if m.name != self._config.name}
        self._listener.members = {address for m in wanted.values() for address in m.addresses} | set(
            self._config.me.addresses
        )
        for name, peer in list(self.peers.items()):
            if wanted.get(name) != peer.member:
                self._forget(peer)
        for name, member in wanted.items():
            if name not in self.peers:
                self.peers[name] = peer_of(member)
                if self._listening:
                    self._begin(self.peers[name])

    def _begin(self, peer: Peer) -> None:
        for network, path in enumerate(peer.paths):
            path.changed = asyncio.get_running_loop().time()
            peer.dialling.append(self._spawn(self._keep_dialling(peer, network, path)))

    def _forget(self, peer: Peer) -> None:
        was = peer.reachable
        self.unwanted_by -= {peer.name}
        del self.peers[peer.name]
        for task in peer.dialling:
            task.cancel()
        for path in peer.paths:
            path.open = False
            if path.sender is not None:
                path.sender.abort()
        for receiver in list(peer.receivers):
            receiver.abort()
        if was:
            self._call.disconnected(peer.name)

    def _spawn(self, job: Coroutine[object, object, None]) -> asyncio.Task[None]:
        task = asyncio.get_running_loop().create_task(job)
        self._tasks.add(task)
        task.add_done_callback(self._ended)
        return task

    def _ended(self, task: asyncio.Task[None]) -> None:
        self._tasks.discard(task)
        if not task.cancelled() and (error := task.exception()) is not None:
            self._call.failed(error)

    # ------------------------------------------------------------ what receivers report
    def check_member(self, name: str) -> None:
        if name not in self.peers:
            raise (links.NoMember if self._call.named() else links.BadPeer)(f"{name} is no other member of the store")

    def greeted(self, receiver: links.Receiver, hello: pb.Hello) -> int:
        if hello.protocol != links.PROTOCOL:
            raise links.BadPeer(f"{receiver.name} speaks protocol {hello.protocol}, this is {links.PROTOCOL}")
        if hello.cluster_id != self._config.cluster_id or hello.name != receiver.name:
            raise links.BadPeer(f"{receiver.name} greets as {hello.name} of cluster {hello.cluster_id}")
        self.check_member(receiver.name)
        self._check_history(hello)
        peer = self.peers[receiver.name]
        self._check_only_one(peer, hello.process)
        network = min(hello.network, len(peer.paths) - 1)
        earlier = [r for r in peer.receivers if r.network == network]
        peer.receivers.add(receiver)
        peer.level = level.common([hello.level])
        self._note_restart(peer, hello.process)
        if not peer.paths[network].open:
            peer.paths[network].hurry.set()
        for old in earlier:  # its other end is gone, even if that was never said
            old.abort()
        return network

    def _check_only_one(self, peer: Peer, process: int) -> None:
        """Who was replaced has closed its connections, and is not heard any more: else the new one is a double."""
        last = max(path.heard for path in peer.paths)
        if peer.process not in (0, process) and peer.receivers and asyncio.get_running_loop().time() - last < STILL:
            raise links.BadPeer(
                f"another process is {peer.name}, and is heard: two machines with one folder, or one clone"
            )

    def _check_history(self, hello: pb.Hello) -> None:
        """Two logs of different histories would overwrite each other."""
        history, blank = self._call.log_state()
        if not blank and not hello.blank and history != hello.history:
            self._call.other(hello.name, hello)
            raise links.BadPeer(
                f"{hello.name} and this member have logs of different histories: if another site has taken over, see"
                " 'hasys site yield'; if one of them is from before a restore, stop it and move its data directory away"
            )

    def _note_restart(self, peer: Peer, process: int) -> None:
        """What we dialled to the process before leads nowhere, and without data to send we would not notice."""
        earlier, peer.process = peer.process, process
        if earlier not in (0, process):
            for path in peer.paths:
                path.hurry.set()
                if path.open and path.sender is not None:
                    path.sender.abort()

    def message(self, peer: str, message: pb.Message, network: int) -> None:
        known = self.peers.get(peer)
        if known is None:
            return
        path = known.paths[min(network, len(known.paths) - 1)]
        path.heard = asyncio.get_running_loop().time()
        path.sent, known.dates = 0.0, ""
        self._call.message(peer, message, network)

    def gone(self, receiver: links.Receiver) -> None:
        peer = self.peers.get(receiver.name)
        if peer is None or receiver not in peer.receivers:
            return
        peer.receivers.discard(receiver)
        if not peer.receivers:
            peer.level = 0
        if not peer.receivers and not self._stopping:
            self._call.closed(peer.name)

    def refused(self, transport: asyncio.BaseTransport | None, why: Exception) -> None:
        source = transport.get_extra_info("peername") if transport is not None else None
        self._listener.refused(source[0] if source else "?", why)

    @property
    def refusals(self) -> int:
        """Connections closed because they were not from a member, or sent no frames."""
        return self._listener.refusals

    # ------------------------------------------------------------ dialling
    async def _keep_dialling(self, peer: Peer, network: int, path: Path) -> None:
        pause = BACKOFF_FIRST
        while True:
            path.hurry.clear()
            sender = links.Sender(peer.name, self._hello(network), lambda: self._opened(peer, path))
            begun = asyncio.get_running_loop().time()
            why = await sender.closed if await self._dial(peer, path, sender) else None
            if isinstance(why, links.NoMember):
                self._unwanted(peer, why)
            peer.dates = links.about_dates(why) or peer.dates
            self._closed(peer, path)
            if isinstance(why, links.NoMember):
                await path.hurry.wait()  # who takes us for a member again dials us
                self.unwanted_by -= {peer.name}
                pause = BACKOFF_FIRST
                continue
            if asyncio.get_running_loop().time() - begun > STEADY or path.hurry.is_set():
                pause = BACKOFF_FIRST
                path.hurry.clear()
            if isinstance(why, links.BadPeer):
                log.warning("%s: %s", peer.name, why)
                pause = BACKOFF_LAST
            with suppress(TimeoutError):
                async with asyncio.timeout(pause):
                    await path.hurry.wait()
            pause = min(2 * pause, BACKOFF_LAST)

    def _unwanted(self, peer: Peer, why: links.NoMember) -> None:
        if peer.name not in self.unwanted_by:
            self.unwanted_by |= {peer.name}
            log.warning("%s: stop hasys here and remove its folder, or add it again", why)

    def _hello(self, network: int) -> pb.Hello:
        history, blank = self._call.log_state()
        return pb.Hello(
            cluster_id=self._config.cluster_id,
            name=self._config.name,
            network=network,
            protocol=links.PROTOCOL,
            process=self._process,
            history=history,
            blank=blank,
            level=level.LEVEL,
            number=self._call.number(),
            serves=self._call.serves(),
        )

    async def _dial(self, peer: Peer, path: Path, sender: links.Sender) -> bool:
        loop = asyncio.get_running_loop()
        try:
            path.sender = sender
            self._tls.look()
            async with asyncio.timeout(CONNECT_TIMEOUT):
                sock = await connected(path.address, path.port)
                await loop.create_connection(lambda: sender, sock=sock, ssl=self._tls.client, server_hostname="")
        except (OSError, TimeoutError) as e:
            self._note_trouble(path, e)
            peer.dates = links.about_dates(e)
            sender.abort()
            return False
        return True

    def _note_trouble(self, path: Path, error: Exception) -> None:
        """Say why a peer cannot be reached, once per reason."""
        trouble = str(error) or "no answer"
        if trouble != path.trouble:
            path.trouble = trouble
            level = logging.WARNING if isinstance(error, ssl.SSLError) else logging.INFO
            log.log(level, "cannot reach %s port %d: %s", path.address, path.port, trouble)

    def _opened(self, peer: Peer, path: Path) -> None:
        was = peer.reachable
        path.open = True
        path.changed = asyncio.get_running_loop().time()
        path.trouble = ""
        path.sent = 0.0
        if not was:
            self._call.connected(peer.name)

    def _closed(self, peer: Peer, path: Path) -> None:
        was, path.open = path.open, False
        if was:
            path.changed = asyncio.get_running_loop().time()
        if was and not peer.reachable and not self._stopping and self.peers.get(peer.name) is peer:
            self._call.disconnected(peer.name)

    # ------------------------------------------------------------ sending
    def send(self, out: Outgoing) -> None:
        """Hand a message to the best path, or to all; what cannot be sent is dropped.

        Silence after one that asks for no answer says nothing about the path."""
        peer = self.peers.get(out.peer)
        if peer is None:
            return
        data = links.frame(out.message)
        now = asyncio.get_running_loop().time()
        for path in self._choose(peer, out):
            sent = path.sender is not None and path.sender.send(data, bulk=out.bulk)
            if sent and not path.sent and not out.message.heartbeat.quiet:
                path.sent = now

    def _choose(self, peer: Peer, out: Outgoing) -> list[Path]:
        usable = [p for p in peer.paths if p.open]
        if out.everywhere or len(usable) <= 1:
            return usable
        if out.network is not None and out.network < len(peer.paths) and peer.paths[out.network].open:
            return [peer.paths[out.network]]
        return [max(usable, key=lambda p: p.heard)]

    def cut(self) -> dict[str, tuple[str, ...]]:
        """For each peer that is reached: its addresses that are not; a peer whose paths have just changed is left out.
        Ourselves: the addresses on whose network nobody is reached."""
        now = asyncio.get_running_loop().time()
        settled = [
            peer
            for peer in self.peers.values()
            if peer.reachable and all(now - p.changed >= SETTLED for p in peer.paths)
        ]
        found = {peer.name: tuple(p.address for p in peer.paths if not p.open) for peer in settled}
        if settled:
            used = {network for peer in settled for network, p in enumerate(peer.paths) if p.open}
            shared = {network for peer in settled for network in range(len(peer.paths))}
            own = self._config.me.addresses
            found[self._config.name] = tuple(a for n, a in enumerate(own) if n in shared - used)
        return found

    def reached(self) -> list[str]:
        """Who takes what we send: an open way on which nothing waits to be sent again."""
        ways = {name: [p.sender for p in peer.paths if p.open and p.sender] for name, peer in self.peers.items()}
        return [name for name, senders in ways.items() if not all(sender.stalled for sender in senders)]

    def levels(self) -> dict[str, int]:
        """What each member that is heard understands, and this one."""
        told = {peer.name: peer.level for peer in self.peers.values() if peer.level}
        return {**told, self._config.name: level.LEVEL}

    async def _watch(self) -> None:
        """Dial anew where we send and hear nothing: after a cut the old connection would come back only slowly."""
        told: dict[str, tuple[str, ...]] = {}
        while True:
            await asyncio.sleep(WATCH_PERIOD)
            if (cut := self.cut()) != told:
                told = cut
                self._call.networks()
            now = asyncio.get_running_loop().time()
            for peer in self.peers.values():
                for path in peer.paths:
                    if path.open and path.sent and now - path.sent > SILENT and path.sender is not None:
                        path.sender.abort()
