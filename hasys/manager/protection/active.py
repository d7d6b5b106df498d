"""The manager that runs in its group, at the virtual IP."""

import asyncio
import hmac
import json
from collections.abc import Callable, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

import sqlalchemy as sa
from google.protobuf.message import Message

from hasys.api.schema.errors import Denied
from hasys.manager.database import Database
from hasys.manager.database.tables import AUDIT_LOG
from hasys.manager.protection.peers import sign_audit_entries
from hasys.manager.protection.settings import load_protection
from hasys.manager.rpc_dispatch import AccessLevel, Requester, RpcMethod, service_methods
from hasys.manager.server import Deployment, Manager, ManagerSettings
from hasys.manager.v1 import manager_pb2 as pb
from hasys.model.coded_messages import msg
from hasys.model.manager_protection import DATA_DIRECTORY, ManagerProtection


def apply_protection(settings: ManagerSettings) -> tuple[ManagerSettings, Deployment]:
    """Move a manager to its virtual IP if it is this machine's protected manager. Any other stays as it is."""
    protection = load_protection() if settings.data_dir.path == Path(DATA_DIRECTORY) else None
    if protection is None:
        return settings, Deployment()
    moved = replace(settings, address=protection.address, port=protection.port, hostname=protection.hostname)
    return moved, ProtectedDeployment(protection, settings.data_dir.path)


class ProtectedDeployment(Deployment):
    """Announces the emergency addresses, and accepts the audit entries of emergency instances."""

    def __init__(self, protection: ManagerProtection, data_directory: Path) -> None:
        self._initial = protection
        self._data_directory = data_directory

    @property
    def _protection(self) -> ManagerProtection:
        """The current settings. They change when a node joins the group."""
        return load_protection() or self._initial

    def certificate_names(self) -> Sequence[str]:
        return self._protection.certificate_names

    async def attach(self, manager: Manager, database: Database) -> None:
        manager.methods.update(service_methods(Emergency(database, self._data_directory), AccessLevel.ANONYMOUS))
        add_to_visitors(manager.methods, lambda: describe_protection(self._protection))


class Emergency:
    """The ``Emergency`` service. It needs no session, because a node signs its request with a key from its replica."""

    def __init__(self, database: Database, data_directory: Path) -> None:
        self._database = database
        self._data_directory = data_directory

    async def hand_back(self, request: pb.HandBackRequest, requester: Requester) -> pb.HandBackResponse:
        """Add the entries to the audit log. A repeated request adds nothing."""
        expected = await asyncio.to_thread(sign_audit_entries, self._data_directory, request.entries)
        if not hmac.compare_digest(expected.encode(), request.signature.encode()):
            raise Denied(msg("manager_protection.bad_signature", "the audit entries have an invalid signature"))

        def write(connection: sa.Connection) -> None:
            for line in request.entries.splitlines():
                try:
                    row = dict(zip(("time", "person", "what", "address"), json.loads(line), strict=True))
                except ValueError:  # A power loss has cut the line short.
                    continue
                if connection.execute(sa.select(AUDIT_LOG).filter_by(**row)).first() is None:
                    connection.execute(sa.insert(AUDIT_LOG).values(**row))

        await self._database.transact(write)
        return pb.HandBackResponse()


def describe_protection(protection: ManagerProtection) -> pb.Protection:
    addresses = [pb.Protection.Address(node=node, url=url) for node, url in protection.emergency_urls.items()]
    return pb.Protection(url=protection.url, group=protection.group, emergency_addresses=addresses)


def add_to_visitors(methods: dict[str, RpcMethod], describe: Callable[[], pb.Protection]) -> None:
    """Make every RPC that returns a ``Visitor`` fill in its field ``protection``."""

    def wrap(method: RpcMethod) -> RpcMethod:
        async def handle(request: Any, requester: Requester) -> Message:
            response = await method.handler(request, requester)
            if isinstance(response, pb.Visitor):
                response.protection.CopyFrom(describe())
            return response

        return replace(method, handler=handle)

    methods.update({path: wrap(method) for path, method in methods.items()})
