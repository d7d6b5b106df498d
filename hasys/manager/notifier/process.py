"""The process ``hasys manager notifier run``, and the directory in which it keeps its state."""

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
from urllib.parse import urlsplit

from google.protobuf.message import DecodeError

from hasys.api.client import join_manager
from hasys.linux.sd_notify import READY, Notifier
from hasys.manager.cluster_registry import ClusterRegistry, WatchedCluster
from hasys.manager.data_directory import DataDirectory
from hasys.manager.database import Database
from hasys.manager.notifications import manager_event_reasons
from hasys.manager.notifications.alert_conditions import find_silent_members
from hasys.manager.notifications.contacts import SecretCipher
from hasys.manager.notifications.dispatcher import Dispatcher
from hasys.manager.notifications.planned_work import LIMIT_SECONDS, SETTLE_SECONDS, Work
from hasys.manager.notifications.send_threads import run_in_thread
from hasys.manager.notifications.state import NotificationState
from hasys.manager.notifier import manager_and_peer_connections
from hasys.manager.notifier.protocol import Invitation, ca_digest, parse_token
from hasys.manager.notifier.sender_selection import SENDER_TIMEOUT_SECONDS, SenderCoordinator
from hasys.manager.v1 import manager_pb2 as pb
from hasys.model.coded_messages import encode_codes, msg
from hasys.model.errors import Refused, Unavailable
from hasys.util.files import create_and_sync_file, replace_file
from hasys.util.staged_directory import staged_settings_directory
from hasys.v1 import objects_pb2 as objects

log = logging.getLogger("hasys.notifier")

SYNC_INTERVAL_SECONDS = 1.0
"""How often the notifier exchanges state with the manager and with each peer."""
MANAGER_TIMEOUT_SECONDS = 20.0
"""The manager is reported as unreachable after this long. A restart of the manager takes less time."""
_TOKEN_FILE, _PEERS_FILE, _SENT_FILE = "notifier.token", "peers", "sent.json"


async def join(directory: Path, notifier_token: str, cluster_token: str) -> Invitation:
    """Set up a new notifier. Nothing is stored unless both the manager and the cluster accept it."""
    invitation, data_dir = parse_token(notifier_token), DataDirectory(directory)
    if (directory / _TOKEN_FILE).exists():
        raise Refused(
            msg(
                "fallback_notifier.directory_in_use",
                t"{directory} already contains a notifier; stop it and remove this directory first",
            )
        )
    await run_in_thread(
        partial(manager_and_peer_connections.sync_with_manager, invitation, pb.SenderState(name=invitation.name))
    )
    await asyncio.to_thread(directory.mkdir, mode=0o700, parents=True, exist_ok=True)
    data_dir.create()
    cluster_dir = await join_manager(cluster_token, data_dir.clusters_dir / invitation.cluster)
    if ca_digest(cluster_dir / "ca.crt") != invitation.authority:
        shutil.rmtree(cluster_dir)
        raise Refused(
            msg(
                "fallback_notifier.token_mismatch",
                t"the two tokens are for different clusters; create the cluster token on {invitation.cluster}",
            )
        )
    create_and_sync_file(directory / _TOKEN_FILE, invitation.token())
    return invitation


async def create_state(directory: Path, invitation: Invitation, client_files: Mapping[str, str]) -> None:
    """Set up a notifier in an empty directory, with the manager's current contacts. Raises ``Unavailable``."""
    state = pb.SenderState(name=invitation.name)
    response = await run_in_thread(partial(manager_and_peer_connections.sync_with_manager, invitation, state))
    with staged_settings_directory(DataDirectory(directory).clusters_dir / invitation.cluster) as staging:
        for name, text in client_files.items():
            create_and_sync_file(staging / Path(name).name, text)
    async with open_state(directory) as store:
        for contact in response.settings.contacts:
            store.put_contact(contact)
        await store.flush()
    create_and_sync_file(directory / _TOKEN_FILE, invitation.token())


def read_invitation(directory: Path) -> Invitation:
    try:
        return parse_token((directory / _TOKEN_FILE).read_text("ascii"))
    except FileNotFoundError:
        raise Refused(
            msg(
                "fallback_notifier.not_set_up",
                "no notifier is set up here; run 'hasys manager notifier join' first, or specify --data",
            )
        ) from None
    except Refused, UnicodeError:
        raise Refused(
            msg(
                "fallback_notifier.token_damaged",
                "{path} is damaged; remove its directory, and run 'hasys manager notifier join' with a new token",
                path=directory / _TOKEN_FILE,
            )
        ) from None


@asynccontextmanager
async def open_state(directory: Path) -> AsyncIterator[NotificationState]:
    """Open the notifier's contacts, rules and queue."""
    database = await asyncio.to_thread(Database, DataDirectory(directory).database_url)
    try:
        store = NotificationState(database, SecretCipher(directory / "notifications.key"))
        await store.load()
        yield store
    finally:
        database.close()


@asynccontextmanager
async def _open_copy(directory: Path) -> AsyncIterator[NotificationState]:
    """Open a copy of the state of a notifier that may be running."""
    with tempfile.TemporaryDirectory() as scratch:
        # SQLite opens files by their absolute path, which the service's user cannot follow outside of its unit.
        for file in ("manager.db", "manager.db-wal", "notifications.key"):
            with suppress(FileNotFoundError):
                shutil.copyfile(directory / file, Path(scratch) / file)
        async with open_state(Path(scratch)) as store:
            yield store


async def send_test_messages(directory: Path) -> dict[str, tuple[bool, str]]:
    """Send a test message to every contact. Return, by contact name, whether it was sent and the server's response."""
    name = read_invitation(directory).name
    async with _open_copy(directory) as store:
        dispatcher = Dispatcher(store, (), sender=name)
        return {contact.name: await dispatcher.send_test(contact) for contact in list(store.contacts.values())}


async def read_settings(directory: Path) -> pb.NotifierSettings:
    """Return the contacts, with their secrets, and the rules."""
    async with _open_copy(directory) as store:
        return pb.NotifierSettings(contacts=store.contacts.values(), rules=store.rules.values())


class FallbackNotifier:
    """Sends notifications from a cluster member when the manager cannot.

    It supplies a dispatcher with the manager's settings and with the state of the other senders.
    """

    def __init__(
        self,
        directory: Path,
        invitation: Invitation,
        dispatcher: Dispatcher,
        cluster: WatchedCluster,
        monotonic: Callable[[], float] = time.monotonic,
    ) -> None:
        self._directory = directory
        self._invitation = invitation
        self._dispatcher = dispatcher
        self._cluster = cluster
        self._monotonic = monotonic
        self._manager_seen = monotonic()
        self._allowed_absence = MANAGER_TIMEOUT_SECONDS
        self._saved: dict[str, bytes] = {}
        self.coordinator = SenderCoordinator(invitation.name, dispatcher, [cluster], monotonic)
        dispatcher.is_manager_down = lambda: monotonic() - self._manager_seen >= SENDER_TIMEOUT_SECONDS
        self.peers = pb.NotifierSettings()
        """The part of the settings that names the other notifiers."""
        with suppress(FileNotFoundError, DecodeError):  # The manager sends the peers again.
            self.peers.ParseFromString((directory / _PEERS_FILE).read_bytes())
        with suppress(FileNotFoundError, ValueError, LookupError, TypeError):  # At worst, an alert is repeated.
            self.coordinator.restore_checkpoint((directory / _SENT_FILE).read_text("ascii"))

    def state(self) -> pb.SenderState:
        return self.coordinator.state(self._cluster)

    async def run_manager_sync(self) -> None:
        """Exchange state with the manager until cancelled."""
        while True:
            requested_at = self._monotonic()
            try:
                self.on_manager_response(
                    await run_in_thread(
                        partial(manager_and_peer_connections.sync_with_manager, self._invitation, self.state())
                    ),
                    requested_at,
                )
            except Unavailable as error:
                self.on_manager_failure(str(error))
            await self.save_peers_and_checkpoint()
            await asyncio.sleep(SYNC_INTERVAL_SECONDS)

    async def poll_peers(self) -> None:
        """Query every other notifier at each address of its member, until cancelled."""

        async def query(name: str, address: str, port: int) -> None:
            requested_at = self._monotonic()
            state = await manager_and_peer_connections.query_peer(address, port, self.peers.peer_key)
            if state is not None and state.name == name:
                self.coordinator.record_peer_state(state, requested_at)

        running: dict[str, asyncio.Task[None]] = {}
        async with asyncio.TaskGroup() as tasks:
            while True:
                running = {address: task for address, task in running.items() if not task.done()}
                for node in self._cluster.state.nodes():
                    if node.name in self.peers.peers and node.name != self._invitation.name:
                        for address in set(node.addresses) - running.keys():
                            running[address] = tasks.create_task(query(node.name, address, self.peers.peers[node.name]))
                await asyncio.sleep(SYNC_INTERVAL_SECONDS)

    def on_manager_response(self, response: pb.SyncResponse, requested_at: float) -> None:
        if response.HasField("settings"):
            self._apply_settings(response.settings)
        if not response.state.working:
            self.on_manager_failure(
                msg(
                    "fallback_notifier.manager_not_sending",
                    "the web manager responds but is not sending alerts for this cluster",
                )
            )
            return
        self._manager_seen, self._allowed_absence = self._monotonic(), MANAGER_TIMEOUT_SECONDS
        self.coordinator.record_peer_state(response.state, requested_at)
        if self._has_open_manager_alert():
            self._report_manager_reachability(
                manager_event_reasons.MANAGER_REACHABLE,
                msg(
                    "alert.manager_reachable",
                    "the web manager is reachable again from {node}",
                    node=self._invitation.name,
                ),
            )

    def on_manager_failure(self, reason: str) -> None:
        absence = self._monotonic() - self._manager_seen
        # After a boot, the manager may start later than its node.
        if self._find_manager_nodes().intersection(find_silent_members(self._cluster)):  # The server has an alert.
            self._allowed_absence = absence + SETTLE_SECONDS
        elif self._has_planned_work_on_manager_node():
            self._allowed_absence = min(absence + SETTLE_SECONDS, LIMIT_SECONDS[Work.SHUTDOWN])
        if absence >= self._allowed_absence and not self._has_open_manager_alert():
            self._report_manager_reachability(
                manager_event_reasons.MANAGER_UNREACHABLE,
                msg(
                    "alert.manager_unreachable",
                    "the web manager is unreachable from {node}",
                    node=self._invitation.name,
                ),
                reason,
            )

    def _find_manager_nodes(self) -> set[str]:
        """Return the member that the manager's URL names, if any."""
        host = urlsplit(self._invitation.url).hostname
        return {node.name for node in self._cluster.state.nodes() if host in (node.name, *node.addresses)}

    def _has_planned_work_on_manager_node(self) -> bool:
        """Return whether the manager's URL names a member that was drained or has shut down gracefully."""
        names = self._find_manager_nodes()
        return any(
            item.incident.node in names and item.work.keys() & {Work.DRAIN, Work.SHUTDOWN}
            for item in self._dispatcher.store.aggregators_of(self._cluster.id)
        )

    def _has_open_manager_alert(self) -> bool:
        return bool(self._dispatcher.store.open_problems(self._cluster.id, "", manager_event_reasons.MANAGER_SUBJECT))

    def _report_manager_reachability(self, reason: str, message: str, cause: str = "") -> None:
        """Log a change in the manager's reachability and add it to the incidents."""
        log.warning("%s%s", message, f": {cause}" if cause else "")
        event = objects.Event(
            type=str(manager_event_reasons.SEVERITIES[reason]), reason=reason, message=message, cause=cause,
            node=manager_event_reasons.MANAGER_SUBJECT, regarding=objects.Key(kind="Manager", name="manager"),
            codes=encode_codes(message, cause),
        )  # fmt: skip
        now = self._dispatcher.clock()
        event.time.FromNanoseconds(int((now + self._cluster.clock_skew) * 1e9))
        self._dispatcher.store.add_event_to_incident(self._cluster.id, self._cluster.name, event, 0.0, now)

    def _apply_settings(self, settings: pb.NotifierSettings) -> None:
        """Replace the local settings with the manager's. The settings of a revoked notifier are empty."""
        store = self._dispatcher.store
        if settings.revoked and store.contacts:
            log.warning("the manager has revoked this notifier; deleting all contacts")
        for contact in _sync_stored_settings(
            store.contacts, settings.contacts, store.put_contact, store.delete_contact
        ):
            self._dispatcher.on_contact_changed(contact)
        _sync_stored_settings(store.rules, settings.rules, store.put_rule, store.delete_rule)
        _sync_stored_settings(store.silences, settings.silences, store.put_silence, store.delete_silence)
        self.peers = pb.NotifierSettings(peers=settings.peers, peer_key=settings.peer_key)

    async def save_peers_and_checkpoint(self) -> None:
        """Write the list of peers and the coordinator's checkpoint if they have changed."""
        files = {
            _PEERS_FILE: self.peers.SerializeToString(deterministic=True),
            _SENT_FILE: self.coordinator.serialize_checkpoint().encode(),
        }
        for name, content in files.items():
            if self._saved.get(name) != content:
                with suppress(OSError):  # a full disk must not stop the alerts; the next exchange tries again
                    await asyncio.to_thread(replace_file, self._directory / name, content)
                    self._saved[name] = content


def _sync_stored_settings[Setting: (pb.Contact, pb.Rule, pb.SilenceEntry)](
    current: Mapping[str, Setting],
    desired: Iterable[Setting],
    put: Callable[[Setting], None],
    delete: Callable[[str], None],
) -> list[str]:
    """Store the desired settings and delete all others. Return the IDs of the settings that were added or changed."""
    by_id = {setting.id: setting for setting in desired}
    for key in current.keys() - by_id.keys():
        delete(key)
    changed = [key for key, setting in by_id.items() if current.get(key) != setting]
    for key in changed:
        put(by_id[key])
    return changed


async def serve(directory: Path) -> None:
    """Run the notifier until a signal ends it. Raises ``Refused``."""
    invitation, data_dir, stop = read_invitation(directory), DataDirectory(directory), asyncio.Event()
    for signum in (signal.SIGTERM, signal.SIGINT):
        asyncio.get_running_loop().add_signal_handler(signum, stop.set)
    async with open_state(directory) as store:
        clusters = ClusterRegistry(data_dir.clusters_dir, time.time)
        dispatcher = Dispatcher(store, clusters, sender=invitation.name)
        clusters.on_events.append(dispatcher.on_events)
        notifier = FallbackNotifier(
            directory, invitation, dispatcher, clusters.follow_cluster(data_dir.clusters_dir / invitation.cluster)
        )
        server = None
        try:
            server = await manager_and_peer_connections.serve_peers(
                None, invitation.port, lambda: notifier.peers.peer_key, notifier.state
            )
        except OSError as error:
            log.error("cannot listen on port %d, so other notifiers will send duplicates: %s", invitation.port, error)
        try:
            async with asyncio.TaskGroup() as group:  # if one task fails, the process exits and is restarted
                tasks = [
                    group.create_task(run()) for run in (dispatcher.run, notifier.run_manager_sync, notifier.poll_peers)
                ]
                log.info("notifier %s follows cluster %s for %s", invitation.name, invitation.cluster, invitation.url)
                Notifier.from_environment().send(READY)
                await stop.wait()
                for task in tasks:
                    task.cancel()
        finally:
            if server is not None:
                server.close()
            await dispatcher.close()
            await notifier.save_peers_and_checkpoint()
            await clusters.close()
