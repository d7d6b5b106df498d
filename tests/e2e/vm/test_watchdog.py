"""softdog in a real kernel: a crash-looping guard must not postpone the watchdog reset.

Run with ``make vm-test``. The tests use one guest without a cluster, and the guard of ``tests/e2e/vm/holder.py``.
"""

import sys
import time
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest

from hasys.lab.shell import until
from tests import ROOT
from tests.e2e.vm.guests import (
    BOOT_TIMEOUT,
    IMAGE_DIR,
    MEMORY_MIB,
    READY_TIMEOUT,
    accelerator,
    build_image,
    missing_prerequisite,
    prepare_guest_process,
)
from tests.e2e.vm.holder import WATCHDOG_SECONDS
from tests.e2e.vm.vmlab import qemu

pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(1200),
    pytest.mark.filterwarnings("ignore::ResourceWarning", "ignore::pytest.PytestUnraisableExceptionWarning"),
]

SLACK_SECONDS = 3.0
"""The delay that emulation may add between an event in a guest and its observation on the host."""


@pytest.fixture
def guest(tmp_path: Path) -> Iterator[Any]:
    if unmet := missing_prerequisite():
        pytest.skip(unmet)
    build_image()
    base = str(Path(sys.base_prefix).resolve())
    shares = [(str(ROOT), str(ROOT)), *([] if base.startswith("/usr") else [(base, base)])]
    machine = qemu.Guest(
        IMAGE_DIR,
        "n1",
        tmp_path / "run",
        accelerator=accelerator(),
        shares=shares,
        memory=MEMORY_MIB,
        preexec=prepare_guest_process,
    )
    machine.start()
    try:
        machine.wait_boot(1, BOOT_TIMEOUT)
        machine.sh("modprobe softdog && ls /dev/watchdog")
        yield machine
    finally:
        machine.stop()


def start_crash_loop(guest: Any, directory: str, *mode: str) -> float:
    """Start the crash-looping guard, and return the monotonic time at which it had armed the watchdog."""
    command = " ".join(
        [f"env HASYS_VM_WATCHDOG={WATCHDOG_SECONDS}", sys.executable, "-m", "tests.e2e.vm.holder", directory, *mode]
    )
    guest.sh(f"cd {ROOT}; setsid {command} >{directory}.log 2>&1 </dev/null & echo $! >{directory}.pid")
    until(lambda: count_deaths(guest, directory) > 0, READY_TIMEOUT, "an armed watchdog", every=0.5)
    return time.monotonic()


def count_deaths(guest: Any, directory: str) -> int:
    return str(guest.sh(f"cat {directory}/deaths", timeout=5, check=False)[1]).count("x")


def was_reset(guest: Any) -> bool:
    return "Initiating system reboot" in guest.console.read_text(errors="replace")


def test_kernel_pets_watchdog_at_each_crash_when_no_process_keeps_it_open(guest: Any) -> None:
    """This is the control case, without which the next test would prove nothing."""
    armed_at = start_crash_loop(guest, "/run/alone", "alone")
    until(
        lambda: time.monotonic() > armed_at + 1.5 * WATCHDOG_SECONDS,
        2 * WATCHDOG_SECONDS,
        "half a timeout more",
        every=1.0,
    )
    assert not was_reset(guest)


def test_crash_looping_guard_does_not_postpone_reset(guest: Any) -> None:
    armed_at = start_crash_loop(guest, "/run/kept")
    death_count = 0
    while not was_reset(guest):
        assert time.monotonic() < armed_at + WATCHDOG_SECONDS + SLACK_SECONDS, f"no reset after {death_count} deaths"
        with suppress(TimeoutError):  # The guest has just been reset.
            death_count = max(death_count, count_deaths(guest, "/run/kept"))
        time.sleep(0.2)
    elapsed = time.monotonic() - armed_at
    print(f"\n  reset {elapsed:.1f} s after it was armed, {death_count} deaths later", file=sys.stderr, flush=True)
    assert death_count > 1
