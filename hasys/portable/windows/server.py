"""The Windows implementation of :mod:`hasys.portable.server`, which documents the functions."""

import asyncio
import ctypes
import logging
import os
import signal
import sys
import time
from collections.abc import Callable, Coroutine
from ctypes.wintypes import BOOL, UINT
from typing import Any, NoReturn

from hasys.portable.suspend_clock import SuspendAwareClock
from hasys.portable.windows.api import POINTER, declare, kernel32
from hasys.portable.windows.host import seconds_since_boot

assert sys.platform == "win32"

log = logging.getLogger("hasys.store")

_unbiased_time = declare(kernel32, "QueryUnbiasedInterruptTime", BOOL, POINTER)
_set_timer_period = declare(ctypes.WinDLL("winmm"), "timeBeginPeriod", UINT, UINT)


def _seconds_awake() -> float:
    ticks = ctypes.c_uint64()
    _unbiased_time(ctypes.byref(ticks))
    return ticks.value / 10_000_000


def _exit_after_resume() -> NoReturn:
    log.critical("this machine was suspended, so its clock cannot be trusted; the store must be started again")
    os._exit(1)  # A graceful stop would still send messages that depend on the clock.


class LeaseEventLoop(asyncio.SelectorEventLoop):
    """An event loop that ends the process if the machine was suspended."""

    def __init__(self) -> None:
        self._clock = SuspendAwareClock(time.monotonic, seconds_since_boot, _seconds_awake, _exit_after_resume)
        super().__init__()

    def time(self) -> float:
        return self._clock.now()


def run_event_loop(main: Coroutine[Any, Any, None]) -> None:
    with asyncio.Runner(loop_factory=LeaseEventLoop) as runner:
        runner.run(main)


def on_stop_signal(callback: Callable[[], None]) -> None:
    loop = asyncio.get_running_loop()
    for signum in (signal.SIGINT, signal.SIGBREAK):
        signal.signal(signum, lambda *_: loop.call_soon_threadsafe(callback))


def reserve_resources() -> None:
    """Request timers of 1 ms. By default, every timeout is rounded up to a multiple of 15.6 ms."""
    _set_timer_period(1)
