"""Test the table of the machine's addresses: which waiters a change wakes, and how writes reach the kernel."""

import errno
import threading
from collections.abc import Callable, Iterator, Sequence
from typing import Any

import anyio
import anyio.lowlevel
import pytest

from hasys.linux.netlink import Link, Request
from hasys.resources.driver import PermanentError
from hasys.resources.virtual_ip.addresses import MAX_REFRESH_DELAY_SECONDS, AddressTable, AssignedAddress
from hasys.resources.virtual_ip.netlink_listener import NetlinkListener
from tests.support.messages import english

pytestmark = pytest.mark.anyio


@pytest.fixture(autouse=True)
def close_listeners(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """Close the sockets that a test leaves open. Otherwise the garbage collector's warning would fail a later test."""
    opened: list[NetlinkListener] = []

    def tracked_listener() -> NetlinkListener:
        opened.append(NetlinkListener())
        return opened[-1]

    monkeypatch.setattr("hasys.resources.virtual_ip.addresses.NetlinkListener", tracked_listener)
    yield
    for listener in opened:
        listener.close()  # AddressTable.close() may have deferred this to a thread.


def test_closing_twice_does_not_touch_reused_descriptor() -> None:
    first = NetlinkListener()
    first.close()
    second = NetlinkListener()
    first.close()
    second.close()
    assert second.wait() is None


class Waiters:
    """Tasks that each wait for a change of one key. ``woken`` holds the keys whose wait has ended."""

    def __init__(self) -> None:
        self.addresses = AddressTable()
        self.woken: set[str | None] = set()

    async def wait(self, key: str | None) -> None:
        await self.addresses.wait_for_change(self.addresses.revision, key)
        self.woken.add(key)


async def test_address_change_wakes_only_its_own_waiters() -> None:
    waiters = Waiters()
    names = [f"10.0.1.{i}" for i in range(1, 200)]
    async with anyio.create_task_group() as tasks:
        for key in (None, "", *names):
            tasks.start_soon(waiters.wait, key)
        await anyio.wait_all_tasks_blocked()
        waiters.addresses._update_addresses(frozenset({AssignedAddress("eth0", names[7], 32)}))
        await anyio.wait_all_tasks_blocked()
        assert waiters.woken == {None, names[7]}
        assert waiters.addresses.assignments(names[7]) == (AssignedAddress("eth0", names[7], 32),)
        waiters.addresses._update_links({"eth0": Link("eth0", 2, b"", True, True)})
        await anyio.wait_all_tasks_blocked()
        assert waiters.woken == {None, "", *names}
    await waiters.addresses.close()


async def test_wait_returns_immediately_for_change_before_it_started() -> None:
    addresses = AddressTable()
    before = addresses.revision
    addresses._update_addresses(frozenset({AssignedAddress("eth0", "10.0.0.1", 24)}))
    addresses._update_addresses(
        frozenset({AssignedAddress("eth0", "10.0.0.1", 24), AssignedAddress("eth0", "10.0.0.2", 24)})
    )
    addresses._update_addresses(frozenset({AssignedAddress("eth0", "10.0.0.2", 24)}))
    with anyio.fail_after(1):
        await addresses.wait_for_change(before, "10.0.0.1")
        await addresses.wait_for_change(before, "10.0.0.2")
    assert addresses.assignments("10.0.0.1") == ()
    with anyio.move_on_after(1) as waiting:
        await addresses.wait_for_change(before, "10.0.0.3")
    assert waiting.cancelled_caught
    await addresses.close()


class FakeRouteNetlink:
    """A netlink socket that accepts every change except for one address, and records the size of each batch."""

    def __init__(self) -> None:
        self.batches: list[int] = []
        self.invalid_address = b"nothing"
        """The packed address for which a change fails with ``EINVAL``."""

    def change(self, requests: Sequence[Request]) -> list[int]:
        self.batches.append(len(requests))
        return [errno.EINVAL if self.invalid_address in r.body else 0 for r in requests]


class SlowAddressTable(AddressTable):
    """An address table for which every netlink call takes 10 ms. ``refreshes`` counts the reads from the kernel."""

    def __init__(self) -> None:
        super().__init__()
        self.refreshes = 0
        self.route = FakeRouteNetlink()
        self._update_links({"eth0": Link("eth0", 2, b"", True, True)})
        self.written = anyio.Event()

    async def _call_netlink(self, operation: Callable[[Any], Any], description: str) -> Any:
        with anyio.CancelScope(shield=True):
            await anyio.sleep(0.01)
        self.written.set()
        self.written = anyio.Event()
        return operation(self.route)

    async def _wait_for_possible_change(self) -> bool:
        await self.written.wait()
        return False

    async def refresh(self, *, links: bool = True) -> None:
        self.refreshes += 1
        async with self._netlink_lock:
            await anyio.sleep(0.05)


def assigned(number: int) -> AssignedAddress:
    return AssignedAddress("eth0", f"10.0.1.{number}", 32)


async def test_two_hundred_addresses_are_added_in_one_batch_with_few_refreshes() -> None:
    table = SlowAddressTable()
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(table.run)
        await anyio.sleep(1)
        before, started_at = table.refreshes, anyio.current_time()
        async with anyio.create_task_group() as burst:
            for i in range(1, 201):
                burst.start_soon(table.add, assigned(i))
        elapsed = anyio.current_time() - started_at
        assert table.route.batches == [200]
        assert table.refreshes - before <= elapsed / MAX_REFRESH_DELAY_SECONDS + 1
        assert all(table.assignments(f"10.0.1.{i}") for i in range(1, 201))
        tasks.cancel_scope.cancel()


async def test_refused_address_is_reported_and_others_are_added() -> None:
    table = SlowAddressTable()
    table.route.invalid_address = bytes([10, 0, 1, 3])
    errors: list[str] = []

    async def add(number: int) -> None:
        try:
            await table.add(assigned(number))
        except PermanentError as e:
            errors.append(str(e))

    async with anyio.create_task_group() as burst:
        for i in (1, 2, 3):
            burst.start_soon(add, i)
    assert errors == ["cannot add 10.0.1.3 to eth0: Invalid argument"]
    assert [bool(table.assignments(f"10.0.1.{i}")) for i in range(1, 4)] == [True, True, False]
    await table.close()


async def test_cancellation_leaves_no_write_that_completes_later() -> None:
    """A write that has not started is dropped. A write in progress is awaited, so that it can be undone."""
    table = SlowAddressTable()
    async with anyio.create_task_group() as tasks:
        for i in (1, 2):
            tasks.start_soon(table.add, assigned(i))
        await anyio.sleep(0.005)
        tasks.start_soon(table.add, assigned(3))
        await anyio.lowlevel.checkpoint()
        tasks.cancel_scope.cancel()
    present = [bool(table.assignments(f"10.0.1.{i}")) for i in (1, 2, 3)]
    await anyio.sleep(0.1)
    assert present == [True, True, False]
    assert table.route.batches == [2]
    await table.close()


@pytest.fixture
def kernel_ready(monkeypatch: pytest.MonkeyPatch) -> Iterator[threading.Event]:
    """Shorten the netlink timeouts, and yield an event on which a test's fake kernel calls block."""
    for name, value in (("NETLINK_TIMEOUT_SECONDS", 0.01), ("POLL_SECONDS", 0.001), ("RETRY_SECONDS", 0.001)):
        monkeypatch.setattr(f"hasys.resources.virtual_ip.addresses.{name}", value)
    ready = threading.Event()
    yield ready
    ready.set()


@pytest.mark.parametrize("anyio_backend", ["asyncio"])  # threads ignore virtual time
async def test_unresponsive_kernel_is_reported_and_retried_until_it_responds(
    kernel_ready: threading.Event, monkeypatch: pytest.MonkeyPatch
) -> None:
    addresses = AddressTable()
    monkeypatch.setattr("hasys.resources.virtual_ip.addresses.list_interfaces", kernel_ready.wait)
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(addresses.run)
        while not addresses.error:  # noqa: ASYNC110  # no event signals this
            await anyio.sleep(0.001)
        assert addresses.error == english(
            "virtual_ip.netlink_timeout", action=english("virtual_ip.action_list_interfaces"), seconds="0.01"
        )
        monkeypatch.undo()
        kernel_ready.set()
        while addresses.error:  # noqa: ASYNC110
            await anyio.sleep(0.001)
        assert addresses.link("lo") is not None
        tasks.cancel_scope.cancel()


@pytest.mark.parametrize("anyio_backend", ["asyncio"])  # threads ignore virtual time
async def test_change_noticed_after_timeout_is_still_read(
    kernel_ready: threading.Event, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The listener thread misses its timeout, and its late result must still be used."""
    addresses, refreshes = AddressTable(), list[bool]()

    async def record_refresh(*, links: bool = True) -> None:
        refreshes.append(links)

    monkeypatch.setattr(addresses, "refresh", record_refresh)
    monkeypatch.setattr(addresses._listener, "wait", lambda: not kernel_ready.wait())
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(addresses.run)
        while len(refreshes) < 3:  # noqa: ASYNC110
            await anyio.sleep(0.001)
        assert all(refreshes), "the changes are unknown, so everything is read"
        kernel_ready.set()
        while refreshes[-1]:  # noqa: ASYNC110
            await anyio.sleep(0.001)
        tasks.cancel_scope.cancel()
