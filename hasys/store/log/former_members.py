"""Tell a machine that it is no longer a member, even if its CA has been replaced.

See docs/development/architecture/access.md.
"""

import asyncio
from collections.abc import Callable
from contextlib import suppress

from hasys.config import Member
from hasys.store.log.connections import LeftBehind, NotAMember, Receiver, ReceiverOwner, RetiredCa, Sender, TlsContexts
from hasys.util.tls import peer_key_generation
from hasys.v1 import raft_pb2 as pb


class RetiredCaRefuser:
    """The owner of the connections under a retired CA. It gives the reason for the refusal, and believes nothing."""

    def __init__(self, member: ReceiverOwner, build_hello: Callable[[str, int], pb.Hello]) -> None:
        self._member, self._build_hello = member, build_hello

    def check_member(self, name: str) -> None:
        self._member.check_member(name)

    def check_keys(self, name: str, transport: asyncio.BaseTransport) -> None:
        """Ignore the key generation. A later one would stop this node."""

    def on_hello(self, receiver: Receiver, hello: pb.Hello) -> int:
        own = self._build_hello(receiver.name, 0)
        if not own.blank and not hello.blank and own.history != hello.history:
            raise LeftBehind(own)
        raise RetiredCa(f"the certificate of {receiver.name} is from a CA that has been replaced")

    def on_message(self, peer: str, message: pb.Message, network: int) -> None:
        raise AssertionError("every hello is refused")

    def on_closed(self, receiver: Receiver) -> None:
        raise AssertionError("every hello is refused")

    def on_refused(self, transport: asyncio.BaseTransport | None, error: Exception) -> None:
        self._member.on_refused(transport, error)


async def reports_removal(store: Member, address: str, tls: TlsContexts, timeout: float) -> bool | None:
    """Return whether a store says that this machine was removed or replaced, or None if it does not respond."""

    def check_keys(name: str, transport: asyncio.BaseTransport) -> None:
        if peer_key_generation(transport.get_extra_info("peercert")) > tls.key_generation:
            raise NotAMember(f"{name} has a later key generation")

    # Every store refuses a hello without a protocol version, so this cannot displace the local store's connection.
    sender = Sender(store.name, lambda: pb.Hello(name=tls.config.name), lambda: None, check_keys)
    try:
        with suppress(OSError):
            async with asyncio.timeout(timeout):
                await asyncio.get_running_loop().create_connection(
                    lambda: sender, address, store.raft_port, ssl=tls.client, server_hostname=tls.server_name
                )
                return isinstance(await sender.closed, NotAMember)
        return None
    finally:
        sender.abort()
