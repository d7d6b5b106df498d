"""Driver for NetbiosName resources, which answer broadcasts for a name and register it at WINS servers.

As with a DnsName, the group does not wait for the name, and a failure is reported and retried.
"""

import socket
from collections.abc import Callable

import anyio

from hasys.api.schema.kinds.netbios_name import KIND
from hasys.model.coded_messages import join_texts, msg
from hasys.resources.application.service_interface import ServicePaths
from hasys.resources.driver import Driver, DriverContext, FenceTarget, State
from hasys.resources.kind_registration import Implementation, ServiceKey
from hasys.resources.netbios_name import client
from hasys.resources.netbios_name.client import NetbiosError
from hasys.resources.netbios_name.responder import NameAddress, Responder
from hasys.v1 import objects_pb2 as pb

FIND_ADDRESS: ServiceKey[Callable[[pb.NetbiosName], NameAddress | None]] = ServiceKey()
"""Returns the virtual IP to which a name resolves on this node, or None if there is none."""

CHECK_SECONDS = 30.0
"""The interval between renewals at a WINS server, and between checks for another owner on the local network."""
RETRY_SECONDS = 5.0
"""The delay before a failed step is retried, and the interval at which a change of the address is noticed."""
_LOCAL_NETWORK = ""
"""The key of the local network among the WINS servers in ``_errors``."""


class NetbiosNameDriver(Driver):
    """The driver of a NetbiosName resource."""

    def __init__(
        self,
        context: DriverContext,
        spec: pb.NetbiosNameSpec,
        paths: ServicePaths,
        get_address: Callable[[], NameAddress | None],
    ) -> None:
        super().__init__(context)
        self._name, self._servers = spec.name.upper(), tuple(dict.fromkeys(spec.wins_servers))
        self._paths, self._get_address = paths, get_address
        self._errors: dict[str, str] = {}
        self._registered_address = ""
        """The address that was last sent to the WINS servers."""

    def fence_targets(self) -> tuple[FenceTarget, ...]:
        return ()

    async def adopt(self) -> bool:
        return self._paths.is_record_current(self._paths.load_record())

    def can_take_over(self, previous: Driver) -> bool:
        return isinstance(previous, NetbiosNameDriver) and (previous._name, previous._servers) == (
            self._name,
            self._servers,
        )

    async def run(self) -> None:
        await self.context.wait_for_permit()
        if not await self.adopt():
            self._paths.save_record()
        self.set_state(State.RUNNING)
        while True:
            target = self._get_address()
            interface_index = _interface_index(target)
            async with anyio.create_task_group() as tasks:
                if target is None:
                    message = msg("netbios.no_address", "no IPv4 virtual IP in spec.after applies to this node")
                    self._report(_LOCAL_NETWORK, message)
                else:
                    tasks.start_soon(self._own_name, target)
                while (target, interface_index) == (self._get_address(), _interface_index(target)):  # noqa: ASYNC110
                    await anyio.sleep(RETRY_SECONDS)
                tasks.cancel_scope.cancel()

    async def stop(self, *, force: bool) -> None:
        target = self._get_address()
        address = self._registered_address or (target.ip if target and await self.adopt() else "")
        if address and not force:
            await client.release(self._servers, self._name, [address], address)
        self._paths.delete_record()

    async def _own_name(self, target: NameAddress) -> None:
        """Claim the name once no other host has it, and then keep it until cancelled."""
        while True:
            await self.context.wait_for_permit()
            # A failed node could not release its address. Otherwise the servers would hand it out until their
            # challenge of that node has timed out.
            await client.release(self._servers, self._name, target.elsewhere, target.ip)
            if await self._check_local_network(target):
                try:
                    async with anyio.create_task_group() as tasks:
                        tasks.start_soon(Responder(self._name, target).serve)
                        tasks.start_soon(self._watch_local_network, target)
                        for server in self._servers:
                            tasks.start_soon(self._keep_registered, server, target)
                except* OSError as errors:
                    message = msg(
                        "netbios.listen_failed",
                        "cannot listen on UDP port 137 of {address}: {cause}",
                        address=target.ip,
                        cause=getattr(errors.exceptions[0], "strerror", ""),
                    )
                    self._report(_LOCAL_NETWORK, message)
            await anyio.sleep(RETRY_SECONDS)

    async def _check_local_network(self, target: NameAddress) -> bool:
        """Return whether no other host answers broadcasts for the name, and report it if one does."""
        try:
            other = await client.find_other_owner(self._name, target)
        except NetbiosError as error:
            self._report(_LOCAL_NETWORK, str(error))
            return False
        if other:
            message = msg(
                "netbios.name_in_use",
                "{address} also answers for {name}; rename that host, or remove the name from its smb.conf",
                address=other,
                name=self._name,
            )
            self._report(_LOCAL_NETWORK, message)
        return not other

    async def _watch_local_network(self, target: NameAddress) -> None:
        await anyio.lowlevel.checkpoint()  # The responder fails first if it cannot open its sockets.
        is_only_owner = True
        while True:
            if is_only_owner:
                self._report(_LOCAL_NETWORK, "")
            await anyio.sleep(CHECK_SECONDS if is_only_owner else RETRY_SECONDS)
            is_only_owner = await self._check_local_network(target)

    async def _keep_registered(self, server: str, target: NameAddress) -> None:
        while True:
            await self.context.wait_for_permit()
            self._registered_address = target.ip
            error = await client.register(server, self._name, target.ip)
            self._report(server, error)
            await anyio.sleep(RETRY_SECONDS if error else CHECK_SECONDS)

    def _report(self, place: str, error: str) -> None:
        """Show the result for a WINS server or the local network, and record an event if the outcome has changed."""
        previous, self._errors[place] = self._errors.get(place), error
        if error and not previous:
            self.context.record_event("NameNotWritten", error)
        elif not error and previous != "":
            self.context.record_event("NameWritten", f"{self._name} ({f'WINS {place}' if place else 'NetBIOS'})")
        self.set_state(State.RUNNING, join_texts("; ", filter(None, self._errors.values())))


def _interface_index(target: NameAddress | None) -> int:
    """Return the index of the address's interface, or 0. A socket does not follow an interface that is recreated."""
    try:
        return socket.if_nametoindex(target.interface) if target else 0
    except OSError:
        return 0


NETBIOS_NAME = Implementation(
    kind=KIND,
    create_driver=lambda resource, context, factory: NetbiosNameDriver(
        context, resource.spec, factory.build_service_paths(context), lambda: factory.services[FIND_ADDRESS](resource)
    ),
)
