"""A harness that runs the notification dispatcher in virtual time, with scripted statuses and a recording sender."""

from collections.abc import Callable
from contextlib import AbstractContextManager
from copy import deepcopy
from pathlib import Path
from tempfile import TemporaryDirectory
from types import SimpleNamespace
from unittest.mock import patch

import pytest

from hasys.manager import cluster_registry
from hasys.manager.cluster_registry import WatchedCluster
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
from tests.support.manager.registry import Registry, write_credentials

NOON = MONDAY + 12 * 3600


class ScriptedCluster(WatchedCluster):
    """The watched cluster ``c1`` on the harness's clocks. The test supplies the statuses that its stream delivers."""

    def __init__(self, clock: Callable[[], float], monotonic: Callable[[], float]) -> None:
        self._monotonic = monotonic
        with self._at(monotonic()), TemporaryDirectory() as directory:
            super().__init__(write_credentials(Path(directory) / "c1", "factory"), clock, lambda: None, [])
        self.status = api.StatusResponse(cluster=api.ClusterView(quorum=True))
        """What every step delivers, unless ``error`` says why the cluster is unreachable."""
        self.ahead = 0.0
        """The seconds by which the clock of the cluster is ahead of the manager's."""

    @staticmethod
    def _at(monotonic: float) -> AbstractContextManager[object]:
        return patch.object(cluster_registry, "time", SimpleNamespace(monotonic=lambda: monotonic))

    @property
    def leader_time(self) -> float | None:
        with self._at(self._monotonic()):
            return super().leader_time

    def restart(self) -> None:
        """Forget the observed outages and the time of the leader."""
        self.outages = OutageTracker(self._monotonic(), self._clock() - self._monotonic())
        self._leader_offset = None

    def deliver(self, status: api.StatusResponse, monotonic: float) -> None:
        with self._at(monotonic):
            self._on_status(status)

    def set_groups(self, *groups: api.GroupView) -> None:
        self.status = api.StatusResponse(cluster=api.ClusterView(quorum=True), groups=groups)
        self.step()

    def step(self) -> None:
        if not self.error:
            status = deepcopy(self.status)
            status.cluster.time.FromMicroseconds(round((self._clock() + self.ahead) * 1e6))
            self.deliver(status, self._monotonic())
        self.outages.tick(self._monotonic())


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
        self.cluster = ScriptedCluster(lambda: self.now, lambda: self.monotonic)
        self.clusters = Registry(directory, lambda: self.now)
        self.clusters.put(self.cluster)
        self.sent: list[tuple[str, Message]] = []
        self.send_error = ""
        """If not empty, every send fails with this error."""
        self.database = database
        self._directory = directory

    async def start(self) -> None:
        """Start the dispatcher. Calling this again simulates a restart after a crash: all in-memory state is lost."""
        self.cluster.restart()
        self.store = NotificationState(self.database, SecretCipher(self._directory / "key"))
        await self.store.load()
        self.dispatcher = Dispatcher(self.store, self.clusters, lambda: self.now, lambda: self.monotonic, self._send)

    async def _send(self, contact: pb.Contact, message: Message) -> str:
        if self.send_error:
            raise SendError(self.send_error)
        self.sent.append((contact.id, message))
        return "250 OK"

    async def publish(self, *events: objects.Event) -> None:
        """Deliver events from the cluster to the dispatcher."""
        await self.dispatcher.on_events(self.cluster, events)

    async def receive(self, *events: objects.Event) -> list[objects.Event]:
        """Deliver events through the state of the cluster, and return those that it has passed on."""
        changes = [api.Change(object=objects.Object(event=event)) for event in events]
        await self.publish(*(passed := self.cluster.state.apply_object_changes(changes)))
        return passed

    async def advance(self, seconds: float, step: float = 1.0) -> None:
        """Advance both clocks by ``seconds`` and run one dispatcher pass every ``step`` seconds."""
        for _ in range(int(seconds / step)):
            self.now += step
            self.monotonic += step
            self.cluster.step()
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
