"""The process of a manager: its parts, put together, and the server around them."""

from __future__ import annotations

import asyncio
import logging
import os
import socket
import time
from collections.abc import AsyncIterator, Callable, Coroutine, Mapping
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from functools import partial
from importlib.resources import files
from pathlib import Path

import uvicorn

from hasys.files import replace_file
from hasys.manager.accounts import Accounts
from hasys.manager.acknowledging import Acknowledgements as Acknowledged
from hasys.manager.calls import Asker, Needs, methods, table
from hasys.manager.certificate import Served
from hasys.manager.clusters import Clusters
from hasys.manager.database import Database
from hasys.manager.demo import GUEST, Demo, admit_guest
from hasys.manager.home import Home
from hasys.manager.live import sees
from hasys.manager.notifier.coordinator import MANAGER, Coordinator
from hasys.manager.notifier.registry import Registry
from hasys.manager.notifier.service import Notifiers
from hasys.manager.outages.log import OutageLog
from hasys.manager.past.events import Events
from hasys.manager.past.figures import Figures as KeptFigures
from hasys.manager.past.keeping import Keeping
from hasys.manager.past.recorder import Recorder
from hasys.manager.routes import Routes
from hasys.manager.services import clusters as services
from hasys.manager.services.acknowledgements import Acknowledgements
from hasys.manager.services.door import Door, Own
from hasys.manager.services.figures import Figures
from hasys.manager.services.manifests import Manifests
from hasys.manager.services.modules import Modules
from hasys.manager.services.notifications import Notifications
from hasys.manager.services.past import Past
from hasys.manager.services.people import People
from hasys.manager.sessions import Sessions
from hasys.manager.signon import SignOn
from hasys.manager.telling.book import Book
from hasys.manager.telling.contacts import Vault
from hasys.manager.telling.teller import Teller
from hasys.manager.v1 import manager_pb2 as pb
from hasys.model.errors import Refused, Unavailable
from hasys.notify import READY, Notifier, left_open

PORT = 7443
OPERATORS = ("Operator", "Editor", "Administrator")
"""Roles of those who may move a group."""


@dataclass(frozen=True, slots=True)
class Settings:
    """What ``hasys manager run`` was given."""

    home: Home
    address: str = "0.0.0.0"  # noqa: S104  (a page for a network)
    port: int = PORT
    database: str = ""
    """URL; empty: a file in the home."""
    certificate: tuple[Path, Path] | None = None
    """Of the page, with its key; None: one that it makes itself."""
    proxy: str = ""
    """A reverse proxy on another machine, whose word counts on where browsers are."""

    @property
    def url(self) -> str:
        """What people type."""
        everywhere = self.address in ("0.0.0.0", "::")  # noqa: S104
        host = socket.gethostname() if everywhere else f"[{self.address}]" if ":" in self.address else self.address
        return f"https://{host}:{self.port}"


class Manager:
    """The parts of the process and how they know of each other."""

    def __init__(self, settings: Settings, database: Database, vault: Vault, given: Mapping[str, int]) -> None:
        sign_on = SignOn(settings.home.sign_on)
        self.accounts = Accounts(database, time.time, time.monotonic, sign_on.ask)
        self.sessions = Sessions(database, time.time, time.monotonic)
        self.clusters = Clusters(settings.home.clusters, time.time)
        events, keeping = Events(database), Keeping(database)
        self._outages = OutageLog(database, self.clusters)
        self.clusters.on_follow = self._outages.restore
        self._recorder = Recorder(events, keeping, self.clusters, time.time, self._outages)
        self._figures = KeptFigures(database, self.clusters, time.time)
        self._book = Book(database, vault)
        self._teller = Teller(self._book, self.clusters)
        self.clusters.on_events += [self._recorder.told, self._teller.told]
        coordinator = Coordinator(MANAGER, self._teller, self.clusters, time.monotonic)
        self._acknowledged = Acknowledged(database, self.clusters, time.time)
        self._demo = Demo(given["demo"], self.clusters.changed) if "demo" in given else None
        guest = (GUEST, os.environ.get("HASYS_DEMO", "")) if self._demo is not None else ("", "")
        accounts, sessions, clusters = self.accounts, self.sessions, self.clusters
        operates = partial(_operates, clusters)
        self.methods = table(
            methods(Door(accounts, sessions, sign_on, guest), Needs.NOBODY),
            methods(Notifiers(Registry(settings.home), coordinator, self._book, clusters), Needs.NOBODY),
            methods(Own(accounts, sessions), Needs.PERSON),
            methods(People(accounts, sessions, clusters, sign_on), Needs.ADMINISTRATOR),
            methods(services.Clusters(clusters, accounts), Needs.ADMINISTRATOR, list=Needs.PERSON),
            methods(Manifests(), Needs.PERSON),
            methods(Modules(), Needs.PERSON),
            methods(
                Past(
                    events, keeping, clusters, accounts, sees, self._acknowledged.of, self._outages,
                    self._recorder.is_behind,
                ),
                Needs.PERSON, keep=Needs.ADMINISTRATOR,
            ),
            methods(Acknowledgements(self._acknowledged, events, clusters, accounts), Needs.PERSON),
            methods(Figures(self._figures, events, clusters, time.time, sees, self._outages), Needs.PERSON),
            methods(
                Notifications(self._teller, clusters, accounts, sees, operates), Needs.ADMINISTRATOR,
                silences=Needs.PERSON, silence=Needs.PERSON, end_silence=Needs.PERSON,
            ),
            methods(self._demo, Needs.PERSON) if self._demo is not None else (),
        )  # fmt: skip

    def more(self, message: pb.Live) -> None:
        """What browsers are told besides the clusters."""
        message.trouble = self._recorder.trouble
        if self._demo is not None:
            message.stage.CopyFrom(self._demo.stage)

    @asynccontextmanager
    async def running(self, *others: Callable[[], Coroutine[None, None, None]]) -> AsyncIterator[None]:
        """Clusters are followed, events written and told; ``others`` run beside that."""
        await self.sessions.load()
        await self._book.load()
        await self._outages.load()
        await self._acknowledged.load()
        await self.clusters.load()  # before the teller, which forgets the alerts of every cluster that it does not find
        parts = {
            "clusters": self.clusters.run, "events": self._recorder.run, "notifications": self._teller.run,
            "acknowledgements": self._acknowledged.run, "figures": self._figures.run, "outages": self._outages.run,
        }  # fmt: skip
        if self._demo is not None:
            await admit_guest(self.accounts)
            parts["demo"] = self._demo.follow
        tasks = [asyncio.create_task(run(), name=name) for name, run in parts.items()]
        tasks += [asyncio.create_task(run()) for run in others]
        try:
            yield
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)
            await self._teller.close()
            with suppress(Unavailable):
                await self._outages.save()
                await self._figures.save()
            await self.clusters.close()


async def serve(settings: Settings, say: Callable[[str], None]) -> None:
    """Until a signal ends it. ``say`` tells people where the page is. Raises ``Refused``."""
    settings.home.make()
    pair = settings.certificate or settings.home.certificate()
    given = left_open()
    listening = socket.socket(fileno=given["page"]) if "page" in given else _listen(settings)
    database = await asyncio.to_thread(Database, settings.database or settings.home.database)
    vault = await asyncio.to_thread(Vault, settings.home.folder / "notifications.key")
    manager = Manager(settings, database, vault, given)
    page = Path(str(files("hasys.manager") / "page"))
    routes = Routes(
        manager.accounts, manager.sessions, manager.clusters, manager.methods, time.time, page, manager.more
    )
    config = uvicorn.Config(
        routes.app(), log_config=None, access_log=False, server_header=False, lifespan="off",
        ssl_certfile=str(pair[0]), ssl_keyfile=str(pair[1]), timeout_graceful_shutdown=1,
        forwarded_allow_ips=["127.0.0.1", "::1", *filter(None, (settings.proxy,))],
    )  # fmt: skip
    logging.getLogger("uvicorn.error").setLevel(logging.WARNING)  # each browser that opens the page is no news
    logging.getLogger("uvicorn.error").addFilter(lambda record: not record.getMessage().startswith("Cancel "))
    config.load()
    assert config.ssl is not None
    certificate = Served(config.ssl, pair, own=settings.certificate is None)
    try:
        async with manager.running(certificate.keep):
            replace_file(settings.home.page_address, f"{settings.url}\n".encode())
            say(f"hasys manager: {settings.url}")
            if link := await manager.accounts.first_link():
                say(f"The first administrator enters here, once: {settings.url}/enter#{link}")
            Notifier.from_environment().say(READY)
            await uvicorn.Server(config).serve(sockets=[listening])
    finally:
        database.close()


async def _operates(clusters: Clusters, asker: Asker, cluster: str, group: str) -> bool:
    """The cluster says what somebody is in a group; one that does not know persons lets all do what the manager may."""
    status = await clusters.find(cluster).client_for(asker.known).status(group)
    return any(view.name == group and view.role in ("", *OPERATORS) for view in status.groups)


def _listen(settings: Settings) -> socket.socket:
    """Taken before anything else is done. Raises ``Refused``."""
    family = socket.AF_INET6 if ":" in settings.address else socket.AF_INET
    made = socket.socket(family, socket.SOCK_STREAM)
    made.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    try:
        made.bind((settings.address, settings.port))
        made.listen()  # so that whoever is quick waits instead of being refused
    except OSError as error:
        made.close()
        raise Refused(
            f"cannot listen on {settings.address} port {settings.port}: {error.strerror}: see --listen"
        ) from None
    return made
