"""Tests for the shared waits."""

import pytest

from hasys.model.errors import Refused, TimedOut
from hasys.util import waiting
from hasys.util.waiting import Attempts, poll, poll_async, wait_until
from tests.support.cli import virtual_time
from tests.support.messages import has_message

SCHEDULES = pytest.mark.parametrize(
    ("timeout", "first_interval", "times"),
    [
        (-1, None, [0]),
        (0, None, [0]),
        (1, None, [0, 1]),
        (4, None, [0, 2, 4]),
        (5, None, [0, 2, 4, 5]),
        (7, 1, [0, 1, 2.3, 3.99, 5.99, 7]),
    ],
)


@SCHEDULES
def test_first_attempt_is_immediate_and_last_is_at_timeout(instant_waits, timeout, first_interval, times) -> None:
    assert list(Attempts(timeout, 2, first_interval=first_interval)) == pytest.approx(times)
    assert instant_waits.now() == pytest.approx(times[-1])


@SCHEDULES
def test_asynchronous_attempts_follow_clock_of_event_loop(timeout, first_interval, times) -> None:
    async def collect() -> list[float]:
        return [virtual_time.now() async for _ in Attempts(timeout, 2, first_interval=first_interval)]

    assert virtual_time.run(collect()) == pytest.approx(times)


def test_check_that_outlasts_timeout_is_not_repeated(instant_waits) -> None:
    assert not wait_until(lambda: instant_waits.sleep(30), 10)
    assert instant_waits.now() == 30


def test_condition_is_checked_after_stall_that_outlasts_timeout(instant_waits) -> None:
    instant_waits.sleep = lambda _: setattr(instant_waits, "seconds", 60)
    assert wait_until(lambda: instant_waits.now() > 1, 10)


def test_loop_can_extend_its_timeout(instant_waits) -> None:
    for elapsed in (attempts := Attempts(0, 1)):
        if elapsed < 2:
            attempts.end_in(2)
    assert instant_waits.now() == 3


def run_poll_async(explain, *args, **options) -> None:
    async def explain_async() -> str:
        return explain()

    virtual_time.run(poll_async(explain_async, *args, **options))


@pytest.mark.usefixtures("instant_waits")
@pytest.mark.parametrize("wait", [poll, run_poll_async])
def test_poll_ends_without_obstacle_or_names_last_one(wait) -> None:
    wait(iter(["starting", ""]).__next__, 5, 1)
    assert waiting.clock.now() == 1
    with pytest.raises(TimedOut, match=r"after 1s: syncing$") as raised:
        wait(iter(["starting", "syncing"]).__next__, 1, 1)
    assert has_message(str(raised.value), "workflow.timed_out")
    with pytest.raises(Refused, match=r"^syncing$"):
        wait(iter(["starting", "syncing"]).__next__, 1, 1, error=Refused)
