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
from hasys.netlink import InterfaceAddress, Link, Route
from hasys.resources import connections, senders
from hasys.resources.hints import LOOK, LOOKS, Hints
from hasys.resources.links import interfaces, load
from hasys.resources.port import Permanent, Temporary
from hasys.resources.routes import Routes

BURST = 0.3
"""Most seconds for which own writes put off a look at what others may have changed."""
DEADLINE = 5.0
"""Seconds a netlink call may take before it is given up and named as the blocker."""
FOR_GOOD = (errno.EINVAL, errno.EPERM, errno.EOPNOTSUPP)
"""Errors that trying again does not mend."""

AGAIN = 1.0
"""Seconds until a kernel that did not answer is asked again."""

log = logging.getLogger(__name__)
T = TypeVar("T")


@dataclass(frozen=True, slots=True, order=True)
class Held:
    """An address on an interface."""

    interface: str
    address: str
    """Canonical spelling, without prefix length."""
    prefix: int


@dataclass(eq=False, slots=True)
class _Write:
    """One address to put on, or to take off, an interface."""

    held: Held
    there: bool
    hang_up: bool = False
    done: anyio.Event = field(default_factory=anyio.Event)
    error: Exception | None = None

    def __str__(self) -> str:
        verb, where = ("add", "to") if self.there else ("remove", "from")
        return f"{verb} {self.held.address} {where} {self.held.interface}"


class Addresses:
    """Of the network namespace that this process lives in."""

    def __init__(self, on_change: Callable[[frozenset[str]], None] = lambda addresses: None) -> None:
        """``on_change`` gets the addresses that appeared or went."""
        self.revision = 0
        """Grows when anything changed."""
        self.trouble = ""
        """Why what is known here may be old; empty: it is not."""
        self._on_change = on_change
        self._links: dict[str, Link] = {}
        self._held: frozenset[Held] = frozenset()
        self._by_address: dict[str, tuple[Held, ...]] = {}
        self._native: dict[str, tuple[str, float]] = {}
        self._readdressed = anyio.Event()
        self._own6: frozenset[int] = frozenset()
        self._news: dict[str | None, anyio.Event] = {}
        """By what somebody waits for."""
        self._last: dict[str, int] = {}
        """Address -> revision of its last change; empty: of the last change of an interface."""
        self._serial = anyio.Lock()
        self._queue: list[_Write] = []
        self._writers = 0
        self._written = anyio.Event()
        self._kernel: Route | None = None
        self._routes = Routes()
        self._ours: frozenset[Held] = frozenset()
        """Put there by hasys and not taken away by it: when one is put there again, it was lost."""
        self._hints = Hints()
        self._hint: asyncio.Future[bool | None] | None = None
        self._listener = ThreadPoolExecutor(1)
        """Not one of anyio's threads: it is occupied all the time, and they are few."""

    def link(self, name: str) -> Link | None:
        """Return the interface with this name or alternative name. Addresses can be added only by its real name."""
        found = self._links.get(name)
        return found or next((link for link in self._links.values() if name in link.alternative_names), None)

    def holders(self, address: str) -> tuple[Held, ...]:
        """Where an address is; normally nowhere or in one place."""
        return self._by_address.get(address, ())

    def native(self, address: str) -> tuple[str, float] | None:
        """Where this machine has the address without hasys, and since when (wall clock)."""
        return self._native.get(address)

    def natives(self) -> Mapping[str, str]:
        """Every address that is not hasys's and that others may reach, with its interface."""
        return {a: where for a, (where, _) in self._native.items() if not ipaddress.ip_address(a).is_link_local}

    async def readdressed(self) -> None:
        """Wait until :meth:`natives` are others."""
        await self._readdressed.wait()

    def on(self, name: str) -> tuple[tuple[str, int], ...]:
        """(address, prefix length) of each address on an interface."""
        return tuple((h.address, h.prefix) for h in sorted(self._held) if h.interface == name)

    async def changed(self, since: int, address: str | None = None) -> None:
        """Wait until something changed after revision ``since``; with an address: this address, or an interface; with
        an empty one: an interface."""
        while self._revision_of(address) <= since:
            await self._news.setdefault(address, anyio.Event()).wait()

    def _revision_of(self, address: str | None) -> int:
        return self.revision if address is None else max(self._last.get("", 0), self._last.get(address, 0))

    # ------------------------------------------------------------ writes

    async def add(self, held: Held) -> None:
        """Put it there; no error when it is there already. Raises ``Permanent`` or ``Temporary``."""
        if held.interface not in self._links:
            raise Temporary(f"interface {held.interface} does not exist")
        await self._write(_Write(held, there=True))

    async def remove(self, held: Held, *, hang_up: bool = False) -> None:
        """Take it away; no error when it is gone already. ``hang_up``: tell the other ends of its connections.
        Raises ``Permanent`` or ``Temporary``."""
        await self._write(_Write(held, there=False, hang_up=hang_up))

    async def _write(self, write: _Write) -> None:
        self._queue.append(write)
        try:
            async with self._writing(), self._serial:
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
            write.error = Temporary(f"cannot {write}: interrupted")
        more = f" and {len(batch) - 1} more" if len(batch) > 1 else ""
        try:
            codes = await self._call(lambda kernel: self._carry_out(kernel, batch), f"{batch[0]}{more}")
        except (Permanent, Temporary) as e:
            for write in batch:
                write.error = type(e)(str(e))
        else:
            held = set(self._held)
            for write, code in zip(batch, codes, strict=True):
                write.error = None
                if code:
                    kind = Permanent if code in FOR_GOOD else Temporary
                    write.error = kind(f"cannot {write}: {_why(write.held, code)}")
                elif write.there:
                    held.add(write.held)
                else:
                    held.discard(write.held)
            self._take(frozenset(held))
        finally:
            for write in batch:
                write.done.set()

    def _carry_out(self, kernel: Route, batch: Sequence[_Write]) -> list[int]:
        """The error number of each write; 0: it is so."""
        requests, removed, lost = [], set(), set()
        for write in batch:
            held, link = write.held, self._links.get(write.held.interface)
            index = link.index if link is not None else 0  # none: the kernel says so
            if write.there:
                late = index in self._own6
                if held in self._ours:
                    lost.add(index)
                requests.append(netlink.addition(index, held.address, held.prefix, deprecated=late))
            else:
                requests.append(netlink.removal(index, held.address, held.prefix))
                removed.add(index)
        if ending := {write.held.address for write in batch if write.hang_up}:
            with suppress(OSError):  # a kernel that cannot
                connections.reset(ending)
        codes = kernel.change([*netlink.promotions(removed - {0}), *requests])[-len(batch) :]
        self._ours = (self._ours | {w.held for w in batch if w.there}) - {w.held for w in batch if not w.there}
        if removed:
            self._routes.forget()
        if lost:
            with suppress(OSError):  # the addresses are there: that counts more
                self._routes.restore(kernel, kernel.addresses(), lost)
        return codes

    @asynccontextmanager
    async def _writing(self) -> AsyncIterator[None]:
        self._writers += 1
        try:
            yield
        finally:
            self._writers -= 1
            if not self._writers:
                written, self._written = self._written, anyio.Event()
                written.set()

    # ------------------------------------------------------------ what the kernel says

    async def _after_a_burst(self) -> None:
        """What is written here is known: a hundred addresses that come at once are read back once, not each time."""
        with anyio.move_on_after(BURST):
            while self._writers:
                await self._written.wait()

    async def read(self, *, links: bool = True) -> None:
        """Take a full dump now."""
        async with self._serial:
            if links:
                await to_thread.run_sync(load)
                self._take_links(
                    {link.name: link for link in await self._call(lambda _: interfaces(), "list interfaces")}
                )
            names = {link.index: link.name for link in self._links.values()}
            found = await self._call(self._look, "list addresses")
            held = {Held(names[a.index], a.address, a.prefix): a for a in found if a.index in names}
            self._ours |= {h for h, a in held.items() if a.ours}
            booted = time.time() - time.monotonic()
            self._take_native(
                {h.address: (h.interface, booted + a.created) for h, a in held.items() if h not in self._ours}
            )
            self._own6 = senders.with_own_ipv6(found)
            self._take(frozenset(held))

    def _take_native(self, native: dict[str, tuple[str, float]]) -> None:
        others, self._native = native.keys() != self._native.keys(), native
        if others:
            news, self._readdressed = self._readdressed, anyio.Event()
            news.set()

    def _look(self, kernel: Route) -> list[InterfaceAddress]:
        """Every address; what would speak for this machine in place of its own ones steps back."""
        found = kernel.addresses()
        if wrong := senders.behind_own(found):
            kernel.change(wrong)
        with suppress(OSError):
            self._routes.look(kernel, found)
        return found

    async def begin(self, *, links: bool = True) -> None:
        """Take a full dump, however long the kernel of a starved machine needs: ``trouble`` says so meanwhile."""
        while True:
            try:
                await self.read(links=links)
            except Temporary as e:
                if not self.trouble:
                    log.warning("%s: asked again until it answers", e)
                self.trouble, links = str(e), True
                await anyio.sleep(AGAIN)
            else:
                self.trouble = ""
                return

    async def run(self) -> None:
        """Keep reading until cancelled."""
        async with self._closed_at_end():
            await self.begin()
            while True:
                links = await self._heard()
                if links is not None:
                    await self._after_a_burst()
                    await self.begin(links=links)

    async def _heard(self) -> bool | None:
        """Wait until the addresses may be others; True: the links too, or nobody knows; None: they are not."""
        if self._hint is None:
            self._hint = asyncio.get_running_loop().run_in_executor(self._listener, self._hints.wait)
        done, _ = await asyncio.wait({self._hint}, timeout=LOOK * LOOKS + DEADLINE)
        if not done:  # its thread had no time: it is still heard
            return True
        hint, self._hint = self._hint, None
        try:
            return hint.result()
        except OSError as e:
            log.warning("cannot hear of changes of addresses: %s", e.strerror or e)
            await anyio.sleep(AGAIN)
            return True

    def _take(self, held: frozenset[Held]) -> None:
        if held == self._held:
            return
        different = frozenset(h.address for h in held ^ self._held)
        for address in different:
            self._by_address.pop(address, None)
        for h in sorted(h for h in held if h.address in different):
            self._by_address[h.address] = (*self._by_address.get(h.address, ()), h)
        self._held = held
        self._tell(different)
        self._on_change(different)

    def _take_links(self, links: dict[str, Link]) -> None:
        if links != self._links:
            self._links = links
            self._tell(frozenset({""}))

    def _tell(self, changed: frozenset[str]) -> None:
        """Wake those who wait for one of these, and no others: with hundreds of addresses each change concerns one."""
        self.revision += 1
        self._last.update(dict.fromkeys(changed, self.revision))
        woken = list(self._news) if "" in changed else [None, *changed]
        for key in woken:
            news = self._news.pop(key, None)
            if news is not None:
                news.set()

    async def _call(self, work: Callable[[Route], T], what: str) -> T:
        """Run netlink work in a thread, on one socket that lives until a call fails."""
        try:
            # Shielded: a cancelled caller must not leave a write behind that happens after its own undoing.
            with anyio.fail_after(DEADLINE, shield=True):
                return await to_thread.run_sync(self._work, work, what, abandon_on_cancel=True)
        except TimeoutError:
            self._kernel = None  # the stuck thread keeps the old one
            raise Temporary(f"the kernel did not {what} within {DEADLINE:g} s") from None

    def _work(self, work: Callable[[Route], T], what: str) -> T:
        kernel, self._kernel = self._kernel, None
        try:
            kernel = kernel or Route()
            result = work(kernel)
        except OSError as e:
            if kernel is not None:
                kernel.close()
            raise Temporary(f"cannot {what}: {e.strerror or e}") from None
        other, self._kernel = self._kernel, kernel
        if other is not None:  # of a call that was asked again because this one took so long
            other.close()
        return result

    @asynccontextmanager
    async def _closed_at_end(self) -> AsyncIterator[None]:
        try:
            yield
        finally:
            await self.close()

    async def close(self) -> None:
        """Give the sockets back; nothing may be asked any more."""
        kernel, self._kernel = self._kernel, None
        if self._hint is not None:
            self._hint.cancel()
        self._listener.shutdown(wait=False)
        with anyio.move_on_after(DEADLINE, shield=True):
            await to_thread.run_sync(self._hints.close, abandon_on_cancel=True)  # a look may be under way
        self._routes.close()
        if kernel is not None:
            kernel.close()


def _why(held: Held, code: int) -> str:
    """The kernel's reason; where it does not help, what is behind it."""
    if ":" in held.address and code == errno.EACCES:
        return f"IPv6 is off there: echo 0 >/proc/sys/net/ipv6/conf/{held.interface}/disable_ipv6"
    if ":" in held.address and code in (errno.EINVAL, errno.EOPNOTSUPP):
        return "IPv6 is off there: it needs an MTU of at least 1280, and a kernel that was not started without it"
    return os.strerror(code)
