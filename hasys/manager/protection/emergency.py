"""The emergency instance: a manager at a node's own address that runs on a private snapshot of the node's replica.

It holds no lease, so several can run at once, and the snapshot is deleted afterwards. It therefore refuses every change
to the manager's own data. Calls to the clusters, including tasks, work as usual.
"""

import asyncio
import json
import logging
import os
import time
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

import sqlalchemy as sa
from google.protobuf.message import Message

from hasys.manager.data_directory import DataDirectory
from hasys.manager.database import Database
from hasys.manager.database.tables import DELIVERIES, LOGIN_LINKS, OPEN_INCIDENTS, SESSIONS
from hasys.manager.notifications.outbox import WAITING, OutboxEntry, SendDecision
from hasys.manager.outages.tracker import Reachability
from hasys.manager.protection import peers
from hasys.manager.protection.active import add_to_visitors, describe_protection
from hasys.manager.protection.snapshot import StandbyDirectory
from hasys.manager.protection.standby import PROBE_INTERVAL_SECONDS
from hasys.manager.rpc_dispatch import Requester, RpcMethod
from hasys.manager.server import Deployment, Manager, ManagerSettings, serve
from hasys.manager.services.login import timestamp_from_seconds
from hasys.manager.v1 import manager_pb2 as pb
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.model.manager_protection import ManagerProtection

log = logging.getLogger("hasys.manager")

LINGER_SECONDS = 15.0
"""How long the instance continues after the manager is back, to show a task's result and to report the recovery."""
ALLOWED_METHODS = {
    "Door": ("Look", "Login", "Logout", "SignOn", "Signed"),
    "Own": ("Confirm", "Set", "ListSessions", "EndSession"),
    "SecondFactor": ("Get",),
    "People": ("List", "Log"),
    "Clusters": ("List",),
    "Manifests": ("Read", "Write", "Translate"),
    "Modules": ("List", "Make"),
    "Past": ("Events", "Moves", "Availability", "Export", "Kept"),
    "Figures": ("Course", "Export"),
    "Notifications": ("Get", "Deliveries", "Silences"),
}
"""The RPCs that change nothing, or only a session or its display. Any other RPC is refused, including future ones."""


class EmergencyDeployment(Deployment):
    """Restricts a manager to what is safe without a lease, and stops it when the real manager responds again."""

    def __init__(self, protection: ManagerProtection, node: str, directory: StandbyDirectory, written: float) -> None:
        """``written`` is the time of the last write to the snapshot's database."""
        self._protection = protection
        self._node = node
        self._directory = directory
        self._written = written
        self._has_superior = False
        """Whether an emergency instance on a node with an earlier name responds, and so sends the alerts."""
        self._alerted_contacts: set[str] = set()
        self._is_manager_back = False

    async def attach(self, manager: Manager, database: Database) -> None:
        await database.transact(_delete_pending_state)
        manager.methods.update(
            {path: self._restrict(path, method, manager) for path, method in manager.methods.items()}
        )
        add_to_visitors(manager.methods, self._describe)
        manager.accounts.on_audit = self._spool_audit_entry
        # The clusters keep their events, and the real manager reports them when it returns.
        manager.clusters.on_events.remove(manager.dispatcher.on_events)
        manager.has_current_accounts = False
        manager.dispatcher.decide = self._decide
        manager.dispatcher.sends_heartbeats = False

    async def run(self, manager: Manager, stop: Callable[[], None]) -> None:
        back_since = None
        try:
            while back_since is None or time.monotonic() - back_since < LINGER_SECONDS:
                if self._is_group_deleted(manager):
                    log.error("group %s is gone; run 'hasys manager unprotect --local'", self._protection.group)
                    self._directory.retired_flag.touch()
                    return
                await asyncio.to_thread(self.probe)
                back_since = (back_since or time.monotonic()) if self._is_manager_back else None
                await asyncio.sleep(PROBE_INTERVAL_SECONDS)
            log.info("the manager responds again at %s; stopping the emergency instance", self._protection.url)
        finally:
            stop()

    def probe(self) -> None:
        """Find out whether the real manager or an emergency instance with a higher priority responds."""
        protection = self._protection
        self._is_manager_back = bool(peers.fetch_certificate(protection.address, protection.port))
        superiors = (address for node, address in protection.nodes.items() if node < self._node)
        self._has_superior = any(peers.call(address, protection.port, "Door/Look") for address in superiors)

    def _is_group_deleted(self, manager: Manager) -> bool:
        """Return whether the protection was removed while this node was unreachable."""
        clusters = [cluster for cluster in manager.clusters if cluster.name == self._protection.cluster]
        return bool(clusters) and all(
            cluster.outages.reachability is Reachability.MAJORITY
            and cluster.state.nodes()
            and cluster.state.group(self._protection.group) is None
            for cluster in clusters
        )

    def _decide(self, entry: OutboxEntry) -> SendDecision:
        """Send the alerts about an outage, which no other process observes. An instance also ends its own alerts."""
        if not entry.incident.events:  # A daily report would claim that the manager runs.
            return SendDecision.DISCARD
        if entry.contact not in self._alerted_contacts and (self._has_superior or self._is_manager_back):
            return SendDecision.DISCARD
        self._alerted_contacts.add(entry.contact)
        return SendDecision.SEND

    def _describe(self) -> pb.Protection:
        description = describe_protection(self._protection)
        description.emergency_node = self._node
        description.snapshot_time.CopyFrom(timestamp_from_seconds(self._written))
        return description

    def _restrict(self, path: str, method: RpcMethod, manager: Manager) -> RpcMethod:
        service, _, name = path.rpartition(".")[2].partition("/")

        async def handle(request: Any, requester: Requester) -> Message:
            if name not in ALLOWED_METHODS.get(service, ()):
                raise Refused(
                    msg(
                        "manager_protection.read_only",
                        "this is the emergency instance on {node}, which cannot change the web manager's own data; "
                        "try again when the manager runs at {url}",
                        node=self._node,
                        url=self._protection.url,
                    )
                )
            response = await method.handler(request, requester)
            if requester.cookie_secret and isinstance(response, pb.Visitor):
                action = msg("audit.emergency_login", t"logged in to the emergency instance on {self._node}")
                await manager.accounts.audit(response.name, action, requester.address)
            return response

        return replace(method, handler=handle)

    def _spool_audit_entry(self, when: float, user_name: str, action: str, address: str) -> None:
        log.info("audit: %s from %s: %s", user_name, address, action)
        with self._directory.audit_spool.open("a", encoding="ascii") as spool:
            spool.write(f"\n{json.dumps([when, user_name, action, address])}")  # The last line may be incomplete.
            spool.flush()
            os.fsync(spool.fileno())


def _delete_pending_state(connection: sa.Connection) -> None:
    """Delete the sessions and links, which may have been revoked, and the messages that the real manager will send."""
    for table in (SESSIONS, LOGIN_LINKS, OPEN_INCIDENTS):
        connection.execute(sa.delete(table))
    connection.execute(sa.delete(DELIVERIES).where(DELIVERIES.c.state == WAITING))


async def serve_emergency(
    protection: ManagerProtection,
    node: str,
    directory: StandbyDirectory,
    certificate: tuple[Path, Path],
    written: float,
) -> None:
    """Run an emergency instance on the verified snapshot, until the real manager responds or a signal arrives."""
    settings = ManagerSettings(
        DataDirectory(directory.snapshot), protection.nodes[node], protection.port, "", certificate, protection.proxy
    )
    await serve(settings, log.info, EmergencyDeployment(protection, node, directory, written))
