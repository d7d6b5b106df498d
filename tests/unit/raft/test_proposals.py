"""When commands of many callers go to the log together."""

from __future__ import annotations

import asyncio

import pytest

from hasys.store.port import Applied
from hasys.store.raft.proposals import LONGEST, Proposals


@pytest.mark.anyio
@pytest.mark.parametrize(("are_open", "after", "taken"), [(3, 0, True), (4, 0, False), (64, LONGEST, True)])
async def test_a_proposal_waits_only_while_many_are_open_and_not_for_ever(
    are_open: int, after: float, taken: bool
) -> None:
    waiting, core, now = Proposals(lambda: None), Core(), asyncio.get_running_loop().time()
    calls = [asyncio.ensure_future(waiting.wait(b"", 60)) for _ in range(are_open)]
    await asyncio.sleep(0)
    waiting.hand_in(core, now)
    calls.append(asyncio.ensure_future(waiting.wait(b"", 60)))
    await asyncio.sleep(0)
    waiting.hand_in(core, now + after)
    assert len(core.open) == are_open + taken
    core.answer()
    waiting.hand_in(core, now + after)
    core.answer()
    await asyncio.gather(*calls)


@pytest.mark.anyio
async def test_a_gathered_batch_goes_as_soon_as_the_one_before_is_answered() -> None:
    """The time that was set while it was open is too late then."""
    pumps = asyncio.Event()
    waiting = Proposals(pumps.set)
    core = Core()
    first = [asyncio.ensure_future(waiting.wait(b"", 60)) for _ in range(8)]
    await asyncio.sleep(0)
    waiting.hand_in(core, asyncio.get_running_loop().time())  # type: ignore[arg-type]
    second = [asyncio.ensure_future(waiting.wait(b"", 60)) for _ in range(8)]
    await asyncio.sleep(0)
    waiting.hand_in(core, asyncio.get_running_loop().time())  # type: ignore[arg-type]
    assert len(core.open) == 8
    pumps.clear()
    core.answer()
    assert pumps.is_set()
    waiting.hand_in(core, asyncio.get_running_loop().time())  # type: ignore[arg-type]
    core.answer()
    assert len(await asyncio.gather(*first, *second)) == 16


class Core:
    """Takes everything, and answers when it is told to."""

    def __init__(self) -> None:
        self.open: list[object] = []

    def takes_proposals(self) -> bool:
        return True

    def propose(self, now: float, command: bytes, done: object) -> None:
        self.open.append(done)

    def answer(self) -> None:
        answered, self.open = self.open, []
        for done in answered:
            done(Applied(1, b""))  # type: ignore[operator]
