"""Track and change the IP addresses and network interfaces of this machine.

The kernel is the source of truth. A full dump is taken whenever :mod:`hasys.resources.virtual_ip.netlink_listener`
reports a possible change. Dumps and writes run in a worker thread, one at a time and with a timeout, so the event loop
never waits for the kernel's rtnl lock. Queued writes are sent as one batch, so two hundred addresses take about as long
as a few.
"""

import asyncio
import errno
import ipaddress
import logging
import os
import time
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field, replace

import anyio

from hasys.linux import announced_routes, netlink, source_routes
from hasys.linux.netlink import InterfaceAddress, Link, RouteNetlink
from hasys.model.coded_messages import msg
from hasys.resources.driver import PermanentError, TemporaryError
from hasys.resources.virtual_ip import source_address_avoidance, tcp_reset
from hasys.resources.virtual_ip.netlink_listener import POLL_SECONDS, POLLS_PER_WAIT, NetlinkListener
from hasys.resources.virtual_ip.network_interfaces import list_interfaces
from hasys.resources.virtual_ip.route_restoration import RouteTracker
from hasys.util.async_commands import run_abandonable

MAX_REFRESH_DELAY_SECONDS = 0.3
"""The longest time for which our own writes postpone a check for external changes."""
NETLINK_TIMEOUT_SECONDS = 5.0
"""The time after which a netlink call is abandoned and reported as the blocker."""
PERMANENT_ERRNOS = (errno.EINVAL, errno.EPERM, errno.EOPNOTSUPP)
"""Errors that a retry cannot fix."""

RETRY_SECONDS = 1.0
"""The delay before a failed netlink request is retried."""

log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True, order=True)
class AssignedAddress:
    """An IP address that is assigned to an interface."""

    interface: str
    address: str
    """The address in canonical form, without a prefix length."""
    prefix: int


@dataclass(eq=False, slots=True)
class _AddressWrite:
    """A queued request to add an address to an interface or to remove it."""

    assigned: AssignedAddress
    present: bool
    reset_connections: bool = False
    bgp_metric: int = 0
    done: anyio.Event = field(default_factory=anyio.Event)
    error: Exception | None = None

    def describe(self) -> str:
        """Describe the write as an action that can follow "cannot" in a message."""
        address, interface = self.assigned.address, self.assigned.interface
        return (
            msg("virtual_ip.action_add", t"add {address} to {interface}")
            if self.present
            else msg("virtual_ip.action_remove", t"remove {address} from {interface}")
        )


class AddressTable:
    """The addresses and interfaces of the network namespace that this process runs in."""

    def __init__(self, on_change: Callable[[frozenset[str]], None] = lambda addresses: None) -> None:
        """Create an empty table. ``on_change`` is called with the addresses that appeared or disappeared."""
        self.revision = 0
        """A counter that increases with every change."""
        self.error = ""
        """The reason why the table may be stale, or "" if it is current."""
        self._on_change = on_change
        self._links: dict[str, Link] = {}
        self._assigned: frozenset[AssignedAddress] = frozenset()
        self._by_address: dict[str, tuple[AssignedAddress, ...]] = {}
        self._native: dict[str, tuple[str, float]] = {}
        self._native_changed = anyio.Event()
        self._native_ipv6_links: frozenset[int] = frozenset()
        self._waiters: dict[str | None, anyio.Event] = {}
        """Events for waiting tasks, keyed by the ``address`` argument of :meth:`wait_for_change`."""
        self._last_changed: dict[str, int] = {}
        """The revision of each address's last change. The empty key holds the last change of any interface."""
        self._netlink_lock = anyio.Lock()
        self._queue: list[_AddressWrite] = []
        self._writers = 0
        self._writes_done = anyio.Event()
        self._netlink: RouteNetlink | None = None
        self._routes = RouteTracker()
        self._managed: frozenset[AssignedAddress] = frozenset()
        """The addresses that hasys added and has not removed. If one of them is added again, it had been lost."""
        self._listener = NetlinkListener()
        self._pending_wait: asyncio.Future[bool | None] | None = None
        self._listener_executor = ThreadPoolExecutor(1)
        """A dedicated thread, because the listener blocks all the time and anyio's thread pool is small."""

    def link(self, name: str) -> Link | None:
        """Return the interface with this name or alternative name. Addresses can be added only by its real name."""
        exact = self._links.get(name)
        return exact or next((link for link in self._links.values() if name in link.alternative_names), None)

    def assignments(self, address: str) -> tuple[AssignedAddress, ...]:
        """Return the assignments of ``address``. Normally there is at most one."""
        return self._by_address.get(address, ())

    def unmanaged_assignment(self, address: str) -> tuple[str, float] | None:
        """Return the interface and wall-clock creation time of an address that hasys did not add, or None."""
        return self._native.get(address)

    def unmanaged_address_interfaces(self) -> Mapping[str, str]:
        """Return the interface of every address that hasys did not add, except link-local addresses."""
        return {
            address: interface
            for address, (interface, _) in self._native.items()
            if not ipaddress.ip_address(address).is_link_local
        }

    async def wait_for_unmanaged_change(self) -> None:
        """Wait until the set of addresses that hasys did not add changes."""
        await self._native_changed.wait()

    def addresses_on(self, name: str) -> tuple[tuple[str, int], ...]:
        """Return the address and prefix length of every address on the interface ``name``."""
        return tuple(
            (assigned.address, assigned.prefix) for assigned in sorted(self._assigned) if assigned.interface == name
        )

    async def wait_for_change(self, since: int, address: str | None = None) -> None:
        """Wait for a change after revision ``since``.

        By default any change counts. If ``address`` is given, only changes to that address or to an interface count. If
        it is an empty string, only changes to an interface count.
        """
        while self._revision_of(address) <= since:
            await self._waiters.setdefault(address, anyio.Event()).wait()

    def _revision_of(self, address: str | None) -> int:
        return (
            self.revision if address is None else max(self._last_changed.get("", 0), self._last_changed.get(address, 0))
        )

    # ------------------------------------------------------------ writes

    async def add(self, assigned: AssignedAddress, *, bgp_metric: int = 0) -> None:
        """Add the address unless it is already present. Raise ``PermanentError`` or ``TemporaryError`` on failure.

        With a ``bgp_metric``, also add the route that a BGP daemon exports. :meth:`remove` deletes that route.
        """
        if assigned.interface not in self._links:
            raise TemporaryError(msg("virtual_ip.interface_missing", t"interface {assigned.interface} does not exist"))
        await self._submit_write_and_wait(_AddressWrite(assigned, present=True, bgp_metric=bgp_metric))

    async def remove(self, assigned: AssignedAddress, *, reset_connections: bool = False) -> None:
        """Remove the address if it is present. Raise ``PermanentError`` or ``TemporaryError`` on failure.

        If ``reset_connections`` is true, first reset its TCP connections so that the peers notice.
        """
        await self._submit_write_and_wait(_AddressWrite(assigned, present=False, reset_connections=reset_connections))

    async def _submit_write_and_wait(self, write: _AddressWrite) -> None:
        """Queue a write, wait until it has been applied, and raise its error if it failed."""
        self._queue.append(write)
        try:
            async with self._track_pending_write(), self._netlink_lock:
                if write in self._queue:  # Otherwise another task's batch included it.
                    await self._flush_queued_writes()
        finally:
            if write in self._queue:
                self._queue.remove(write)
            elif not write.done.is_set():
                # The write is in flight. A cancelled caller must wait for it, or it could land after the caller's
                # rollback.
                with anyio.CancelScope(shield=True):
                    await write.done.wait()
        if write.error is not None:
            raise write.error

    async def _flush_queued_writes(self) -> None:
        """Apply all queued writes in order, as one batch."""
        batch, self._queue = self._queue, []
        for write in batch:
            write.error = TemporaryError(
                msg("virtual_ip.netlink_interrupted", "cannot {action}: interrupted", action=write.describe())
            )
        suffix = msg("virtual_ip.action_more", " and {count} more", count=len(batch) - 1) if len(batch) > 1 else ""
        try:
            codes = await self._call_netlink(
                lambda rtnetlink: self._apply_batch(rtnetlink, batch), batch[0].describe() + suffix
            )
        except (PermanentError, TemporaryError) as e:
            for write in batch:
                write.error = type(e)(str(e))
        else:
            assigned = set(self._assigned)
            for write, code in zip(batch, codes, strict=True):
                write.error = None
                if code:
                    error_type = PermanentError if code in PERMANENT_ERRNOS else TemporaryError
                    write.error = error_type(
                        msg(
                            "virtual_ip.netlink_failed",
                            "cannot {action}: {error}",
                            action=write.describe(),
                            error=_explain_errno(write.assigned, code),
                        )
                    )
                elif write.present:
                    assigned.add(write.assigned)
                else:
                    assigned.discard(write.assigned)
            self._update_addresses(frozenset(assigned))
        finally:
            for write in batch:
                write.done.set()

    def _apply_batch(self, rtnetlink: RouteNetlink, batch: Sequence[_AddressWrite]) -> list[int]:
        """Send the writes to the kernel and return the errno of each, or 0 for success."""
        requests, removed, repaired = [], set(), set()
        for write in batch:
            assigned, link = write.assigned, self._links.get(write.assigned.interface)
            index = link.index if link is not None else 0  # The kernel rejects index 0.
            if write.present:
                deprecated = index in self._native_ipv6_links
                if assigned in self._managed:
                    repaired.add(index)
                requests.append(
                    netlink.add_address_request(
                        index, assigned.address, assigned.prefix, deprecated=deprecated, metric=write.bgp_metric
                    )
                )
            else:
                requests.append(netlink.delete_address_request(index, assigned.address, assigned.prefix))
                removed.add(index)
        if to_reset := {write.assigned.address for write in batch if write.reset_connections}:
            with suppress(OSError):  # Not every kernel supports this.
                tcp_reset.reset_connections(to_reset)
        if on_lo := [
            write.assigned.address for write in batch if not write.present and write.assigned.interface == "lo"
        ]:
            announced_routes.delete_routes(rtnetlink, on_lo)
        source_routes.detach_own_routes(rtnetlink, {write.assigned.address for write in batch if not write.present})
        codes = rtnetlink.change([*netlink.promote_secondaries_requests(removed - {0}), *requests])[-len(batch) :]
        for position, write in enumerate(batch):
            if write.bgp_metric and not codes[position]:
                route = announced_routes.add_route_request(write.assigned.address, write.bgp_metric)
                [codes[position]] = rtnetlink.change([route])
        self._managed = (self._managed | {write.assigned for write in batch if write.present}) - {
            write.assigned for write in batch if not write.present
        }
        if removed:
            self._routes.forget_known_routes()
        if repaired:
            with suppress(OSError):  # The addresses are back, which matters more.
                self._routes.restore_lost_routes(rtnetlink, self._list_addresses(rtnetlink), repaired)
        return codes

    @asynccontextmanager
    async def _track_pending_write(self) -> AsyncIterator[None]:
        self._writers += 1
        try:
            yield
        finally:
            self._writers -= 1
            if not self._writers:
                written, self._writes_done = self._writes_done, anyio.Event()
                written.set()

    # ------------------------------------------------------------ kernel state

    async def _wait_for_writes(self) -> None:
        """Wait briefly for pending writes, so that a burst of them is read back once and not once per address."""
        with anyio.move_on_after(MAX_REFRESH_DELAY_SECONDS):
            while self._writers:
                await self._writes_done.wait()

    async def refresh(self, *, links: bool = True) -> None:
        """Take a full dump of the addresses, and of the interfaces if ``links`` is true."""
        async with self._netlink_lock:
            if links:
                self._update_links(
                    {
                        link.name: link
                        for link in await self._call_netlink(
                            lambda _: list_interfaces(), msg("virtual_ip.action_list_interfaces", "list interfaces")
                        )
                    }
                )
            names = {link.index: link.name for link in self._links.values()}
            dump = await self._call_netlink(
                self._dump_addresses, msg("virtual_ip.action_list_addresses", "list addresses")
            )
            current = {
                AssignedAddress(names[entry.index], entry.address, entry.prefix): entry
                for entry in dump
                if entry.index in names
            }
            self._managed |= {assigned for assigned, entry in current.items() if entry.added_by_hasys}
            boot_time = time.time() - time.monotonic()
            self._update_unmanaged_addresses(
                {
                    assigned.address: (assigned.interface, boot_time + entry.created)
                    for assigned, entry in current.items()
                    if assigned not in self._managed
                }
            )
            self._native_ipv6_links = source_address_avoidance.links_with_native_ipv6(dump)
            self._update_addresses(frozenset(current))

    def _update_unmanaged_addresses(self, native: dict[str, tuple[str, float]]) -> None:
        changed, self._native = native.keys() != self._native.keys(), native
        if changed:
            event, self._native_changed = self._native_changed, anyio.Event()
            event.set()

    def _list_addresses(self, rtnetlink: RouteNetlink) -> list[InterfaceAddress]:
        """Return all addresses, with ``added_by_hasys`` set on every address that this table added.

        The kernel's own mark is not enough. Older kernels do not store it, and NetworkManager clears it when it
        replaces an address.
        """
        names, managed = {link.index: link.name for link in self._links.values()}, self._managed
        return [
            replace(entry, added_by_hasys=True)
            if not entry.added_by_hasys
            and AssignedAddress(names.get(entry.index, ""), entry.address, entry.prefix) in managed
            else entry
            for entry in rtnetlink.addresses()
        ]

    def _dump_addresses(self, rtnetlink: RouteNetlink) -> list[InterfaceAddress]:
        """Return all addresses, after making sure that no virtual IP is preferred as the source address."""
        dump = self._list_addresses(rtnetlink)
        if corrections := source_address_avoidance.reordering_requests(dump):
            rtnetlink.change(corrections)
        with suppress(OSError):
            self._routes.refresh(rtnetlink, dump)
        return dump

    async def refresh_with_retry(self, *, links: bool = True) -> None:
        """Take a full dump, retrying for as long as an overloaded machine needs. ``error`` is set meanwhile."""
        while True:
            try:
                await self.refresh(links=links)
            except TemporaryError as e:
                if not self.error:
                    log.warning("%s; retrying until the kernel responds", e)
                self.error, links = str(e), True
                await anyio.sleep(RETRY_SECONDS)
            else:
                self.error = ""
                return

    async def run(self) -> None:
        """Keep the table current until cancelled."""
        async with self._close_on_exit():
            await self.refresh_with_retry()
            while True:
                links = await self._wait_for_possible_change()
                if links is not None:
                    await self._wait_for_writes()
                    await self.refresh_with_retry(links=links)

    async def _wait_for_possible_change(self) -> bool | None:
        """Wait until the addresses may have changed.

        Return True if the interfaces may have changed too or nothing is known, False if only the addresses may have
        changed, and None if nothing changed.
        """
        if self._pending_wait is None:
            self._pending_wait = asyncio.get_running_loop().run_in_executor(
                self._listener_executor, self._listener.wait
            )
        done, _ = await asyncio.wait(
            {self._pending_wait}, timeout=POLL_SECONDS * POLLS_PER_WAIT + NETLINK_TIMEOUT_SECONDS
        )
        if not done:  # The thread is starved. Its result is collected later.
            return True
        hint, self._pending_wait = self._pending_wait, None
        try:
            return hint.result()
        except OSError as e:
            log.warning("cannot receive address change notifications: %s", e.strerror or e)
            await anyio.sleep(RETRY_SECONDS)
            return True

    def _update_addresses(self, assigned: frozenset[AssignedAddress]) -> None:
        if assigned == self._assigned:
            return
        changed = frozenset(entry.address for entry in assigned ^ self._assigned)
        for address in changed:
            self._by_address.pop(address, None)
        for entry in sorted(entry for entry in assigned if entry.address in changed):
            self._by_address[entry.address] = (*self._by_address.get(entry.address, ()), entry)
        self._assigned = assigned
        self._wake_waiters(changed)
        self._on_change(changed)

    def _update_links(self, links: dict[str, Link]) -> None:
        if links != self._links:
            self._links = links
            self._wake_waiters(frozenset({""}))

    def _wake_waiters(self, changed: frozenset[str]) -> None:
        """Wake only the tasks that wait for one of the ``changed`` keys.

        There may be hundreds of addresses, and a change usually concerns just one of them.
        """
        self.revision += 1
        self._last_changed.update(dict.fromkeys(changed, self.revision))
        woken = list(self._waiters) if "" in changed else [None, *changed]
        for key in woken:
            event = self._waiters.pop(key, None)
            if event is not None:
                event.set()

    async def _call_netlink[T](self, operation: Callable[[RouteNetlink], T], description: str) -> T:
        """Run ``operation`` in a thread, on a netlink socket that is reused until a call fails."""
        try:
            # The call is shielded, or a cancelled caller's write could land after the caller's rollback.
            with anyio.fail_after(NETLINK_TIMEOUT_SECONDS, shield=True):
                return await run_abandonable(self._run_in_thread, operation, description)
        except TimeoutError:
            self._netlink = None  # The stuck thread keeps the old socket.
            raise TemporaryError(
                msg(
                    "virtual_ip.netlink_timeout",
                    "cannot {action}: the kernel did not respond within {seconds:g} s",
                    action=description,
                    seconds=NETLINK_TIMEOUT_SECONDS,
                )
            ) from None

    def _run_in_thread[T](self, operation: Callable[[RouteNetlink], T], description: str) -> T:
        rtnetlink, self._netlink = self._netlink, None
        try:
            rtnetlink = rtnetlink or RouteNetlink()
            result = operation(rtnetlink)
        except OSError as e:
            if rtnetlink is not None:
                rtnetlink.close()
            raise TemporaryError(
                msg("virtual_ip.netlink_failed", "cannot {action}: {error}", action=description, error=e.strerror or e)
            ) from None
        other, self._netlink = self._netlink, rtnetlink
        if other is not None:  # Left by a retry that started because this call was slow.
            other.close()
        return result

    @asynccontextmanager
    async def _close_on_exit(self) -> AsyncIterator[None]:
        try:
            yield
        finally:
            await self.close()

    async def close(self) -> None:
        """Close the sockets. The table must not be used afterwards."""
        rtnetlink, self._netlink = self._netlink, None
        if self._pending_wait is not None:
            self._pending_wait.cancel()
        self._listener_executor.shutdown(wait=False)
        with anyio.move_on_after(NETLINK_TIMEOUT_SECONDS, shield=True):
            await run_abandonable(self._listener.close)  # A poll may be in progress.
        self._routes.close()
        if rtnetlink is not None:
            rtnetlink.close()


def _explain_errno(assigned: AssignedAddress, code: int) -> str:
    """Return the kernel's error text, or the underlying cause where that text would not help."""
    if ":" in assigned.address and code == errno.EACCES:
        return msg(
            "virtual_ip.ipv6_disabled",
            "IPv6 is disabled on the interface; run 'echo 0 >/proc/sys/net/ipv6/conf/{interface}/disable_ipv6'",
            interface=assigned.interface,
        )
    if ":" in assigned.address and code in (errno.EINVAL, errno.EOPNOTSUPP):
        return msg(
            "virtual_ip.ipv6_unavailable",
            "IPv6 is unavailable on the interface; it requires an MTU of at least 1280 and a kernel booted "
            "with IPv6 enabled",
        )
    return os.strerror(code)
