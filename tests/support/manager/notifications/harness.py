"""A harness that runs the notification dispatcher in virtual time, with fake clusters and a recording sender."""

from __future__ import annotations

from dataclasses import dataclass, field
from pathlib import Path

import pytest

from hasys.manager.cluster_state import ClusterState
from hasys.manager.database import Database
from hasys.manager.notifications.channels import SendError
from hasys.manager.notifications.contacts import SecretCipher
from hasys.manager.notifications.dispatcher import Dispatcher
from hasys.manager.notifications.message_format import Message
from hasys.manager.notifications.state import NotificationState
from hasys.manager.outages.tracker import OutageTracker
from hasys.manager.v1 import manager_pb2 as pb
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as objects
from tests.support.manager.notifications.event_builders import MONDAY

NOON = MONDAY + 12 * 3600


@dataclass(eq=False)
class FakeCluster:
    """The part of a watched cluster that the dispatcher uses."""

    id: str = "c1"
    name: str = "factory"
    clock_skew: float = 0.0
    error: str = ""
    """The reason why the cluster is unreachable. While this is empty, every step delivers ``status``."""
    state: ClusterState = field(default_factory=ClusterState)
    outages: OutageTracker = field(default_factory=lambda: OutageTracker(0.0, 0.0))
    status: api.StatusResponse = field(default_factory=lambda: api.StatusResponse(cluster=api.ClusterView(quorum=True)))

    def set_groups(self, *groups: api.GroupView) -> None:
        self.status = api.StatusResponse(cluster=api.ClusterView(quorum=True), groups=groups)
        self.state.apply_status(self.status)

    def step(self, now: float) -> None:
        if self.error:
            self.outages.tick(now)
        else:
            self.outages.observe(self.status, now)
            self.state.apply_status(self.status)


def mail_contact(contact_id: str = "kim", **overrides: object) -> pb.Contact:
    channel = pb.Mail(
        server="mail.example", security="starttls", sender="hasys@example.com", recipients=["kim@example.com"]
    )
    return pb.Contact(**{"id": contact_id, "name": contact_id, "language": "en", "mail": channel, **overrides})  # type: ignore[arg-type]


class NotificationHarness:
    """A dispatcher in virtual time. ``await harness.advance(60)`` runs one pass per second, as the manager does."""

    def __init__(self, database: Database, directory: Path) -> None:
        self.now = NOON
        self.monotonic = 1000.0
        self.clusters = [FakeCluster()]
        self.sent: list[tuple[str, Message]] = []
        self.send_error = ""
        """If not empty, every send fails with this error."""
        self.database = database
        self._directory = directory

    async def start(self) -> None:
        """Start the dispatcher. Calling this again simulates a restart after a crash: all in-memory state is lost."""
        for cluster in self.clusters:
            cluster.outages = OutageTracker(self.monotonic, self.now - self.monotonic)
        self.store = NotificationState(self.database, SecretCipher(self._directory / "key"))
        await self.store.load()
        self.dispatcher = Dispatcher(self.store, self.clusters, lambda: self.now, lambda: self.monotonic, self._send)  # type: ignore[arg-type]

    async def _send(self, contact: pb.Contact, message: Message) -> str:
        if self.send_error:
            raise SendError(self.send_error)
        self.sent.append((contact.id, message))
        return "250 OK"

    async def publish(self, *events: objects.Event) -> None:
        """Deliver events from the first cluster to the dispatcher."""
        await self.dispatcher.on_events(self.clusters[0], events)  # type: ignore[arg-type]

    async def receive(self, *events: objects.Event) -> list[objects.Event]:
        """Deliver events through the state of the first cluster, and return those that it has passed on."""
        changes = [api.Change(object=objects.Object(event=event)) for event in events]
        await self.publish(*(passed := self.clusters[0].state.apply_object_changes(changes)))
        return passed

    async def advance(self, seconds: float, step: float = 1.0) -> None:
        """Advance both clocks by ``seconds`` and run one dispatcher pass every ``step`` seconds."""
        for _ in range(int(seconds / step)):
            self.now += step
            self.monotonic += step
            for cluster in self.clusters:
                cluster.step(self.monotonic)
            await self.dispatcher.run_once()
            await self.dispatcher.wait_idle()

    def take_subjects(self) -> list[str]:
        """Return the subjects of the messages that were sent since the last call."""
        subjects, self.sent = [message.subject for _, message in self.sent], []
        return subjects


@pytest.fixture
async def world(database: Database, tmp_path: Path) -> NotificationHarness:
    """Return a running dispatcher whose contact ``kim`` has the default rule."""
    result = NotificationHarness(database, tmp_path)
    await result.start()
    result.store.put_contact(mail_contact())
    result.store.put_rule(pb.Rule(id="r1", contacts=["kim"], grade="Warning"))
    await result.advance(1)
    return result
