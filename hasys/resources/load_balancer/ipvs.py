"""Configure IPVS (LVS), the kernel load balancer that distributes the clients of an address among servers.

The module uses pyroute2, which is imported on first use.
"""

import os
import socket
import struct
from abc import ABC, abstractmethod
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import closing
from dataclasses import field, replace
from enum import StrEnum
from functools import partial
from importlib import import_module
from pathlib import Path
from typing import Any, NamedTuple

from anyio import to_thread
lazy import pyroute2

from hasys.model.coded_messages import msg
from hasys.model.value_class import value_class
from hasys.resources.driver import PermanentError, TemporaryError
from hasys.util.async_commands import CommandRunner

FLAG_PERSISTENT, FLAG_FALLBACK, FLAG_HASH_PORT = 0x1, 0x8, 0x10
"""Flags of a virtual service.

The last two apply to the mh and sh schedulers. One selects another server when the hashed server takes no clients. The
other selects a server per connection instead of per client.
"""
MANAGED_FLAGS = FLAG_PERSISTENT | FLAG_FALLBACK | FLAG_HASH_PORT
PROC_FILE = Path("/proc/net/ip_vs")
"""A file that exists once the kernel module is loaded."""
SYSCTL_DIR = Path("/proc/sys/net/ipv4/vs")
SLOPPY_TCP = "sloppy_tcp"
"""The sysctl that lets this node pick up connections that were established through another node."""
EXPIRE_QUIESCENT_TEMPLATE = "expire_quiescent_template"
"""The sysctl that moves a persistent client to another server when its server takes no new clients."""
EXPIRE_NODEST_CONN = "expire_nodest_conn"
"""The sysctl that fails connections to a removed server at once. Without it, their packets are silently dropped."""
MODPROBE_TIMEOUT_SECONDS = 10.0
"""The timeout for modprobe."""


class Frontend(NamedTuple):
    """The address, port and protocol that clients connect to."""

    address: str
    port: int
    protocol: int
    """Either ``socket.IPPROTO_TCP`` or ``socket.IPPROTO_UDP``."""


class Backend(NamedTuple):
    """The address and port of a real server."""

    address: str
    port: int


class Forwarding(StrEnum):
    """The method by which packets are forwarded to a real server."""

    NAT = "NAT"
    TUNNEL = "Tunnel"
    DIRECT = "Direct"


@value_class
class BackendConfig:
    """The settings of one real server."""

    weight: int
    """A server with weight 0 gets no new clients."""
    forwarding: Forwarding


@value_class
class VirtualService:
    """The settings and real servers of one virtual service."""

    scheduler: str
    flags: int = 0
    persistence: int = 0
    """The persistence timeout in seconds."""
    servers: Mapping[Backend, BackendConfig] = field(default_factory=dict)


class Operation(StrEnum):
    """The kind of a change. The values are pyroute2 commands."""

    ADD = "add"
    SET = "set"
    DELETE = "del"


class IpvsChange(NamedTuple):
    """A change to one real server, or to the virtual service itself if ``backend`` is None."""

    operation: Operation
    backend: Backend | None = None
    config: VirtualService | BackendConfig | None = None


def compute_changes(
    current: VirtualService | None, desired: VirtualService, quiesced: Collection[Backend]
) -> Iterator[IpvsChange]:
    """Yield the minimal changes that turn ``current`` into ``desired``, so that connections survive.

    The servers in ``quiesced`` get no new clients. They are added with their full weight and set to weight 0
    afterwards. The mh scheduler uses that weight to distribute the other servers' clients, and the next node must map
    those clients to the same servers.
    """
    existing = current.servers if current is not None else {}
    if current is None:
        yield IpvsChange(Operation.ADD, config=desired)
    elif replace(current, servers={}) != replace(desired, servers={}):
        yield IpvsChange(Operation.SET, config=desired)
    for backend, server in desired.servers.items():
        target = replace(server, weight=0) if backend in quiesced else server
        if backend not in existing:
            yield IpvsChange(Operation.ADD, backend, server)
        if existing.get(backend, server) != target:
            yield IpvsChange(Operation.SET, backend, target)
    for backend in existing.keys() - desired.servers.keys():
        yield IpvsChange(Operation.DELETE, backend)


class Ipvs(ABC):
    """The IPVS operations that the driver needs. All methods raise ``HasysError`` on failure."""

    @abstractmethod
    async def load_module(self) -> None:
        """Load the kernel module unless it is loaded."""

    @abstractmethod
    async def get_service(self, frontend: Frontend) -> VirtualService | None:
        """Return the current state of the virtual service, or None if it does not exist."""

    @abstractmethod
    async def apply(self, frontend: Frontend, changes: Sequence[IpvsChange]) -> None:
        """Apply the changes in order."""

    @abstractmethod
    async def enable_sysctls(self, sysctls: Collection[str]) -> list[str]:
        """Turn these IPVS sysctls on, and return those that were off."""

    @abstractmethod
    async def delete_service(self, frontend: Frontend, sysctls: Collection[str]) -> None:
        """Delete the virtual service if it exists. If no service remains, turn ``sysctls`` off."""


class KernelIpvs(Ipvs):
    """The IPVS of the kernel, in the network namespace of this process."""

    def __init__(self) -> None:
        self._runner = CommandRunner()

    async def load_module(self) -> None:
        if not _is_ipvs_module_loaded():
            await self._modprobe("ip_vs")
        if not _is_ipvs_module_loaded():
            raise PermanentError(
                msg(
                    "load_balancer.ipvs_missing",
                    "the kernel of this node has no IPVS support; the ip_vs module is required",
                )
            )

    async def preflight_error(self) -> str:
        """Return why this node cannot run a load balancer, or "" if it can. The module is not loaded."""
        await to_thread.run_sync(import_module, "pyroute2")  # A takeover must not wait for this import.
        available = _is_ipvs_module_loaded() or await self._modprobe("--dry-run", "ip_vs")
        return (
            ""
            if available
            else msg(
                "load_balancer.ipvs_missing",
                "the kernel of this node has no IPVS support; the ip_vs module is required",
            )
        )

    async def _modprobe(self, *args: str) -> bool:
        try:
            return (await self._runner.run(("modprobe", "--quiet", *args), MODPROBE_TIMEOUT_SECONDS))[0] == 0
        except OSError:
            return False

    async def get_service(self, frontend: Frontend) -> VirtualService | None:
        return await self._call_in_thread(_read_service, frontend) if _is_ipvs_module_loaded() else None

    async def apply(self, frontend: Frontend, changes: Sequence[IpvsChange]) -> None:
        await self._call_in_thread(_apply_changes, frontend, changes)

    async def enable_sysctls(self, sysctls: Collection[str]) -> list[str]:
        return [name for name in sysctls if _set_sysctl(name, "1")]

    async def delete_service(self, frontend: Frontend, sysctls: Collection[str]) -> None:
        if await self.get_service(frontend) is not None:
            await self.apply(frontend, [IpvsChange(Operation.DELETE)])
        if sysctls and _is_ipvs_module_loaded() and not await self._call_in_thread(_has_services):
            for name in sysctls:
                _set_sysctl(name, "0")

    async def _call_in_thread(self, function: Any, *args: Any) -> Any:
        """Call ``function`` in a thread, because pyroute2 runs its own event loop."""
        try:
            return await to_thread.run_sync(partial(_call_with_client, function, *args))
        except OSError as e:
            raise TemporaryError(f"IPVS: {e.strerror or e}") from None


def _is_ipvs_module_loaded() -> bool:
    return PROC_FILE.exists()


def _set_sysctl(name: str, value: str) -> bool:
    """Set an IPVS sysctl and return whether its value changed."""
    file = SYSCTL_DIR / name
    try:
        changed = file.read_text().strip() != value
        if changed:
            file.write_text(value)
    except OSError as e:
        raise TemporaryError(f"{file}: {e.strerror}") from None
    return changed


def _call_with_client(function: Any, *args: Any) -> Any:
    try:
        with closing(pyroute2.IPVS()) as client:
            return function(client, *args)
    except pyroute2.NetlinkError as e:
        raise OSError(e.code, os.strerror(e.code)) from None


def _has_services(client: Any) -> bool:
    return any(True for _ in client.service("dump"))


def _read_service(client: Any, frontend: Frontend) -> VirtualService | None:
    for message in client.service("dump"):
        service = message.get_attr("IPVS_CMD_ATTR_SERVICE")
        key = (service.get_attr(f"IPVS_SVC_ATTR_{name}") for name in ("ADDR", "PORT", "PROTOCOL"))
        if tuple(key) == frontend:
            break
    else:
        return None
    servers = {}
    for message in client.dest("dump", service=_service_message(frontend)):
        dest = message.get_attr("IPVS_CMD_ATTR_DEST")
        backend = Backend(dest.get_attr("IPVS_DEST_ATTR_ADDR"), dest.get_attr("IPVS_DEST_ATTR_PORT"))
        forwarding = _FORWARDING_BY_CODE.get(dest.get_attr("IPVS_DEST_ATTR_FWD_METHOD") & 7, Forwarding.DIRECT)
        servers[backend] = BackendConfig(dest.get_attr("IPVS_DEST_ATTR_WEIGHT"), forwarding)
    flags = service.get_attr("IPVS_SVC_ATTR_FLAGS")["flags"] & MANAGED_FLAGS
    persistence = service.get_attr("IPVS_SVC_ATTR_TIMEOUT") if flags & FLAG_PERSISTENT else 0
    return VirtualService(service.get_attr("IPVS_SVC_ATTR_SCHED_NAME"), flags, persistence, servers)


def _apply_changes(client: Any, frontend: Frontend, changes: Sequence[IpvsChange]) -> None:
    for operation, backend, config in changes:
        if backend is None:
            client.service(
                operation.value,
                service=_service_message(frontend, config if isinstance(config, VirtualService) else None),
            )
            continue
        attrs = {}
        if isinstance(config, BackendConfig):
            attrs = {"weight": config.weight, "fwd_method": _CODE_BY_FORWARDING[config.forwarding]}
        client.dest(
            operation.value,
            service=_service_message(frontend),
            dest=import_module("pyroute2").IPVSDest(addr=backend.address, port=backend.port, **attrs),
        )


def _service_message(frontend: Frontend, config: VirtualService | None = None) -> Any:
    family = socket.AF_INET6 if ":" in frontend.address else socket.AF_INET
    host_mask = socket.inet_ntoa(struct.pack("=I", 128)) if family == socket.AF_INET6 else "255.255.255.255"
    attrs: dict[str, Any] = {
        "af": family,
        "protocol": frontend.protocol,
        "addr": frontend.address,
        "port": frontend.port,
    }
    attrs["netmask"] = host_mask  # For IPv6 the kernel reads this as a prefix length.
    if config is not None:
        attrs |= {"sched_name": config.scheduler, "timeout": config.persistence}
        attrs["flags"] = {"flags": config.flags, "mask": MANAGED_FLAGS}
    return import_module("pyroute2").IPVSService(**attrs)


_FORWARDING_BY_CODE = {0: Forwarding.NAT, 1: Forwarding.DIRECT, 2: Forwarding.TUNNEL, 3: Forwarding.DIRECT}
"""Forwarding methods by kernel code. Code 1 means that the server is this machine."""
_CODE_BY_FORWARDING = {Forwarding.NAT: 0, Forwarding.TUNNEL: 2, Forwarding.DIRECT: 3}
