"""The manager process: assemble its components and run the HTTPS server."""

import asyncio
import logging
import os
import socket
import time
from collections.abc import AsyncIterator, Callable, Coroutine, Mapping, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from functools import partial
from importlib.resources import files
from pathlib import Path

import uvicorn

from hasys.api.schema.prose_fields import set_prose
from hasys.linux.sd_notify import READY, Notifier, inherited_fds
from hasys.manager import damage
from hasys.manager.acknowledgements import AcknowledgementStore
from hasys.manager.auth.accounts import AccountStore
from hasys.manager.auth.second_factors import SecondFactorStore
from hasys.manager.auth.sessions import SessionStore
from hasys.manager.auth.sso import SingleSignOn
from hasys.manager.certificate import CertificateReloader, check_certificate
from hasys.manager.cluster_registry import ClusterRegistry
from hasys.manager.data_directory import DataDirectory
from hasys.manager.database import Database
from hasys.manager.demo import GUEST_USER, Demo, create_guest_user
from hasys.manager.grant_audit import GrantAudit
from hasys.manager.history.event_store import EventStore
from hasys.manager.history.missed_outages import MissedOutages
from hasys.manager.history.node_metrics import NodeMetricsStore
from hasys.manager.history.recorder import EventRecorder
from hasys.manager.history.retention_period_setting import RetentionPolicy
from hasys.manager.listener import listen
from hasys.manager.live_updates import visible_groups_predicate
from hasys.manager.notifications.business_group_references import BusinessGroupReferences
from hasys.manager.notifications.contacts import SecretCipher
from hasys.manager.notifications.dispatcher import Dispatcher
from hasys.manager.notifications.state import NotificationState
from hasys.manager.notifier.manager_endpoint import Notifiers
from hasys.manager.notifier.registry import NotifierRegistry
from hasys.manager.notifier.sender_selection import MANAGER_SENDER, SenderCoordinator
from hasys.manager.outages.outage_store import OutageLog
from hasys.manager.routes import Routes
from hasys.manager.rpc_dispatch import AccessLevel, Requester, build_method_table, service_methods
from hasys.manager.services import clusters as services
from hasys.manager.services.acknowledgements import Acknowledgements
from hasys.manager.services.history import Past
from hasys.manager.services.login import Door, Own
from hasys.manager.services.manifests import Manifests
from hasys.manager.services.modules import Modules
from hasys.manager.services.node_metrics import Figures
from hasys.manager.services.notifications import Notifications
from hasys.manager.services.second_factor import SecondFactor
from hasys.manager.services.setup import Setup
from hasys.manager.services.users import People
from hasys.manager.v1 import manager_pb2 as pb
from hasys.model.coded_messages import msg
from hasys.model.errors import Unavailable
from hasys.util.files import replace_file

DEFAULT_PORT = 7443
OPERATOR_ROLES = ("Operator", "Editor", "Administrator")
"""The roles that may move a group."""


@dataclass(frozen=True, slots=True)
class ManagerSettings:
    """The options of ``hasys manager run``."""

    data_dir: DataDirectory
    address: str = "0.0.0.0"  # noqa: S104  # users connect from other machines
    port: int = DEFAULT_PORT
    database: str = ""
    """The database URL. Empty selects the SQLite file in the data directory."""
    certificate: tuple[Path, Path] | None = None
    """The paths of the TLS certificate and its key. None selects a self-signed certificate."""
    proxy: str = ""
    """The address of a reverse proxy on another machine that is trusted to report the addresses of clients."""
    hostname: str = ""
    """The name by which users reach the manager. Empty derives it from the address."""

    @property
    def url(self) -> str:
        """The URL at which users reach the web interface."""
        is_wildcard = self.address in ("0.0.0.0", "::")  # noqa: S104
        host = socket.gethostname() if is_wildcard else f"[{self.address}]" if ":" in self.address else self.address
        return f"https://{self.hostname or host}:{self.port}"


class Manager:
    """Creates the components of the manager and connects them."""

    def __init__(
        self, settings: ManagerSettings, database: Database, vault: SecretCipher, descriptors: Mapping[str, int]
    ) -> None:
        self._database = database
        sign_on = SingleSignOn(settings.data_dir.sign_on_file)
        self.accounts = AccountStore(database, time.time, time.monotonic, sign_on.authenticate)
        self.sessions = SessionStore(database, time.time, time.monotonic)
        self.second_factors = SecondFactorStore(database, vault, time.time, time.monotonic)
        self.clusters = ClusterRegistry(settings.data_dir.clusters_dir, time.time)
        events, retention = EventStore(database), RetentionPolicy(database)
        self._outages = OutageLog(database, self.clusters)
        self.clusters.on_follow = self._outages.restore_tracker
        self._recorder = EventRecorder(events, retention, self.clusters, time.time, self._outages)
        self._missed_outages = MissedOutages(events, self._outages, self._recorder.complete_clusters)
        self._metrics = NodeMetricsStore(database, self.clusters, time.time)
        self._notifications = NotificationState(database, vault)
        self.dispatcher = Dispatcher(self._notifications, self.clusters)
        self.dispatcher.history = self._recorder
        self.clusters.on_events += [self.dispatcher.on_events, self._recorder.on_events]
        self._references = BusinessGroupReferences(database, self._notifications, self.clusters, self.accounts.audit)
        self.clusters.on_groups.append(self._references.on_groups)
        coordinator = SenderCoordinator(MANAGER_SENDER, self.dispatcher, self.clusters, time.monotonic)
        self._acknowledgements = AcknowledgementStore(database, self.clusters, time.time)
        self._demo = Demo(descriptors["demo"], self.clusters.notify_change) if "demo" in descriptors else None
        guest = (GUEST_USER, os.environ.get("HASYS_DEMO", "")) if self._demo is not None else ("", "")
        accounts, sessions, clusters = self.accounts, self.sessions, self.clusters
        can_operate = partial(_can_operate, clusters)
        people = People(accounts, sessions, clusters, sign_on)
        self.revoker, self.grant_audit = people.revoker, GrantAudit(database)
        self.clusters.on_events.append(self.grant_audit.on_events)
        self.has_current_accounts = True
        """False on a snapshot of the database, in which a missing account may only be newer than the snapshot."""
        notifiers = NotifierRegistry(settings.data_dir)
        notifications = Notifications(
            self.dispatcher, clusters, accounts, visible_groups_predicate, can_operate, notifiers.statuses
        )
        self.methods = build_method_table(
            service_methods(Door(accounts, sessions, self.second_factors, sign_on, guest), AccessLevel.ANONYMOUS),
            service_methods(
                Notifiers(notifiers, coordinator, self._notifications, clusters),
                AccessLevel.ANONYMOUS,
            ),
            service_methods(
                Setup(settings.data_dir, notifications, self._notifications, clusters, accounts), AccessLevel.ANONYMOUS
            ),
            service_methods(Own(accounts, sessions, self.second_factors), AccessLevel.OWN_ACCOUNT),
            service_methods(
                SecondFactor(accounts, sessions, self.second_factors),
                AccessLevel.OWN_ACCOUNT,
                disable=AccessLevel.CONFIRMED_USER,
                replace_recovery_codes=AccessLevel.CONFIRMED_USER,
                reset=AccessLevel.CONFIRMED_ADMINISTRATOR,
                set_policy=AccessLevel.CONFIRMED_ADMINISTRATOR,
            ),
            service_methods(
                people,
                AccessLevel.CONFIRMED_ADMINISTRATOR,  # Control of an account gives its rights in the clusters.
                list=AccessLevel.ADMINISTRATOR,
                log=AccessLevel.ADMINISTRATOR,
            ),
            service_methods(
                services.Clusters(clusters, accounts), AccessLevel.CONFIRMED_ADMINISTRATOR, list=AccessLevel.USER
            ),
            service_methods(Manifests(), AccessLevel.USER),
            service_methods(Modules(), AccessLevel.USER),
            service_methods(
                Past(
                    events,
                    retention,
                    clusters,
                    accounts,
                    visible_groups_predicate,
                    self._acknowledgements.get,
                    self._outages,
                    self._recorder.is_behind,
                ),
                AccessLevel.USER,
                keep=AccessLevel.ADMINISTRATOR,
                get_selection=AccessLevel.ADMINISTRATOR,
                set_selection=AccessLevel.ADMINISTRATOR,
            ),
            service_methods(Acknowledgements(self._acknowledgements, events, clusters, accounts), AccessLevel.USER),
            service_methods(
                Figures(self._metrics, events, clusters, time.time, visible_groups_predicate, self._outages),
                AccessLevel.USER,
            ),
            service_methods(
                notifications,
                AccessLevel.ADMINISTRATOR,
                silences=AccessLevel.USER,
                silence=AccessLevel.USER,
                end_silence=AccessLevel.USER,
            ),
            service_methods(self._demo, AccessLevel.USER) if self._demo is not None else (),
        )

    def annotate_live_message(self, message: pb.Live) -> None:
        """Add the recorder's error, any damage and the state of the demo to a live message."""
        set_prose(message, trouble=self._recorder.error or self._database.warning)
        if self._demo is not None:
            message.stage.CopyFrom(self._demo.stage)

    @asynccontextmanager
    async def running(self, *extra_tasks: Callable[[], Coroutine[None, None, None]]) -> AsyncIterator[None]:
        """Load the stored state, and run the background tasks and ``extra_tasks`` for the duration of the context."""
        await self.sessions.load()
        await self._notifications.load()
        await self._references.load()
        await self._outages.load_checkpoints()
        await self._acknowledgements.load()
        await (
            self.clusters.follow_stored_clusters()
        )  # before the dispatcher starts, which drops the alerts of unknown clusters
        loops = {
            "clusters": self.clusters.run, "events": self._recorder.run, "notifications": self.dispatcher.run,
            "acknowledgements": self._acknowledgements.run, "figures": self._metrics.run, "outages": self._outages.run,
            "missed outages": self._missed_outages.run,
        }  # fmt: skip
        if self.has_current_accounts:
            loops |= {"revocations": self.revoker.run, "grants": self.grant_audit.run}
        if self._demo is not None:
            await create_guest_user(self.accounts)
            loops["demo"] = self._demo.watch_lab_state
        tasks = [asyncio.create_task(run(), name=name) for name, run in loops.items()]
        tasks += [asyncio.create_task(run()) for run in extra_tasks]
        try:
            yield
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)
            await self.dispatcher.close()
            with suppress(Unavailable):
                await self._outages.save()
                await self._metrics.save()
            await self.clusters.close()


class Deployment:
    """The hooks through which :mod:`hasys.manager.protection` adapts a manager. An unprotected one uses none."""

    def certificate_names(self) -> Sequence[str]:
        """Return the additional names and addresses for the self-signed certificate."""
        return ()

    async def attach(self, manager: Manager, database: Database) -> None:
        """Adapt the manager before it loads its state."""

    async def run(self, manager: Manager, stop: Callable[[], None]) -> None:
        """Run in the background while the manager serves. ``stop`` ends the manager."""


async def serve(
    settings: ManagerSettings, announce: Callable[[str], None], deployment: Deployment | None = None
) -> None:
    """Run the manager until a signal ends it. ``announce`` prints the URL for the user. Raises ``Refused``."""
    deployment = deployment or Deployment()
    settings.data_dir.create()
    tls_files = settings.certificate or settings.data_dir.default_certificate(deployment.certificate_names())
    check_certificate(*tls_files)
    descriptors = inherited_fds()
    inherited = descriptors.get("page")
    listener = listen(settings.address, settings.port) if inherited is None else socket.socket(fileno=inherited)
    database, vault = await damage.open_state(settings.data_dir, settings.database)
    manager = Manager(settings, database, vault, descriptors)
    await deployment.attach(manager, database)
    static_dir = Path(str(files("hasys.manager") / "page"))
    routes = Routes(
        manager.accounts,
        manager.sessions,
        manager.clusters,
        manager.methods,
        time.time,
        static_dir,
        manager.annotate_live_message,
    )
    config = uvicorn.Config(
        routes.create_app(), log_config=None, access_log=False, server_header=False, lifespan="off",
        ssl_certfile=str(tls_files[0]), ssl_keyfile=str(tls_files[1]), timeout_graceful_shutdown=1,
        forwarded_allow_ips=["127.0.0.1", "::1", *filter(None, (settings.proxy,))],
    )  # fmt: skip
    logging.getLogger("uvicorn.error").setLevel(logging.WARNING)  # do not log every browser connection
    logging.getLogger("uvicorn.error").addFilter(lambda record: not record.getMessage().startswith("Cancel "))
    config.load()
    assert config.ssl is not None
    reloader = CertificateReloader(
        config.ssl, tls_files, self_signed=settings.certificate is None, names=deployment.certificate_names
    )
    server = uvicorn.Server(config)
    stop = partial(setattr, server, "should_exit", True)
    try:
        watch = partial(damage.watch_notices, settings.data_dir, database)
        async with manager.running(reloader.run, watch, partial(deployment.run, manager, stop)):
            replace_file(settings.data_dir.url_file, f"{settings.url}\n".encode())
            announce(f"hasys manager: {settings.url}")
            if token := await manager.accounts.create_bootstrap_link():
                announce(
                    msg(
                        "manager_server.first_login_link",
                        t"Create the first administrator with this one-time link: {settings.url}/enter#{token}",
                    )
                )
            Notifier.from_environment().send(READY)
            await server.serve(sockets=[listener])
    finally:
        database.close()


async def _can_operate(clusters: ClusterRegistry, requester: Requester, cluster: str, group: str) -> bool:
    """Query the cluster whether the requester may operate a group.

    A cluster without per-user permissions reports no role. Every user then has the permissions of the manager.
    """
    client = await clusters.find(cluster).client_for_user(requester.current_user)
    status = await client.status(group)
    return any(view.name == group and view.role in ("", *OPERATOR_ROLES) for view in status.groups)
