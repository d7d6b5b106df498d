"""The addresses and links of this machine: read from the kernel, never remembered.

The truth is a full dump, taken when :mod:`hasys.resources.hints` says that it may differ. All dumps and writes happen
in one worker thread, one at a time, with a deadline, so that the event loop never waits for the kernel's rtnl lock.
Writes that wait for their turn leave together: two hundred addresses take as long as a few.
"""

from __future__ import annotations

import asyncio
import errno
import ipaddress
import logging
import os
import time
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field
from typing import TypeVar

import anyio
from anyio import to_thread

from hasys import netlink
from hasys.netlink import InterfaceAddress, Link, RouteNetlink
from hasys.resources import connections, senders
from hasys.resources.hints import POLL_SECONDS, POLLS_PER_WAIT, NetlinkListener
from hasys.resources.links import list_interfaces, preload
from hasys.resources.port import PermanentError, TemporaryError
from hasys.resources.routes import RouteTracker

MAX_REFRESH_DELAY_SECONDS = 0.3
"""Most seconds for which own writes put off a look at what others may have changed."""
NETLINK_TIMEOUT_SECONDS = 5.0
"""Seconds a netlink call may take before it is given up and named as the blocker."""
PERMANENT_ERRNOS = (errno.EINVAL, errno.EPERM, errno.EOPNOTSUPP)
"""Errors that trying again does not mend."""

RETRY_SECONDS = 1.0
"""Seconds until a kernel that did not answer is asked again."""

log = logging.getLogger(__name__)
T = TypeVar("T")


@dataclass(frozen=True, slots=True, order=True)
class AssignedAddress:
    """An address on an interface."""

    interface: str
    address: str
    """Canonical spelling, without prefix length."""
    prefix: int


@dataclass(eq=False, slots=True)
class _AddressWrite:
    """One address to put on, or to take off, an interface."""

    assigned: AssignedAddress
    present: bool
    reset_connections: bool = False
    done: anyio.Event = field(default_factory=anyio.Event)
    error: Exception | None = None

    def __str__(self) -> str:
        verb, preposition = ("add", "to") if self.present else ("remove", "from")
        return f"{verb} {self.assigned.address} {preposition} {self.assigned.interface}"


class AddressTable:
    """Of the network namespace that this process lives in."""

    def __init__(self, on_change: Callable[[frozenset[str]], None] = lambda addresses: None) -> None:
        """``on_change`` gets the addresses that appeared or went."""
        self.revision = 0
        """Grows when anything changed."""
        self.error = ""
        """Why what is known here may be old; empty: it is not."""
        self._on_change = on_change
        self._links: dict[str, Link] = {}
        self._assigned: frozenset[AssignedAddress] = frozenset()
        self._by_address: dict[str, tuple[AssignedAddress, ...]] = {}
        self._native: dict[str, tuple[str, float]] = {}
        self._native_changed = anyio.Event()
        self._native_ipv6_links: frozenset[int] = frozenset()
        self._waiters: dict[str | None, anyio.Event] = {}
        """By what somebody waits for."""
        self._last_changed: dict[str, int] = {}
        """Address -> revision of its last change; empty: of the last change of an interface."""
        self._netlink_lock = anyio.Lock()
        self._queue: list[_AddressWrite] = []
        self._writers = 0
        self._writes_done = anyio.Event()
        self._netlink: RouteNetlink | None = None
        self._routes = RouteTracker()
        self._managed: frozenset[AssignedAddress] = frozenset()
        """Put there by hasys and not taken away by it: when one is put there again, it was lost."""
        self._listener = NetlinkListener()
        self._pending_wait: asyncio.Future[bool | None] | None = None
        self._listener_executor = ThreadPoolExecutor(1)
        """Not one of anyio's threads: it is occupied all the time, and they are few."""

    def link(self, name: str) -> Link | None:
        """Return the interface with this name or alternative name. Addresses can be added only by its real name."""
        exact = self._links.get(name)
        return exact or next((link for link in self._links.values() if name in link.alternative_names), None)

    def assignments(self, address: str) -> tuple[AssignedAddress, ...]:
        """Where an address is; normally nowhere or in one place."""
        return self._by_address.get(address, ())

    def native_assignment(self, address: str) -> tuple[str, float] | None:
        """Where this machine has the address without hasys, and since when (wall clock)."""
        return self._native.get(address)

    def native_addresses(self) -> Mapping[str, str]:
        """Every address that is not hasys's and that others may reach, with its interface."""
        return {
            address: interface
            for address, (interface, _) in self._native.items()
            if not ipaddress.ip_address(address).is_link_local
        }

    async def wait_for_native_change(self) -> None:
        """Wait until :meth:`native_addresses` are others."""
        await self._native_changed.wait()

    def addresses_on(self, name: str) -> tuple[tuple[str, int], ...]:
        """(address, prefix length) of each address on an interface."""
        return tuple(
            (assigned.address, assigned.prefix) for assigned in sorted(self._assigned) if assigned.interface == name
        )

    async def wait_for_change(self, since: int, address: str | None = None) -> None:
        """Wait until something changed after revision ``since``; with an address: this address, or an interface; with
        an empty one: an interface."""
        while self._revision_of(address) <= since:
            await self._waiters.setdefault(address, anyio.Event()).wait()

    def _revision_of(self, address: str | None) -> int:
        return (
            self.revision if address is None else max(self._last_changed.get("", 0), self._last_changed.get(address, 0))
        )

    # ------------------------------------------------------------ writes

    async def add(self, assigned: AssignedAddress) -> None:
        """Put it there; no error when it is there already. Raises ``PermanentError`` or ``TemporaryError``."""
        if assigned.interface not in self._links:
            raise TemporaryError(f"interface {assigned.interface} does not exist")
        await self._submit(_AddressWrite(assigned, present=True))

    async def remove(self, assigned: AssignedAddress, *, reset_connections: bool = False) -> None:
        """Take it away; no error when it is gone already. ``reset_connections``: tell the other ends of its connections.
        Raises ``PermanentError`` or ``TemporaryError``."""
        await self._submit(_AddressWrite(assigned, present=False, reset_connections=reset_connections))

    async def _submit(self, write: _AddressWrite) -> None:
        self._queue.append(write)
        try:
            async with self._track_writer(), self._netlink_lock:
                if write in self._queue:  # else somebody took it along
                    await self._flush()
        finally:
            if write in self._queue:
                self._queue.remove(write)
            elif not write.done.is_set():
                # A cancelled caller must not leave a write behind that happens after its own undoing.
                with anyio.CancelScope(shield=True):
                    await write.done.wait()
        if write.error is not None:
            raise write.error

    async def _flush(self) -> None:
        """Carry out all that waits, in its order."""
        batch, self._queue = self._queue, []
        for write in batch:
            write.error = TemporaryError(f"cannot {write}: interrupted")
        suffix = f" and {len(batch) - 1} more" if len(batch) > 1 else ""
        try:
            codes = await self._call_netlink(
                lambda rtnetlink: self._apply_batch(rtnetlink, batch), f"{batch[0]}{suffix}"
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
                    write.error = error_type(f"cannot {write}: {_explain_errno(write.assigned, code)}")
                elif write.present:
                    assigned.add(write.assigned)
                else:
                    assigned.discard(write.assigned)
            self._update_addresses(frozenset(assigned))
        finally:
            for write in batch:
                write.done.set()

    def _apply_batch(self, rtnetlink: RouteNetlink, batch: Sequence[_AddressWrite]) -> list[int]:
        """The error number of each write; 0: it is so."""
        requests, removed, repaired = [], set(), set()
        for write in batch:
            assigned, link = write.assigned, self._links.get(write.assigned.interface)
            index = link.index if link is not None else 0  # none: the kernel says so
            if write.present:
                deprecated = index in self._native_ipv6_links
                if assigned in self._managed:
                    repaired.add(index)
                requests.append(
                    netlink.add_address_request(index, assigned.address, assigned.prefix, deprecated=deprecated)
                )
            else:
                requests.append(netlink.delete_address_request(index, assigned.address, assigned.prefix))
                removed.add(index)
        if to_reset := {write.assigned.address for write in batch if write.reset_connections}:
            with suppress(OSError):  # a kernel that cannot
                connections.reset_connections(to_reset)
        codes = rtnetlink.change([*netlink.promote_requests(removed - {0}), *requests])[-len(batch) :]
        self._managed = (self._managed | {write.assigned for write in batch if write.present}) - {
            write.assigned for write in batch if not write.present
        }
        if removed:
            self._routes.invalidate()
        if repaired:
            with suppress(OSError):  # the addresses are there: that counts more
                self._routes.restore(rtnetlink, rtnetlink.addresses(), repaired)
        return codes

    @asynccontextmanager
    async def _track_writer(self) -> AsyncIterator[None]:
        self._writers += 1
        try:
            yield
        finally:
            self._writers -= 1
            if not self._writers:
                written, self._writes_done = self._writes_done, anyio.Event()
                written.set()

    # ------------------------------------------------------------ what the kernel says

    async def _wait_for_writes(self) -> None:
        """What is written here is known: a hundred addresses that come at once are read back once, not each time."""
        with anyio.move_on_after(MAX_REFRESH_DELAY_SECONDS):
            while self._writers:
                await self._writes_done.wait()

    async def refresh(self, *, links: bool = True) -> None:
        """Take a full dump now."""
        async with self._netlink_lock:
            if links:
                await to_thread.run_sync(preload)
                self._update_links(
                    {
                        link.name: link
                        for link in await self._call_netlink(lambda _: list_interfaces(), "list interfaces")
                    }
                )
            names = {link.index: link.name for link in self._links.values()}
            dump = await self._call_netlink(self._dump_addresses, "list addresses")
            current = {
                AssignedAddress(names[entry.index], entry.address, entry.prefix): entry
                for entry in dump
                if entry.index in names
            }
            self._managed |= {assigned for assigned, entry in current.items() if entry.added_by_hasys}
            boot_time = time.time() - time.monotonic()
            self._update_native(
                {
                    assigned.address: (assigned.interface, boot_time + entry.created)
                    for assigned, entry in current.items()
                    if assigned not in self._managed
                }
            )
            self._native_ipv6_links = senders.links_with_native_ipv6(dump)
            self._update_addresses(frozenset(current))

    def _update_native(self, native: dict[str, tuple[str, float]]) -> None:
        changed, self._native = native.keys() != self._native.keys(), native
        if changed:
            event, self._native_changed = self._native_changed, anyio.Event()
            event.set()

    def _dump_addresses(self, rtnetlink: RouteNetlink) -> list[InterfaceAddress]:
        """Every address; what would speak for this machine in place of its own ones steps back."""
        dump = rtnetlink.addresses()
        if corrections := senders.reordering_requests(dump):
            rtnetlink.change(corrections)
        with suppress(OSError):
            self._routes.refresh(rtnetlink, dump)
        return dump

    async def refresh_with_retry(self, *, links: bool = True) -> None:
        """Take a full dump, however long the kernel of a starved machine needs: ``error`` says so meanwhile."""
        while True:
            try:
                await self.refresh(links=links)
            except TemporaryError as e:
                if not self.error:
                    log.warning("%s: asked again until it answers", e)
                self.error, links = str(e), True
                await anyio.sleep(RETRY_SECONDS)
            else:
                self.error = ""
                return

    async def run(self) -> None:
        """Keep reading until cancelled."""
        async with self._close_on_exit():
            await self.refresh_with_retry()
            while True:
                links = await self._wait_for_hint()
                if links is not None:
                    await self._wait_for_writes()
                    await self.refresh_with_retry(links=links)

    async def _wait_for_hint(self) -> bool | None:
        """Wait until the addresses may be others; True: the links too, or nobody knows; None: they are not."""
        if self._pending_wait is None:
            self._pending_wait = asyncio.get_running_loop().run_in_executor(
                self._listener_executor, self._listener.wait
            )
        done, _ = await asyncio.wait(
            {self._pending_wait}, timeout=POLL_SECONDS * POLLS_PER_WAIT + NETLINK_TIMEOUT_SECONDS
        )
        if not done:  # its thread had no time: it is still heard
            return True
        hint, self._pending_wait = self._pending_wait, None
        try:
            return hint.result()
        except OSError as e:
            log.warning("cannot hear of changes of addresses: %s", e.strerror or e)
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
        self._notify(changed)
        self._on_change(changed)

    def _update_links(self, links: dict[str, Link]) -> None:
        if links != self._links:
            self._links = links
            self._notify(frozenset({""}))

    def _notify(self, changed: frozenset[str]) -> None:
        """Wake those who wait for one of these, and no others: with hundreds of addresses each change concerns one."""
        self.revision += 1
        self._last_changed.update(dict.fromkeys(changed, self.revision))
        woken = list(self._waiters) if "" in changed else [None, *changed]
        for key in woken:
            event = self._waiters.pop(key, None)
            if event is not None:
                event.set()

    async def _call_netlink(self, operation: Callable[[RouteNetlink], T], description: str) -> T:
        """Run netlink work in a thread, on one socket that lives until a call fails."""
        try:
            # Shielded: a cancelled caller must not leave a write behind that happens after its own undoing.
            with anyio.fail_after(NETLINK_TIMEOUT_SECONDS, shield=True):
                return await to_thread.run_sync(self._run_in_thread, operation, description, abandon_on_cancel=True)
        except TimeoutError:
            self._netlink = None  # the stuck thread keeps the old one
            raise TemporaryError(f"the kernel did not {description} within {NETLINK_TIMEOUT_SECONDS:g} s") from None

    def _run_in_thread(self, operation: Callable[[RouteNetlink], T], description: str) -> T:
        rtnetlink, self._netlink = self._netlink, None
        try:
            rtnetlink = rtnetlink or RouteNetlink()
            result = operation(rtnetlink)
        except OSError as e:
            if rtnetlink is not None:
                rtnetlink.close()
            raise TemporaryError(f"cannot {description}: {e.strerror or e}") from None
        other, self._netlink = self._netlink, rtnetlink
        if other is not None:  # of a call that was asked again because this one took so long
            other.close()
        return result

    @asynccontextmanager
    async def _close_on_exit(self) -> AsyncIterator[None]:
        try:
            yield
        finally:
            await self.close()

    async def close(self) -> None:
        """Give the sockets back; nothing may be asked any more."""
        rtnetlink, self._netlink = self._netlink, None
        if self._pending_wait is not None:
            self._pending_wait.cancel()
        self._listener_executor.shutdown(wait=False)
        with anyio.move_on_after(NETLINK_TIMEOUT_SECONDS, shield=True):
            await to_thread.run_sync(self._listener.close, abandon_on_cancel=True)  # a look may be under way
        self._routes.close()
        if rtnetlink is not None:
            rtnetlink.close()


def _explain_errno(assigned: AssignedAddress, code: int) -> str:
    """The kernel's reason; where it does not help, what is behind it."""
    if ":" in assigned.address and code == errno.EACCES:
        return f"IPv6 is off there: echo 0 >/proc/sys/net/ipv6/conf/{assigned.interface}/disable_ipv6"
    if ":" in assigned.address and code in (errno.EINVAL, errno.EOPNOTSUPP):
        return "IPv6 is off there: it needs an MTU of at least 1280, and a kernel that was not started without it"
    return os.strerror(code)
