"""Test how the server batches concurrent write calls, in virtual time."""

import asyncio
from collections import Counter
from selectors import SelectSelector

import pytest

from hasys.api.server.write_call_batching import (
    MAX_BATCH_CALLS,
    MAX_IDLE_POLLS,
    MAX_UNBATCHED_CALLS,
    MAX_WAIT_SECONDS,
    POLL_SECONDS,
    SLICE_SECONDS,
    WriteBatcher,
)

COMMIT_SECONDS = 0.005


class VirtualTimeLoop(asyncio.SelectorEventLoop):
    """An event loop whose clock advances only when all tasks wait or a call simulates work."""

    def __init__(self):
        self.now, self.iteration = 0.0, 0
        selector = SelectSelector()
        selector.select = self._wait
        super().__init__(selector)

    def _wait(self, timeout):
        assert timeout is not None, "all wait for ever"
        self.now += timeout
        self.iteration += 1
        return []

    def time(self):
        return self.now


class FakeServer:
    """A server that passes calls through a ``WriteBatcher`` and records when each one starts."""

    def __init__(self, work_seconds=0.0):
        self.batcher, self.loop, self.work_seconds = WriteBatcher(), asyncio.get_running_loop(), work_seconds
        self.started = []
        """For each call: its number, the seconds that it waited and the loop iteration in which it started."""

    async def call(self, number, after=0.0):
        await asyncio.sleep(after)
        arrived_at = self.loop.now

        async def serve():
            self.started.append((number, self.loop.now - arrived_at, self.loop.iteration))
            self.loop.now += self.work_seconds
            await asyncio.sleep(COMMIT_SECONDS)
            if number < 0:
                raise LookupError
            return number

        return await self.batcher.run(serve)

    async def send_calls(self, count, gap):
        """Make ``count`` concurrent calls, ``gap`` seconds apart, and return their results."""
        return await asyncio.gather(*(self.call(number, number * gap) for number in range(count)))

    @property
    def waits(self):
        return [waited for _, waited, _ in self.started]

    @property
    def batches(self):
        return list(Counter(iteration for *_, iteration in self.started).values())


def run_scenario(work_seconds, scenario):
    async def main():
        server = FakeServer(work_seconds)
        await scenario(server)
        return server

    with asyncio.Runner(loop_factory=VirtualTimeLoop) as runner:
        return runner.run(main())


def test_few_concurrent_calls_never_wait():
    async def scenario(server):
        for _ in range(5):
            await server.send_calls(MAX_UNBATCHED_CALLS, 0.0001)

    assert run_scenario(0, scenario).waits == [0] * 5 * MAX_UNBATCHED_CALLS


def test_steady_calls_are_batched_in_order_and_each_gets_its_result():
    count = MAX_UNBATCHED_CALLS + 2 * MAX_BATCH_CALLS

    async def scenario(server):
        assert await server.send_calls(count, 0.0005) == list(range(count))

    server = run_scenario(0, scenario)
    assert server.batches == [*[1] * MAX_UNBATCHED_CALLS, MAX_BATCH_CALLS, MAX_BATCH_CALLS]
    assert [number for number, *_ in server.started] == list(range(count))


def test_batch_starts_soon_after_last_call_arrives():
    assert run_scenario(0, lambda server: server.send_calls(MAX_UNBATCHED_CALLS + 1, 0)).waits[-1] == pytest.approx(
        POLL_SECONDS * MAX_IDLE_POLLS
    )


def test_steady_trickle_delays_no_call_beyond_max_wait():
    async def scenario(server):
        await asyncio.gather(server.send_calls(10, 0), server.send_calls(100, 2.5 * POLL_SECONDS))

    assert MAX_WAIT_SECONDS - POLL_SECONDS <= max(run_scenario(0, scenario).waits) <= MAX_WAIT_SECONDS + POLL_SECONDS


def test_only_first_call_after_burst_waits():
    async def scenario(server):
        await server.send_calls(20, 0)
        await server.call(1, after=60)
        await server.call(2)

    assert run_scenario(0, scenario).waits[-2:] == [pytest.approx(POLL_SECONDS * MAX_IDLE_POLLS), 0]


def test_slow_calls_are_split_across_loop_iterations_for_heartbeats():
    server = run_scenario(
        0.6 * SLICE_SECONDS, lambda server: server.send_calls(MAX_UNBATCHED_CALLS + MAX_BATCH_CALLS, 0)
    )
    assert server.batches == [MAX_UNBATCHED_CALLS, *[2] * (MAX_BATCH_CALLS // 2)]


def test_cancelled_call_is_not_served_and_ended_calls_no_longer_count():
    async def scenario(server):
        calls = [asyncio.ensure_future(server.call(-number)) for number in range(1, MAX_UNBATCHED_CALLS + 3)]
        await asyncio.sleep(POLL_SECONDS / 2)
        calls[MAX_UNBATCHED_CALLS].cancel()
        results = await asyncio.gather(*calls, return_exceptions=True)
        assert [type(result) for result in results] == [
            *[LookupError] * MAX_UNBATCHED_CALLS,
            asyncio.CancelledError,
            LookupError,
        ]
        await server.send_calls(MAX_UNBATCHED_CALLS, 0)

    server = run_scenario(0, scenario)
    assert -(MAX_UNBATCHED_CALLS + 1) not in [number for number, *_ in server.started]
    assert server.waits[-MAX_UNBATCHED_CALLS:] == [0] * MAX_UNBATCHED_CALLS
