"""Who is woken by a change of the machine's addresses."""

from __future__ import annotations

import errno
import threading
from collections.abc import Callable, Iterator, Sequence
from typing import Any

import anyio
import anyio.lowlevel
import pytest

from hasys.netlink import Link, Request
from hasys.resources.addresses import BURST, Addresses, Held
from hasys.resources.hints import Hints
from hasys.resources.port import Permanent

pytestmark = pytest.mark.anyio


@pytest.fixture(autouse=True)
def sockets_closed(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """Close the sockets that a test leaves open. The garbage collector's warning would fail some later test."""
    opened: list[Hints] = []

    def tracked() -> Hints:
        opened.append(Hints())
        return opened[-1]

    monkeypatch.setattr("hasys.resources.addresses.Hints", tracked)
    yield
    for hints in opened:
        hints.close()  # Addresses.close() may have left this to a thread that has not run yet.


def test_closing_twice_does_not_touch_a_reused_descriptor() -> None:
    first = Hints()
    first.close()
    second = Hints()
    first.close()
    second.close()
    assert second.wait() is None


class Waiters:
    """Each waits for one thing; ``woken`` tells whose wait ended."""

    def __init__(self) -> None:
        self.addresses = Addresses()
        self.woken: set[str | None] = set()

    async def wait(self, key: str | None) -> None:
        await self.addresses.changed(self.addresses.revision, key)
        self.woken.add(key)


async def test_a_change_of_one_address_among_hundreds_wakes_who_waits_for_it_and_nobody_else() -> None:
    waiters = Waiters()
    names = [f"10.0.1.{i}" for i in range(1, 200)]
    async with anyio.create_task_group() as tasks:
        for key in (None, "", *names):
            tasks.start_soon(waiters.wait, key)
        await anyio.wait_all_tasks_blocked()
        waiters.addresses._take(frozenset({Held("eth0", names[7], 32)}))
        await anyio.wait_all_tasks_blocked()
        assert waiters.woken == {None, names[7]}
        assert waiters.addresses.holders(names[7]) == (Held("eth0", names[7], 32),)
        waiters.addresses._take_links({"eth0": Link("eth0", 2, b"", True, True)})
        await anyio.wait_all_tasks_blocked()
        assert waiters.woken == {None, "", *names}
    await waiters.addresses.close()


async def test_what_changed_before_the_wait_began_ends_it_at_once() -> None:
    addresses = Addresses()
    before = addresses.revision
    addresses._take(frozenset({Held("eth0", "10.0.0.1", 24)}))
    addresses._take(frozenset({Held("eth0", "10.0.0.1", 24), Held("eth0", "10.0.0.2", 24)}))
    addresses._take(frozenset({Held("eth0", "10.0.0.2", 24)}))
    with anyio.fail_after(1):
        await addresses.changed(before, "10.0.0.1")
        await addresses.changed(before, "10.0.0.2")
    assert addresses.holders("10.0.0.1") == ()
    with anyio.move_on_after(1) as waiting:
        await addresses.changed(before, "10.0.0.3")
    assert waiting.cancelled_caught
    await addresses.close()


class ObedientRoute:
    """Does what it is told, and remembers how many changes came at once."""

    def __init__(self) -> None:
        self.batches: list[int] = []
        self.refused = b"nothing"
        """A packed address that is invalid."""

    def change(self, requests: Sequence[Request]) -> list[int]:
        self.batches.append(len(requests))
        return [errno.EINVAL if self.refused in r.body else 0 for r in requests]


class SlowKernel(Addresses):
    """Every call of the kernel takes 10 ms; ``looks`` counts those that only read."""

    def __init__(self) -> None:
        super().__init__()
        self.looks = 0
        self.route = ObedientRoute()
        self._take_links({"eth0": Link("eth0", 2, b"", True, True)})
        self.written = anyio.Event()

    async def _call(self, work: Callable[[Any], Any], what: str) -> Any:
        with anyio.CancelScope(shield=True):
            await anyio.sleep(0.01)
        self.written.set()
        self.written = anyio.Event()
        return work(self.route)

    async def _heard(self) -> bool:
        await self.written.wait()
        return False

    async def read(self, *, links: bool = True) -> None:
        self.looks += 1
        async with self._serial:
            await anyio.sleep(0.05)


def held(number: int) -> Held:
    return Held("eth0", f"10.0.1.{number}", 32)


async def test_two_hundred_addresses_leave_in_one_call_and_are_read_back_a_few_times() -> None:
    kernel = SlowKernel()
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(kernel.run)
        await anyio.sleep(1)
        before, begun = kernel.looks, anyio.current_time()
        async with anyio.create_task_group() as burst:
            for i in range(1, 201):
                burst.start_soon(kernel.add, held(i))
        took = anyio.current_time() - begun
        assert kernel.route.batches == [200]
        assert kernel.looks - before <= took / BURST + 1
        assert all(kernel.holders(f"10.0.1.{i}") for i in range(1, 201))
        tasks.cancel_scope.cancel()


async def test_one_that_the_kernel_refuses_is_named_and_the_others_are_there() -> None:
    kernel = SlowKernel()
    kernel.route.refused = bytes([10, 0, 1, 3])
    refused: list[str] = []

    async def add(number: int) -> None:
        try:
            await kernel.add(held(number))
        except Permanent as e:
            refused.append(str(e))

    async with anyio.create_task_group() as burst:
        for i in (1, 2, 3):
            burst.start_soon(add, i)
    assert refused == ["cannot add 10.0.1.3 to eth0: Invalid argument"]
    assert [bool(kernel.holders(f"10.0.1.{i}")) for i in range(1, 4)] == [True, True, False]
    await kernel.close()


async def test_who_is_cancelled_leaves_no_write_behind_that_comes_later() -> None:
    """One that has not begun is forgotten; one that has is waited for, so that it can be undone."""
    kernel = SlowKernel()
    async with anyio.create_task_group() as tasks:
        for i in (1, 2):
            tasks.start_soon(kernel.add, held(i))
        await anyio.sleep(0.005)
        tasks.start_soon(kernel.add, held(3))
        await anyio.lowlevel.checkpoint()
        tasks.cancel_scope.cancel()
    known = [bool(kernel.holders(f"10.0.1.{i}")) for i in (1, 2, 3)]
    await anyio.sleep(0.1)
    assert known == [True, True, False]
    assert kernel.route.batches == [2]
    await kernel.close()


async def test_a_slow_disk_is_no_slow_kernel(monkeypatch: pytest.MonkeyPatch) -> None:
    """What the first look needs is loaded before its time runs: else the agent ends, and loads everything anew."""
    addresses, loaded = Addresses(), []
    monkeypatch.setattr("hasys.resources.addresses.load", lambda: loaded.append(True))

    async def call(work: object, what: str) -> list[Any]:
        assert loaded, what
        return []

    monkeypatch.setattr(addresses, "_call", call)
    await addresses.read()
    assert loaded == [True]
    await addresses.close()


@pytest.fixture
def slow(monkeypatch: pytest.MonkeyPatch) -> Iterator[threading.Event]:
    """A machine on which nothing has its time before this is set."""
    for name, value in (("DEADLINE", 0.01), ("LOOK", 0.001), ("AGAIN", 0.001)):
        monkeypatch.setattr(f"hasys.resources.addresses.{name}", value)
    ready = threading.Event()
    yield ready
    ready.set()


@pytest.mark.parametrize("anyio_backend", ["asyncio"])  # a thread does not wait for virtual time
async def test_a_kernel_that_does_not_answer_is_asked_until_it_does_and_that_is_said(
    slow: threading.Event, monkeypatch: pytest.MonkeyPatch
) -> None:
    addresses = Addresses()
    monkeypatch.setattr("hasys.resources.addresses.interfaces", slow.wait)
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(addresses.run)
        while not addresses.trouble:  # noqa: ASYNC110  # nobody is told
            await anyio.sleep(0.001)
        assert addresses.trouble == "the kernel did not list interfaces within 0.01 s"
        monkeypatch.undo()
        slow.set()
        while addresses.trouble:  # noqa: ASYNC110
            await anyio.sleep(0.001)
        assert addresses.link("lo") is not None
        tasks.cancel_scope.cancel()


@pytest.mark.parametrize("anyio_backend", ["asyncio"])  # a thread does not wait for virtual time
async def test_a_change_that_is_noticed_late_is_read_all_the_same(
    slow: threading.Event, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The thread that looks had no time: what it finds in the end still counts."""
    addresses, read = Addresses(), list[bool]()

    async def note(*, links: bool = True) -> None:
        read.append(links)

    monkeypatch.setattr(addresses, "read", note)
    monkeypatch.setattr(addresses._hints, "wait", lambda: not slow.wait())
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(addresses.run)
        while len(read) < 3:  # noqa: ASYNC110
            await anyio.sleep(0.001)
        assert all(read), "nobody knows: everything is read"
        slow.set()
        while read[-1]:  # noqa: ASYNC110
            await anyio.sleep(0.001)
        tasks.cancel_scope.cancel()
