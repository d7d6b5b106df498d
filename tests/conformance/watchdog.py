"""The behavior that the guard expects of a watchdog, as checks that run against the fake and a real device in a VM.

``python -m tests.conformance.watchdog`` runs the checks against /dev/watchdog. A device that does not conform may reset
the machine, so run the command only in a VM that was created for it (``make vm-test``).
"""

import errno
from collections.abc import Callable
from pathlib import Path

from hasys.config import WatchdogConfig
from hasys.guard.watchdog import WatchdogDevice

OpenWatchdog = Callable[[WatchdogConfig], WatchdogDevice]


def check_requested_timeout_is_granted(open_device: OpenWatchdog) -> None:
    for seconds in (30, 11):
        device = open_device(WatchdogConfig("auto", timeout=seconds))
        device.disarm()
        assert device.timeout == float(seconds)


def check_device_is_exclusive(open_device: OpenWatchdog) -> None:
    device = open_device(WatchdogConfig("auto", timeout=30))
    try:
        open_device(WatchdogConfig("auto", timeout=30))
    except OSError as e:
        assert e.errno == errno.EBUSY  # noqa: PT017  # This also runs without pytest.
    else:
        raise AssertionError("it was opened twice")
    finally:
        device.disarm()


def check_device_can_be_petted_repeatedly(open_device: OpenWatchdog) -> None:
    device = open_device(WatchdogConfig("auto", timeout=30))
    for _ in range(100):
        device.pet()
    device.disarm()


def check_device_can_be_disarmed_and_rearmed(open_device: OpenWatchdog) -> None:
    for _ in range(3):
        device = open_device(WatchdogConfig("auto", timeout=30))
        assert device.stoppable
        device.disarm()


def check_missing_device_raises_enoent(open_device: OpenWatchdog) -> None:
    try:
        open_device(WatchdogConfig("auto", Path("/dev/watchdog77"), 30))
    except OSError as e:
        assert e.errno == errno.ENOENT  # noqa: PT017  # This also runs without pytest.
    else:
        raise AssertionError("what is not there was opened")


def check_closed_device_can_be_reopened(open_device: OpenWatchdog) -> None:
    open_device(WatchdogConfig("auto", timeout=30)).close()
    open_device(WatchdogConfig("auto", timeout=30)).disarm()


CHECKS = (
    check_closed_device_can_be_reopened,
    check_requested_timeout_is_granted,
    check_device_is_exclusive,
    check_device_can_be_petted_repeatedly,
    check_device_can_be_disarmed_and_rearmed,
    check_missing_device_raises_enoent,
)

if __name__ == "__main__":
    for check in CHECKS:
        check(WatchdogDevice)
        print(check.__name__)
