"""The stage of ``hasys demo --manager``: the lab that started this manager tells how its machines are, and pulls plugs.

Both speak over one socket, a JSON object per line: ``hasys.lab.playground`` is the other end.
"""

from __future__ import annotations

import asyncio
import json
import secrets
import socket
from collections.abc import Callable

from hasys.api.schema.convert import duration
from hasys.manager.accounts import AccountStore
from hasys.manager.calls import Requester
from hasys.manager.v1 import manager_pb2 as pb
from hasys.model.errors import Refused

GUEST_USER = "demo"
"""The account of whoever opens the printed link."""


class Demo:
    """Serves the calls about it."""

    def __init__(self, descriptor: int, on_change: Callable[[], None]) -> None:
        """``on_change``: the page should show it anew."""
        self._on_change = on_change
        self._socket = socket.socket(fileno=descriptor)
        self._writer: asyncio.StreamWriter | None = None
        self.stage = pb.Stage()

    async def follow(self) -> None:
        """Until the lab ends."""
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
        """Pull a plug, or put it in again. What follows is told live."""
        if request.machine not in self.stage.machines or self._writer is None:
            raise Refused(f"the demo has no machine {request.machine[:40]!r}")
        self._writer.write(json.dumps({"machine": request.machine, "on": request.on}).encode() + b"\n")
        await self._writer.drain()
        return self.stage


async def create_guest_user(accounts: AccountStore) -> None:
    """Whoever has the printed link looks around at once, as an administrator without a password."""
    if token := await accounts.create_bootstrap_link():
        await accounts.redeem_link(token, GUEST_USER, secrets.token_urlsafe())
