"""The manager's side: hands each notifier the settings for its cluster, together with the manager's own state."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Iterable

from hasys.api.schema.errors import Denied
from hasys.manager.calls import Asker
from hasys.manager.clusters import Cluster
from hasys.manager.notifier.coordinator import Coordinator
from hasys.manager.notifier.protocol import seal, unseal
from hasys.manager.notifier.registry import Entry, Registry, peer_key
from hasys.manager.telling.book import Book
from hasys.manager.v1 import manager_pb2 as pb

_NOTE_INTERVAL = 30.0
"""Seconds between two records of a notifier's last contact."""


class Notifiers:
    """Needs no session. A notifier proves its identity with the key of its invitation."""

    def __init__(self, registry: Registry, coordinator: Coordinator, book: Book, clusters: Iterable[Cluster]) -> None:
        self._registry = registry
        self._coordinator = coordinator
        self._book = book
        self._clusters = clusters
        self._noted: dict[Entry, float] = {}

    async def sync(self, request: pb.Sealed, asker: Asker) -> pb.Sealed:
        entries = await asyncio.to_thread(self._registry.entries)
        entry = next((one for one in entries if (one.cluster, one.name) == (request.cluster, request.name)), None)
        opened = None if entry is None else unseal(entry.key, request.content, pb.SyncRequest)
        if entry is None or opened is None:
            raise Denied(
                "the manager does not know this notifier: invite it again with 'hasys manager notifier invite'"
            )
        answer = pb.SyncResponse(reply_to=opened.nonce)
        cluster = next((one for one in self._clusters if one.id == entry.cluster), None)
        if entry.revoked:
            answer.settings.revoked = True
        elif cluster is not None:  # otherwise the manager is starting, or no longer follows the cluster
            peers = [one for one in entries if one.cluster == entry.cluster and not one.revoked]
            self._coordinator.learn(opened.state, time.monotonic())
            answer.state.CopyFrom(self._coordinator.state(cluster))
            answer.settings.CopyFrom(self._settings(entry.cluster, peers))
        if time.monotonic() >= self._noted.get(entry, 0.0):
            self._noted[entry] = time.monotonic() + _NOTE_INTERVAL
            await asyncio.to_thread(self._registry.note_contact, entry)
        return pb.Sealed(content=seal(entry.key, answer))

    def _settings(self, cluster: str, peers: list[Entry]) -> pb.NotifierSettings:
        """Select what applies to one cluster. A notifier never gets the secrets of another cluster's contacts."""
        rules = [
            one for one in self._book.rules.values() if not one.off and (not one.clusters or cluster in one.clusters)
        ]
        used = {contact for rule in rules for contact in rule.contacts}
        # Heartbeats and daily messages show that the manager runs, so a notifier must not send them.
        contacts = [
            one for one in self._book.contacts.values() if one.id in used and not (one.off or one.HasField("heartbeat"))
        ]
        made = pb.NotifierSettings(
            contacts=contacts, rules=rules, peers={one.name: one.port for one in peers}, peer_key=peer_key(peers),
            silences=[one for one in self._book.silences.values() if one.cluster in ("", cluster)],
        )  # fmt: skip
        for contact in made.contacts:
            contact.ClearField("daily")
        return made
