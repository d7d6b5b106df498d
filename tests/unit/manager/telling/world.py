"""A manager that tells, in a time of its own: clusters are told here, and messages are kept."""

from __future__ import annotations

from dataclasses import dataclass, field
from pathlib import Path

from hasys.manager.database import Database
from hasys.manager.outages.tracker import OutageTracker
from hasys.manager.picture import Picture
from hasys.manager.telling.book import Book
from hasys.manager.telling.contacts import Vault
from hasys.manager.telling.teller import Teller
from hasys.manager.telling.ways import NotSent
from hasys.manager.telling.wording import Message
from hasys.manager.v1 import manager_pb2 as pb
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as objects
from tests.unit.manager.telling.happenings import MONDAY

NOON = MONDAY + 12 * 3600


@dataclass(eq=False)
class FakeCluster:
    """What the teller sees of a cluster."""

    id: str = "c1"
    name: str = "factory"
    ahead: float = 0.0
    trouble: str = ""
    """Why no server answers. While it is empty, ``status`` arrives at every step."""
    picture: Picture = field(default_factory=Picture)
    outages: OutageTracker = field(default_factory=lambda: OutageTracker(0.0, 0.0))
    status: api.StatusResponse = field(default_factory=lambda: api.StatusResponse(cluster=api.ClusterView(quorum=True)))

    def show(self, *groups: api.GroupView) -> None:
        self.status = api.StatusResponse(cluster=api.ClusterView(quorum=True), groups=groups)
        self.picture.see(self.status)

    def step(self, now: float) -> None:
        if self.trouble:
            self.outages.tick(now)
        else:
            self.outages.see(self.status, now)
            self.picture.see(self.status)


def mail(key: str = "kim", **parts: object) -> pb.Contact:
    way = pb.Mail(
        server="mail.example", security="starttls", sender="hasys@example.com", recipients=["kim@example.com"]
    )
    return pb.Contact(**{"id": key, "name": key, "language": "en", "mail": way, **parts})  # type: ignore[arg-type]


class World:
    """``await world.pass_time(60)``: a turn for each second, as the manager has them."""

    def __init__(self, database: Database, folder: Path) -> None:
        self.now = NOON
        self.monotonic = 1000.0
        self.clusters = [FakeCluster()]
        self.sent: list[tuple[str, Message]] = []
        self.refusal = ""
        """What the other side says instead of taking a message."""
        self.database = database
        self._folder = folder

    async def start(self) -> None:
        """Also after the manager was killed: what only its memory had is gone."""
        for cluster in self.clusters:
            cluster.outages = OutageTracker(self.monotonic, self.now - self.monotonic)
        self.book = Book(self.database, Vault(self._folder / "key"))
        await self.book.load()
        self.teller = Teller(self.book, self.clusters, lambda: self.now, lambda: self.monotonic, self._send)  # type: ignore[arg-type]

    async def _send(self, contact: pb.Contact, message: Message) -> str:
        if self.refusal:
            raise NotSent(self.refusal)
        self.sent.append((contact.id, message))
        return "250 OK"

    async def tell(self, *events: objects.Event) -> None:
        await self.teller.told(self.clusters[0], events)  # type: ignore[arg-type]

    async def pass_time(self, seconds: float, step: float = 1.0) -> None:
        for _ in range(int(seconds / step)):
            self.now += step
            self.monotonic += step
            for cluster in self.clusters:
                cluster.step(self.monotonic)
            await self.teller.turn()
            await self.teller.idle()

    def subjects(self) -> list[str]:
        """Of what was sent since the last call."""
        told, self.sent = [message.subject for _, message in self.sent], []
        return told
