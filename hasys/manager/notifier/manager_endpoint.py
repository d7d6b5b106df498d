"""The manager's side of the protocol. It sends each notifier its cluster's settings and the manager's own state."""

import asyncio
import time
from collections.abc import Collection, Iterable

from hasys.api.schema.errors import Denied
from hasys.manager.cluster_registry import WatchedCluster
from hasys.manager.notifications.contacts import without_secrets
from hasys.manager.notifications.state import NotificationState
from hasys.manager.notifier.protocol import seal, unseal
from hasys.manager.notifier.registry import NotifierEntry, NotifierRegistry, derive_peer_key
from hasys.manager.notifier.sender_selection import SenderCoordinator
from hasys.manager.rpc_dispatch import Requester
from hasys.manager.v1 import manager_pb2 as pb
from hasys.model.coded_messages import msg

_CONTACT_RECORD_SECONDS = 30.0
"""The minimum interval between two updates of a notifier's last contact time."""
_ORIGINAL_CHANNELS = ("mail", "service", "webhook", "syslog", "trap", "heartbeat")
"""The channels of a notifier before version 0.4, which does not list them."""


class Notifiers:
    """The ``Notifiers`` service, from which fallback notifiers fetch their settings and the manager's state.

    It needs no session, because a notifier authenticates with its invitation's key.
    """

    def __init__(
        self,
        registry: NotifierRegistry,
        coordinator: SenderCoordinator,
        store: NotificationState,
        clusters: Iterable[WatchedCluster],
    ) -> None:
        self._registry = registry
        self._coordinator = coordinator
        self._store = store
        self._clusters = clusters
        self._next_record_at: dict[NotifierEntry, float] = {}

    async def sync(self, request: pb.Sealed, requester: Requester) -> pb.Sealed:
        entries = await asyncio.to_thread(self._registry.entries)
        entry = next((item for item in entries if (item.cluster, item.name) == (request.cluster, request.name)), None)
        sync_request = None if entry is None else unseal(entry.key, request.content, pb.SyncRequest)
        if entry is None or sync_request is None:
            raise Denied(
                msg(
                    "fallback_notifier.not_registered",
                    "this notifier is not registered with the web manager; invite it again with 'hasys manager "
                    "notifier invite'",
                )
            )
        response = pb.SyncResponse(reply_to=sync_request.nonce)
        cluster = next((item for item in self._clusters if item.id == entry.cluster), None)
        if entry.revoked:
            response.settings.revoked = True
        elif cluster is not None:  # otherwise the manager is starting, or no longer follows the cluster
            peers = [item for item in entries if item.cluster == entry.cluster and not item.revoked]
            self._coordinator.record_peer_state(sync_request.state, time.monotonic())
            response.state.CopyFrom(self._coordinator.state(cluster))
            response.settings.CopyFrom(self._settings_for_cluster(entry.cluster, peers))
            _withhold_secrets(response.settings, sync_request.channels or _ORIGINAL_CHANNELS)
        if time.monotonic() >= self._next_record_at.get(entry, 0.0):
            self._next_record_at[entry] = time.monotonic() + _CONTACT_RECORD_SECONDS
            await asyncio.to_thread(self._registry.record_last_seen, entry)
        return pb.Sealed(content=seal(entry.key, response))

    def _settings_for_cluster(self, cluster: str, peers: list[NotifierEntry]) -> pb.NotifierSettings:
        """Return the settings that apply to one cluster.

        A notifier never gets the secrets of another cluster's contacts.
        """
        # Heartbeats and daily reports show that the manager is running, so a notifier must not send them.
        contacts, rules = self._store.alerted_contacts(cluster), self._store.rules_of_cluster(cluster)
        settings = pb.NotifierSettings(
            contacts=contacts, rules=rules, peers={item.name: item.port for item in peers},
            peer_key=derive_peer_key(peers),
            silences=[item for item in self._store.silences.values() if item.cluster in ("", cluster)],
        )  # fmt: skip
        for contact in settings.contacts:
            contact.ClearField("daily")
        return settings


def _withhold_secrets(settings: pb.NotifierSettings, known_channels: Collection[str]) -> None:
    """Remove the secrets that the notifier would not recognize, and would therefore store unencrypted.

    The contacts stay, because notifiers whose contacts differ send every alert twice.
    """
    for contact in settings.contacts:
        if contact.WhichOneof("way") not in known_channels:
            contact.CopyFrom(without_secrets(contact))
