"""The manager's side of ``hasys demo --manager``, in which the web interface shows and powers the lab's machines.

The manager and the lab that started it exchange one JSON object per line over a socket. :mod:`hasys.lab.playground` is
the other end.
"""

import asyncio
import json
import secrets
import socket
from collections.abc import Callable

from hasys.api.schema.protobuf_time_conversion import duration
from hasys.manager.auth.accounts import AccountStore
from hasys.manager.rpc_dispatch import Requester
from hasys.manager.v1 import manager_pb2 as pb
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused

GUEST_USER = "demo"
"""The account that the printed demo link logs in to."""


class Demo:
    """The ``Demo`` service, which reports the state of the lab's machines and switches their power."""

    def __init__(self, descriptor: int, on_change: Callable[[], None]) -> None:
        """Use the socket ``descriptor`` to reach the lab. ``on_change`` is called when the lab's state has changed."""
        self._on_change = on_change
        self._socket = socket.socket(fileno=descriptor)
        self._writer: asyncio.StreamWriter | None = None
        self.stage = pb.Stage()

    async def watch_lab_state(self) -> None:
        """Receive the lab's state until the lab closes the socket."""
        reader, self._writer = await asyncio.open_connection(sock=self._socket)
        while line := await reader.readline():
            report = json.loads(line)
            stage = pb.Stage(machines=report["machines"], service=report["service"])
            for name in ("silent", "outage"):
                if report[name] is not None:
                    getattr(stage, name).CopyFrom(duration(report[name]))
            if stage != self.stage:
                self.stage = stage
                self._on_change()

    async def power(self, request: pb.PowerRequest, requester: Requester) -> pb.Stage:
        """Power a machine off or on. The effects reach the browser through the live stream."""
        if request.machine not in self.stage.machines or self._writer is None:
            raise Refused(
                msg("manager_demo.unknown_machine", "the demo has no machine {machine!r}", machine=request.machine[:40])
            )
        self._writer.write(json.dumps({"machine": request.machine, "on": request.on}).encode() + b"\n")
        await self._writer.drain()
        return self.stage


async def create_guest_user(accounts: AccountStore) -> None:
    """Create the guest as the first administrator. Its password is random, because the demo link needs none."""
    if token := await accounts.create_bootstrap_link():
        await accounts.redeem_link(token, GUEST_USER, secrets.token_urlsafe())
