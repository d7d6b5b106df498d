"""Test when the proposals of concurrent callers are submitted to the log as one batch."""

import asyncio

import pytest

from hasys.store.interfaces import ApplyResult
from hasys.store.log.proposals import MAX_BATCH_DELAY_SECONDS, ProposalQueue


@pytest.mark.anyio
@pytest.mark.parametrize(
    ("in_flight", "delay", "submitted"), [(3, 0, True), (4, 0, False), (64, MAX_BATCH_DELAY_SECONDS, True)]
)
async def test_proposal_waits_only_while_many_are_in_flight_and_at_most_max_delay(
    in_flight: int, delay: float, submitted: bool
) -> None:
    queue, core, now = ProposalQueue(lambda: None), FakeCore(), asyncio.get_running_loop().time()
    calls = [asyncio.ensure_future(queue.propose(b"", 60)) for _ in range(in_flight)]
    await asyncio.sleep(0)
    queue.submit(core, now)
    calls.append(asyncio.ensure_future(queue.propose(b"", 60)))
    await asyncio.sleep(0)
    queue.submit(core, now + delay)
    assert len(core.in_flight) == in_flight + submitted
    core.complete_all()
    queue.submit(core, now + delay)
    core.complete_all()
    await asyncio.gather(*calls)


@pytest.mark.anyio
async def test_batch_is_submitted_as_soon_as_previous_batch_completes() -> None:
    """The queue must not wait for the timer that was set while the previous batch was in flight."""
    wakeup = asyncio.Event()
    queue = ProposalQueue(wakeup.set)
    core = FakeCore()
    first = [asyncio.ensure_future(queue.propose(b"", 60)) for _ in range(8)]
    await asyncio.sleep(0)
    queue.submit(core, asyncio.get_running_loop().time())  # type: ignore[arg-type]
    second = [asyncio.ensure_future(queue.propose(b"", 60)) for _ in range(8)]
    await asyncio.sleep(0)
    queue.submit(core, asyncio.get_running_loop().time())  # type: ignore[arg-type]
    assert len(core.in_flight) == 8
    wakeup.clear()
    core.complete_all()
    assert wakeup.is_set()
    queue.submit(core, asyncio.get_running_loop().time())  # type: ignore[arg-type]
    core.complete_all()
    assert len(await asyncio.gather(*first, *second)) == 16


class FakeCore:
    """A Raft core that accepts every proposal and completes them on demand."""

    def __init__(self) -> None:
        self.in_flight: list[object] = []

    def can_propose(self) -> bool:
        return True

    def propose(self, now: float, command: bytes, done: object) -> None:
        self.in_flight.append(done)

    def complete_all(self) -> None:
        callbacks, self.in_flight = self.in_flight, []
        for on_done in callbacks:
            on_done(ApplyResult(1, b""))  # type: ignore[operator]
