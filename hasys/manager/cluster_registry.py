"""The clusters that this manager watches. Each has a directory with a client.yaml, and a live state in memory."""

import asyncio
import logging
import re
import shutil
import time
from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from cryptography import x509
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives.serialization import load_pem_private_key

from hasys.api.client import Client, Context, join_manager, keep_servers, load_context
from hasys.api.client.caller_certificate_identity import MANAGER, parse_subject
from hasys.api.schema.kinds import RESOURCE_KINDS
from hasys.api.schema.user_roles import MANAGER_GROUP_PREFIX, Permissions, manager_administrators_group
from hasys.manager.auth.accounts import User
from hasys.manager.cluster_certificate import CertificateRenewer
from hasys.manager.cluster_state import ClusterState
from hasys.manager.outages.no_quorum_polling import UncommittedEventPoller, merge_responses, probe_servers
from hasys.manager.outages.tracker import STALE_STATUS_SECONDS, OutageTracker, Reachability
from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError, NotFound, Refused, Unavailable, Unknown
from hasys.util.certificate_validity import is_same_cluster
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as objects

log = logging.getLogger("hasys.manager")

WATCHED_KINDS = ("Group", *RESOURCE_KINDS, "Event", "Cluster")
ACCESS_KIND = "Access"
"""The kind that holds permissions."""
SERVER_REFRESH_SECONDS = 600.0
"""How often the stored list of servers is updated even if the status shows no change of the members."""
MIN_RETRY_SECONDS, MAX_RETRY_SECONDS = 1.0, 5.0
"""The limits of the backoff before reconnecting to a cluster."""
SCAN_INTERVAL_SECONDS = 3.0
"""How often the data directory is scanned for newly joined clusters."""
TICK_SECONDS = 0.25
"""How often the outage tracker is updated."""
OBJECTS_TIMEOUT_SECONDS = 5.0
"""How long a user's request waits for the cluster's objects after the manager has connected or reconnected."""
_CLUSTER_ID = re.compile(r"[a-z0-9][a-z0-9-]{0,62}")


class WatchedCluster:
    """One cluster: its API client, its current state and its outage tracker."""

    def __init__(
        self,
        directory: Path,
        clock: Callable[[], float],
        on_change: Callable[[], None],
        on_events: Sequence[EventListener],
    ) -> None:
        """Read the cluster's client.yaml in ``directory``. Raises ``ConfigRefused`` if that file is invalid."""
        self.id = directory.name
        self._directory = directory
        self.client = Client(load_context(directory))
        self.manager_name = _read_manager_name(self.client.context.certificate)
        """The name under which this manager is enrolled. Empty if it has another kind of certificate."""
        self._renewer = CertificateRenewer(self.client)
        self.state = ClusterState()
        self.last_contact: float | None = None
        """When a server last responded, on the monotonic clock."""
        self._leader_offset: float | None = None
        """The leader's wall clock minus the local monotonic clock, in seconds."""
        self.error = ""
        """The reason why no server responds. Empty while the cluster is reachable."""
        self.outages = OutageTracker(time.monotonic(), clock() - time.monotonic())
        self._last_majority_at = time.monotonic()
        """When the status stream last showed a majority."""
        self._member_addresses: dict[str, list[str]] = {}
        self._members_changed = asyncio.Event()
        self._objects_loaded = asyncio.Event()
        self._on_events = on_events
        self.on_groups: Sequence[GroupsListener] = ()
        self._clock = clock
        self._on_change = on_change

    @property
    def contact_age(self) -> float | None:
        """The seconds since a server last responded, or None if none has responded yet."""
        return None if self.last_contact is None else time.monotonic() - self.last_contact

    @property
    def leader_time(self) -> float | None:
        """The current time on the leader's clock, if known. Events carry this time, regardless of the local clock."""
        return None if self._leader_offset is None else time.monotonic() + self._leader_offset

    @property
    def clock_skew(self) -> float:
        """The seconds by which the leader's clock is ahead of the local wall clock."""
        return 0.0 if self.leader_time is None else self.leader_time - self._clock()

    @property
    def name(self) -> str:
        return self.state.name or self.client.context.cluster or self.id

    def rights(self, user: User) -> Permissions:
        """Return the permissions of a user in this cluster."""
        return self.state.rights(user.name, self.directory_groups(user))

    async def client_for_user(self, user: User, *, elevated: bool = False) -> Client:
        """Return a client whose requests run with the permissions of ``user``.

        Only a client that is ``elevated``, because the user has just authenticated, can act as an administrator.
        """
        groups = self.directory_groups(user)
        # Only the groups that an Access object names are sent, so without these objects the cluster would deny access.
        # If they do not arrive, the request is sent anyway, and its error gives the reason.
        if groups and not self.error:
            with suppress(TimeoutError):
                await asyncio.wait_for(self._objects_loaded.wait(), OBJECTS_TIMEOUT_SECONDS)
        return self.client.on_behalf(user.name, self.state.user_groups_with_permissions(groups), elevated=elevated)

    def directory_groups(self, user: User) -> tuple[str, ...]:
        """Return the user's directory groups, including the group of this manager's administrators."""
        groups = tuple(group for group in user.groups if not group.startswith(MANAGER_GROUP_PREFIX))
        is_in_own_group = user.administrator and self.manager_name
        return (*groups, manager_administrators_group(self.manager_name)) if is_in_own_group else groups

    async def follow(self) -> None:
        """Follow the cluster until cancelled. The task keeps reconnecting even if the cluster is down for days."""
        async with self.client, asyncio.TaskGroup() as tasks:
            tasks.create_task(self._run_with_retry(self._follow_status))
            tasks.create_task(self._run_with_retry(self._follow_objects))
            tasks.create_task(self._refresh_server_addresses())
            poller = UncommittedEventPoller(self.outages, lambda: self.state.event_cursor, self._on_listed_events)
            tasks.create_task(probe_servers(self.client, self._needs_probe, self._on_status, poller))
            tasks.create_task(self._track_outages())
            if self.manager_name:
                tasks.create_task(self._renewer.run())

    def _needs_probe(self) -> bool:
        return time.monotonic() - self._last_majority_at > STALE_STATUS_SECONDS

    async def _track_outages(self) -> None:
        while True:
            self.outages.tick(time.monotonic())
            await asyncio.sleep(TICK_SECONDS)

    async def _refresh_server_addresses(self) -> None:
        """Keep the stored server addresses up to date as members join and leave."""
        while True:
            self._members_changed.clear()
            delay = MAX_RETRY_SECONDS
            with suppress(HasysError, OSError):
                await keep_servers(self.client, self._directory)
                delay = SERVER_REFRESH_SECONDS
            with suppress(TimeoutError):
                await asyncio.wait_for(self._members_changed.wait(), delay)

    async def _follow_status(self) -> None:
        async for status in self.client.watch_status(changes_only=True, figures=True):
            if status.cluster.quorum:
                self._last_majority_at = time.monotonic()
            self._on_status(status)

    def _on_status(self, status: api.StatusResponse) -> None:
        """Process a complete status from the stream or from a probe."""
        self.last_contact, self.error = time.monotonic(), ""
        if self.outages.is_status_outdated(status, self.last_contact):
            return
        # The clock of a member without a majority may differ from the leader's clock, which dates the events.
        if status.cluster.HasField("time") and (status.cluster.quorum or self._leader_offset is None):
            self.outages.clock_offset = self._leader_offset = (
                status.cluster.time.ToNanoseconds() / 1e9 - self.last_contact
            )
        self.outages.observe(status, self.last_contact)
        if status.cluster.quorum:
            self._renewer.observe(status)
            self.state.apply_status(status, self.outages.serving_change_times())
            if (addresses := {node.name: list(node.addresses) for node in status.nodes}) != self._member_addresses:
                self._member_addresses = addresses
                self._members_changed.set()
        elif self.outages.reachability is not Reachability.MAJORITY:  # otherwise only this member is partitioned
            self.state.apply_status(
                merge_responses(self.outages.recent_responses()), self.outages.serving_change_times()
            )
        self._on_change()

    async def _follow_objects(self) -> None:
        """Watch the cluster's objects."""
        kinds = [*WATCHED_KINDS, "Manager", ACCESS_KIND]
        if not self.state.has_objects and self.outages.reachability is Reachability.NO_MAJORITY:
            await self._load_objects_without_quorum(kinds)
        first = True
        async for response in self.client.watch(kinds):
            if first:
                self._objects_loaded.clear()
                self.state.clear_objects()
            first = False
            events = self.state.apply_object_changes(response.changes, response.resource_version)
            if is_synced := any(change.type == api.WatchResponse.SYNCED for change in response.changes):
                self._objects_loaded.set()
            has_groups = is_synced or any(change.object.HasField("group") for change in response.changes)
            for listener in self.on_groups if has_groups and self._objects_loaded.is_set() else ():
                await listener(self)
            await self._announce(events)

    async def _on_listed_events(self, listed: Iterable[objects.Object]) -> None:
        changes = (api.Change(type=api.WatchResponse.ADDED, object=obj) for obj in listed)
        await self._announce(self.state.apply_object_changes(changes))

    async def _announce(self, events: list[objects.Event]) -> None:
        self._on_change()
        for listener in self._on_events if events else ():
            await listener(self, events)

    async def _load_objects_without_quorum(self, kinds: Sequence[str]) -> None:
        """Read the objects that one member has stored locally.

        A watch needs a majority. Without the Access objects, a manager that starts during an outage could not show the
        cluster to any user.
        """
        responses = [await self.client.list(kind, stale=True) for kind in kinds if kind != "Event"]
        self.state.apply_object_changes(
            api.Change(type=api.WatchResponse.ADDED, object=obj) for response in responses for obj in response.objects
        )
        self._objects_loaded.set()
        self._on_change()

    async def _run_with_retry(self, follow: Callable[[], Awaitable[None]]) -> None:
        """Run ``follow`` again with backoff whenever it ends or fails, and record why the cluster is unreachable."""
        delay, monotonic = MIN_RETRY_SECONDS, asyncio.get_running_loop().time
        while True:
            started = monotonic()
            try:
                await follow()
            except (Unavailable, Unknown, Refused) as error:
                # otherwise the cluster responds but has no majority
                if self.contact_age is None or self.contact_age > STALE_STATUS_SECONDS:
                    if str(error) != self.error:
                        log.warning("%s: %s", self.name, error)
                    self.error = str(error)
                    self._on_change()
            delay = (
                MIN_RETRY_SECONDS if monotonic() - started > MAX_RETRY_SECONDS else min(MAX_RETRY_SECONDS, delay * 2)
            )
            await asyncio.sleep(delay)


EventListener = Callable[[WatchedCluster, list[objects.Event]], Awaitable[None]]
GroupsListener = Callable[[WatchedCluster], Awaitable[None]]


class ClusterRegistry:
    """All clusters of this manager. A separate task follows each of them."""

    def __init__(self, directory: Path, clock: Callable[[], float]) -> None:
        self._directory = directory
        self._clock = clock
        self._clusters: dict[str, WatchedCluster] = {}
        self._tasks: dict[str, asyncio.Task[None]] = {}
        self._invalid: dict[Path, float] = {}
        """The directories with an invalid client.yaml, each with the modification time of that file."""
        self._add_lock = asyncio.Lock()
        """Held while a cluster directory is added, so that the scan and a join do not both add it."""
        self._listeners: set[asyncio.Event] = set()
        self.on_follow: Callable[[WatchedCluster], None] = lambda cluster: None
        """Called for each cluster before its first status arrives."""
        self.on_groups: list[GroupsListener] = []
        """Called when a cluster's groups are completely known and may have changed, before the events of the change."""
        self.on_events: list[EventListener] = []
        """The listeners for cluster events.

        Each listener receives every new event once per run of the manager, including the events from the time when the
        manager was down. If a listener raises a hasys error, the watch restarts and all listeners receive the cluster's
        events again. An event that a node reports without a leader arrives twice with the same ID: without a name, and
        later with one.
        """

    def __iter__(self) -> Iterator[WatchedCluster]:
        return iter(sorted(self._clusters.values(), key=lambda cluster: cluster.name))

    def find(self, cluster_id: str) -> WatchedCluster:
        """Return the cluster with this ID. Raises ``NotFound``."""
        if cluster_id not in self._clusters:
            raise NotFound(
                msg(
                    "manager_api.unknown_cluster",
                    "cluster {cluster!r} is not connected to this web manager",
                    cluster=cluster_id[:64],
                )
            )
        return self._clusters[cluster_id]

    async def follow_stored_clusters(self) -> None:
        """Start following the clusters that have already been joined."""
        await self._follow_new_clusters(at_start=True)

    async def run(self) -> None:
        """Follow every cluster that has a directory, including those joined later from the command line."""
        await self.follow_stored_clusters()
        while True:
            await asyncio.sleep(SCAN_INTERVAL_SECONDS)
            await self.follow_joined_clusters()

    async def follow_joined_clusters(self) -> None:
        """Start following the clusters that were joined from the command line since the last scan."""
        await self._follow_new_clusters(at_start=False)

    async def _follow_new_clusters(self, *, at_start: bool) -> None:
        async with self._add_lock:
            for directory, mtime in (await asyncio.to_thread(self._scan_directories)).items():
                if directory.name in self._clusters or self._invalid.get(directory) == mtime:
                    continue
                try:
                    self.follow_cluster(directory) if at_start else await self._follow_joined_cluster(directory)
                except HasysError as error:
                    self._invalid[directory] = mtime
                    log.error("%s", error)

    def _scan_directories(self) -> dict[Path, float]:
        """Return each cluster directory with the modification time of its client.yaml."""
        files = (path for path in sorted(self._directory.glob("*/client.yaml")) if not path.parent.name.startswith("."))
        return {path.parent: path.stat().st_mtime for path in files}

    def follow_cluster(self, directory: Path) -> WatchedCluster:
        """Start following the cluster in ``directory``. Raises ``ConfigRefused``."""
        cluster = WatchedCluster(directory, self._clock, self.notify_change, self.on_events)
        cluster.on_groups = self.on_groups
        self.on_follow(cluster)
        self._clusters[cluster.id] = cluster
        self._tasks[cluster.id] = asyncio.get_running_loop().create_task(cluster.follow(), name=f"cluster {cluster.id}")
        self.notify_change()
        return cluster

    async def remove(self, cluster_id: str) -> None:
        """Stop following a cluster and delete its directory, including the manager's key. Raises ``NotFound``."""
        cluster = self.find(cluster_id)
        await self._stop_task(cluster.id)
        del self._clusters[cluster_id]
        await asyncio.to_thread(shutil.rmtree, self._directory / cluster.id, ignore_errors=True)
        self.notify_change()

    async def close(self) -> None:
        for cluster_id in list(self._tasks):
            await self._stop_task(cluster_id)

    async def _stop_task(self, cluster_id: str) -> None:
        task = self._tasks.pop(cluster_id)
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)

    # ------------------------------------------------------------ change notification
    def notify_change(self) -> None:
        for listener in self._listeners:
            listener.set()

    def subscribe(self, listener: asyncio.Event) -> Callable[[], None]:
        """Set the event ``listener`` whenever a cluster changes. Return a function that cancels the subscription."""
        self._listeners.add(listener)
        return lambda: self._listeners.discard(listener)

    async def join(self, token: str) -> WatchedCluster:
        """Join a cluster with the token that ``hasys manager invite`` printed. Raises ``HasysError`` with one line."""
        async with self._add_lock:
            return await self._follow_joined_cluster(await join_manager(token, self._unused_directory_path))

    async def _follow_joined_cluster(self, directory: Path) -> WatchedCluster:
        """Start following a newly joined cluster.

        If the cluster is already followed, the new credentials replace the old ones. The cluster keeps
        its ID, so its history and the links to it remain valid.
        """
        context = load_context(directory)
        for existing in list(self._clusters.values()):
            if await _is_same_cluster(context, existing.client.context) and existing.id in self._tasks:
                break
        else:
            return self.follow_cluster(directory)
        await self._stop_task(existing.id)
        await asyncio.to_thread(_replace_directory, self._directory / existing.id, directory)
        return self.follow_cluster(self._directory / existing.id)

    def _unused_directory_path(self, name: str) -> Path:
        """Return an unused directory for a cluster with this name."""
        slug = re.sub(r"[^a-z0-9]+", "-", name.lower()).strip("-")[:50] or "cluster"
        candidates = (f"{slug}-{n}" if n > 1 else slug for n in range(1, 1000))
        directory = next(
            self._directory / candidate for candidate in candidates if not (self._directory / candidate).exists()
        )
        assert _CLUSTER_ID.fullmatch(directory.name)
        return directory


async def _is_same_cluster(new: Context, known: Context) -> bool:
    """Return whether new credentials are for a known cluster. Any CA can claim a cluster's ID, so that is no proof."""
    if not is_same_cluster(new.ca, known.ca):
        return False
    with suppress(HasysError, OSError, ValueError):  # The task that follows a cluster reports an unreadable file.
        if not _is_from_known_ca(new, known):  # After a CA replacement, a known server accepts the credentials.
            async with Client(replace(new, servers=known.servers, follow_leader=False)) as client:
                await client.list("Cluster", stale=True, timeout=OBJECTS_TIMEOUT_SECONDS)
        return True
    return False


def _is_from_known_ca(new: Context, known: Context) -> bool:
    files = new.certificate, new.ca, known.ca
    (own, *_), cas, known_cas = (x509.load_pem_x509_certificates(file.read_bytes()) for file in files)
    keys = [ca.public_key() for ca in known_cas]
    for ca in cas if all(ca.public_key() in keys for ca in cas) else ():
        with suppress(InvalidSignature, TypeError, ValueError):
            own.verify_directly_issued_by(ca)
            return own.public_key() == load_pem_private_key(new.key.read_bytes(), None).public_key()
    return False


def _read_manager_name(certificate_file: Path) -> str:
    with suppress(OSError, ValueError):  # The task that follows the cluster reports an unreadable certificate.
        subject = x509.load_pem_x509_certificate(certificate_file.read_bytes()).subject
        attributes = parse_subject(subject.rfc4514_string().encode())
        if attributes.get("OU") == MANAGER:
            return attributes.get("CN", "")
    return ""


def _replace_directory(old: Path, new: Path) -> None:
    """Replace ``old`` with ``new``. The temporary name starts with a dot, so the scan for clusters ignores it."""
    backup = old.with_name(f".left-{old.name}")
    shutil.rmtree(backup, ignore_errors=True)
    old.rename(backup)
    new.rename(old)
    shutil.rmtree(backup, ignore_errors=True)
