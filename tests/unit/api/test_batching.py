"""When the calls of many writers are served, under virtual time."""

from __future__ import annotations

import asyncio
from collections import Counter
from selectors import SelectSelector

import pytest

from hasys.api.server.batching import FEW, LONGEST, LULL, LULLS, MOST, SLICE, Batching

COMMIT = 0.005


class Loop(asyncio.SelectorEventLoop):
    """Time passes when all wait, and when a call says that it has worked."""

    def __init__(self):
        self.now, self.turn = 0.0, 0
        selector = SelectSelector()
        selector.select = self._wait
        super().__init__(selector)

    def _wait(self, timeout):
        assert timeout is not None, "all wait for ever"
        self.now += timeout
        self.turn += 1
        return []

    def time(self):
        return self.now


class Server:
    def __init__(self, work=0.0):
        self.batching, self.loop, self.work = Batching(), asyncio.get_running_loop(), work
        self.begun = []
        """Number, seconds waited and turn of the loop, of each call."""

    async def call(self, number, after=0.0):
        await asyncio.sleep(after)
        came = self.loop.now

        async def serve():
            self.begun.append((number, self.loop.now - came, self.loop.turn))
            self.loop.now += self.work
            await asyncio.sleep(COMMIT)
            if number < 0:
                raise LookupError
            return number

        return await self.batching.served(serve)

    async def stream(self, count, gap):
        return await asyncio.gather(*(self.call(number, number * gap) for number in range(count)))

    @property
    def waits(self):
        return [waited for _, waited, _ in self.begun]

    @property
    def batches(self):
        return list(Counter(turn for *_, turn in self.begun).values())


def run(work, scene):
    async def main():
        server = Server(work)
        await scene(server)
        return server

    with asyncio.Runner(loop_factory=Loop) as runner:
        return runner.run(main())


def test_few_callers_never_wait():
    async def scene(server):
        for _ in range(5):
            await server.stream(FEW, 0.0001)

    assert run(0, scene).waits == [0] * 5 * FEW


def test_calls_that_keep_coming_are_begun_together_in_their_order_and_each_gets_its_answer():
    count = FEW + 2 * MOST

    async def scene(server):
        assert await server.stream(count, 0.0005) == list(range(count))

    server = run(0, scene)
    assert server.batches == [*[1] * FEW, MOST, MOST]
    assert [number for number, *_ in server.begun] == list(range(count))


def test_a_batch_begins_soon_after_the_last_call_has_come():
    assert run(0, lambda server: server.stream(FEW + 1, 0)).waits[-1] == pytest.approx(LULL * LULLS)


def test_a_steady_trickle_keeps_nobody_longer_than_the_limit():
    async def scene(server):
        await asyncio.gather(server.stream(10, 0), server.stream(100, 2.5 * LULL))

    assert LONGEST - LULL <= max(run(0, scene).waits) <= LONGEST + LULL


def test_one_call_after_a_crowd_waits_and_the_next_does_not():
    async def scene(server):
        await server.stream(20, 0)
        await server.call(1, after=60)
        await server.call(2)

    assert run(0, scene).waits[-2:] == [pytest.approx(LULL * LULLS), 0]


def test_calls_that_take_long_leave_turns_for_heartbeats():
    server = run(0.6 * SLICE, lambda server: server.stream(FEW + MOST, 0))
    assert server.batches == [FEW, *[2] * (MOST // 2)]


def test_a_call_that_is_given_up_while_it_waits_is_not_served_and_neither_it_nor_a_refused_one_counts_later():
    async def scene(server):
        calls = [asyncio.ensure_future(server.call(-number)) for number in range(1, FEW + 3)]
        await asyncio.sleep(LULL / 2)
        calls[FEW].cancel()
        ended = await asyncio.gather(*calls, return_exceptions=True)
        assert [type(one) for one in ended] == [*[LookupError] * FEW, asyncio.CancelledError, LookupError]
        await server.stream(FEW, 0)

    server = run(0, scene)
    assert -(FEW + 1) not in [number for number, *_ in server.begun]
    assert server.waits[-FEW:] == [0] * FEW
