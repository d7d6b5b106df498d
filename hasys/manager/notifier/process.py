"""The process ``hasys manager notifier run``, and the directory in which it keeps its state."""

from __future__ import annotations

import asyncio
import logging
import shutil
import signal
import tempfile
import time
from collections.abc import AsyncIterator, Callable, Iterable, Mapping
from contextlib import asynccontextmanager, suppress
from functools import partial
from pathlib import Path
from typing import TypeVar

from hasys.api.client import join_manager
from hasys.files import replace_file, write_new
from hasys.manager.clusters import Cluster, Clusters
from hasys.manager.database import Database
from hasys.manager.home import Home
from hasys.manager.notifier import peers
from hasys.manager.notifier.coordinator import Coordinator
from hasys.manager.notifier.protocol import Invitation, authority_digest, parse_token
from hasys.manager.telling import observed
from hasys.manager.telling.book import Book
from hasys.manager.telling.contacts import Vault
from hasys.manager.telling.teller import Teller
from hasys.manager.telling.threads import in_thread
from hasys.manager.v1 import manager_pb2 as pb
from hasys.model.errors import Refused, Unavailable
from hasys.notify import READY, Notifier
from hasys.v1 import objects_pb2 as objects

log = logging.getLogger("hasys.notifier")

INTERVAL = 1.0
"""Seconds between two exchanges with the manager and with each peer."""
MANAGER_ABSENT = 20.0
"""Seconds after which the absence of the manager is itself reported. A restart of the manager takes less."""
_TOKEN, _PEERS, _SENT = "notifier.token", "peers", "sent.json"
_Setting = TypeVar("_Setting", pb.Contact, pb.Rule, pb.SilenceEntry)


async def join(directory: Path, notifier_token: str, cluster_token: str) -> Invitation:
    """Set up a new notifier. Nothing is kept unless both the manager and the cluster accept it."""
    invitation, home = parse_token(notifier_token), Home(directory)
    if (directory / _TOKEN).exists():
        raise Refused(f"{directory} already holds a notifier: stop it and remove this directory first")
    await in_thread(partial(peers.sync_with_manager, invitation, pb.SenderState(name=invitation.name)))
    await asyncio.to_thread(directory.mkdir, mode=0o700, parents=True, exist_ok=True)
    home.make()
    joined = await join_manager(cluster_token, home.clusters / invitation.cluster)
    if authority_digest(joined / "ca.crt") != invitation.authority:
        shutil.rmtree(joined)
        raise Refused(f"the two tokens are for different clusters: create the cluster token on {invitation.cluster}")
    write_new(directory / _TOKEN, invitation.token())
    return invitation


def read_invitation(directory: Path) -> Invitation:
    try:
        return parse_token((directory / _TOKEN).read_text("ascii"))
    except FileNotFoundError:
        raise Refused("no notifier is set up here: run 'hasys manager notifier join' first, or give --data") from None


@asynccontextmanager
async def open_book(directory: Path) -> AsyncIterator[Book]:
    """Open the notifier's contacts, rules and queue."""
    database = await asyncio.to_thread(Database, Home(directory).database)
    try:
        book = Book(database, Vault(directory / "notifications.key"))
        await book.load()
        yield book
    finally:
        database.close()


async def send_test_messages(directory: Path) -> dict[str, tuple[bool, str]]:
    """Send a test message to every contact. Return for each contact's name whether it was sent, and the answer."""
    name = read_invitation(directory).name
    with tempfile.TemporaryDirectory() as copy:
        # SQLite opens files by their absolute path, which the service's user cannot follow outside of its unit.
        for file in ("manager.db", "manager.db-wal", "notifications.key"):
            with suppress(FileNotFoundError):
                shutil.copyfile(directory / file, Path(copy) / file)
        async with open_book(Path(copy)) as book:
            teller = Teller(book, (), sender=name)
            return {contact.name: await teller.test(contact) for contact in list(book.contacts.values())}


class FallbackNotifier:
    """Keeps a teller supplied with the manager's settings and with the state of the other senders."""

    def __init__(
        self,
        directory: Path,
        invitation: Invitation,
        teller: Teller,
        cluster: Cluster,
        monotonic: Callable[[], float] = time.monotonic,
    ) -> None:
        self._directory = directory
        self._invitation = invitation
        self._teller = teller
        self._cluster = cluster
        self._monotonic = monotonic
        self._manager_seen = monotonic()
        self._saved: dict[str, bytes] = {}
        self.coordinator = Coordinator(invitation.name, teller, [cluster], monotonic)
        self.peers = pb.NotifierSettings()
        """The part of the settings that names the other notifiers."""
        with suppress(FileNotFoundError):
            self.peers.ParseFromString((directory / _PEERS).read_bytes())
        with suppress(FileNotFoundError):
            self.coordinator.restore((directory / _SENT).read_text("ascii"))

    def state(self) -> pb.SenderState:
        return self.coordinator.state(self._cluster)

    async def follow_manager(self) -> None:
        """Exchange state with the manager until cancelled."""
        while True:
            requested = self._monotonic()
            try:
                self.on_answer(
                    await in_thread(partial(peers.sync_with_manager, self._invitation, self.state())), requested
                )
            except Unavailable as error:
                self.on_failure(str(error))
            await self.save()
            await asyncio.sleep(INTERVAL)

    async def follow_peers(self) -> None:
        """Query every other notifier at each address of its member, until cancelled."""

        async def query(name: str, address: str, port: int) -> None:
            requested = self._monotonic()
            state = await peers.query_peer(address, port, self.peers.peer_key)
            if state is not None and state.name == name:
                self.coordinator.learn(state, requested)

        running: dict[str, asyncio.Task[None]] = {}
        async with asyncio.TaskGroup() as tasks:
            while True:
                running = {address: task for address, task in running.items() if not task.done()}
                for node in self._cluster.picture.nodes():
                    if node.name in self.peers.peers and node.name != self._invitation.name:
                        for address in set(node.addresses) - running.keys():
                            running[address] = tasks.create_task(query(node.name, address, self.peers.peers[node.name]))
                await asyncio.sleep(INTERVAL)

    def on_answer(self, answer: pb.SyncResponse, requested: float) -> None:
        if answer.HasField("settings"):
            self._apply(answer.settings)
        if not answer.state.working:
            self.on_failure("it answers, but does not send alerts for this cluster")
            return
        self._manager_seen = self._monotonic()
        self.coordinator.learn(answer.state, requested)
        if self._is_manager_reported():
            self._report(observed.MANAGER_BACK, f"the web manager is reachable again from {self._invitation.name}")

    def on_failure(self, why: str) -> None:
        if self._monotonic() - self._manager_seen >= MANAGER_ABSENT and not self._is_manager_reported():
            self._report(observed.MANAGER_LOST, f"the web manager is unreachable from {self._invitation.name}", why)

    def _is_manager_reported(self) -> bool:
        return bool(self._teller.book.troubles(self._cluster.id, "", observed.MANAGER_SUBJECT))

    def _report(self, reason: str, message: str, cause: str = "") -> None:
        log.warning("%s%s", message, f": {cause}" if cause else "")
        event = objects.Event(
            type=str(observed.GRADES[reason]), reason=reason, message=message, cause=cause,
            node=observed.MANAGER_SUBJECT, regarding=objects.Key(kind="Manager", name="manager"),
        )  # fmt: skip
        now = self._teller.clock()
        event.time.FromNanoseconds(int((now + self._cluster.ahead) * 1e9))
        self._teller.book.gather(self._cluster.id, self._cluster.name, event, 0.0, now)

    def _apply(self, settings: pb.NotifierSettings) -> None:
        """Make the local settings equal to the manager's. Those of a revoked notifier are empty."""
        book = self._teller.book
        if settings.revoked and book.contacts:
            log.warning("the manager has revoked this notifier; deleting all contacts")
        for contact in _mirror(book.contacts, settings.contacts, book.put_contact, book.delete_contact):
            self._teller.changed(contact)
        _mirror(book.rules, settings.rules, book.put_rule, book.delete_rule)
        _mirror(book.silences, settings.silences, book.put_silence, book.delete_silence)
        self.peers = pb.NotifierSettings(peers=settings.peers, peer_key=settings.peer_key)

    async def save(self) -> None:
        files = {
            _PEERS: self.peers.SerializeToString(deterministic=True),
            _SENT: self.coordinator.checkpoint().encode(),
        }
        for name, content in files.items():
            if self._saved.get(name) != content:
                with suppress(OSError):  # a full disk must not stop the alerts; the next exchange tries again
                    await asyncio.to_thread(replace_file, self._directory / name, content)
                    self._saved[name] = content


def _mirror(
    known: Mapping[str, _Setting],
    wanted: Iterable[_Setting],
    put: Callable[[_Setting], None],
    delete: Callable[[str], None],
) -> list[str]:
    """Store the wanted settings and delete all others. Return the IDs of those that were stored."""
    by_id = {one.id: one for one in wanted}
    for key in known.keys() - by_id.keys():
        delete(key)
    changed = [key for key, one in by_id.items() if known.get(key) != one]
    for key in changed:
        put(by_id[key])
    return changed


async def serve(directory: Path) -> None:
    """Run the notifier until a signal ends it. Raises ``Refused``."""
    invitation, home, stop = read_invitation(directory), Home(directory), asyncio.Event()
    for number in (signal.SIGTERM, signal.SIGINT):
        asyncio.get_running_loop().add_signal_handler(number, stop.set)
    async with open_book(directory) as book:
        clusters = Clusters(home.clusters, time.time)
        teller = Teller(book, clusters, sender=invitation.name)
        clusters.on_events.append(teller.told)
        notifier = FallbackNotifier(directory, invitation, teller, clusters.follow(home.clusters / invitation.cluster))
        server = None
        try:
            server = await peers.serve_peers(None, invitation.port, lambda: notifier.peers.peer_key, notifier.state)
        except OSError as error:
            log.error("cannot listen on port %d, so other notifiers will send duplicates: %s", invitation.port, error)
        try:
            async with asyncio.TaskGroup() as group:  # if one part fails, the process ends and is restarted
                tasks = [
                    group.create_task(run()) for run in (teller.run, notifier.follow_manager, notifier.follow_peers)
                ]
                log.info("notifier %s follows cluster %s for %s", invitation.name, invitation.cluster, invitation.url)
                Notifier.from_environment().say(READY)
                await stop.wait()
                for task in tasks:
                    task.cancel()
        finally:
            if server is not None:
                server.close()
            await teller.close()
            await notifier.save()
            await clusters.close()
