"""softdog in a real kernel, and a guard that dies again and again: its deaths must not put the reset off.

``make vm-test``. One guest, without a cluster; the guard of ``tests/vm/holder.py``.
"""

from __future__ import annotations

import sys
import time
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest

from hasys.lab.shell import until
from tests.vm.guests import BOOT, BUILT, MEMORY, READY, ROOT, accelerator, as_a_machine, built, missing
from tests.vm.holder import TIMEOUT
from tests.vm.vmlab import qemu

pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(1200),
    pytest.mark.filterwarnings("ignore::ResourceWarning", "ignore::pytest.PytestUnraisableExceptionWarning"),
]

SLACK = 3.0
"""Seconds that emulation may cost between an event in a guest and what is seen of it outside."""


@pytest.fixture
def guest(tmp_path: Path) -> Iterator[Any]:
    if lack := missing():
        pytest.skip(lack)
    built()
    base = str(Path(sys.base_prefix).resolve())
    shares = [(str(ROOT), str(ROOT)), *([] if base.startswith("/usr") else [(base, base)])]
    made = qemu.Guest(
        BUILT, "n1", tmp_path / "run", accelerator=accelerator(), shares=shares, memory=MEMORY, preexec=as_a_machine
    )
    made.start()
    try:
        made.wait_boot(1, BOOT)
        made.sh("modprobe softdog && ls /dev/watchdog")
        yield made
    finally:
        made.stop()


def begin(guest: Any, folder: str, *how: str) -> float:
    """Start the guard that dies; returns when it had armed the watchdog."""
    command = " ".join([f"env HASYS_VM_WATCHDOG={TIMEOUT}", sys.executable, "-m", "tests.vm.holder", folder, *how])
    guest.sh(f"cd {ROOT}; setsid {command} >{folder}.log 2>&1 </dev/null & echo $! >{folder}.pid")
    until(lambda: deaths(guest, folder) > 0, READY, "an armed watchdog", every=0.5)
    return time.monotonic()


def deaths(guest: Any, folder: str) -> int:
    return str(guest.sh(f"cat {folder}/deaths", timeout=5, check=False)[1]).count("x")


def barked(guest: Any) -> bool:
    return "Initiating system reboot" in guest.console.read_text(errors="replace")


def test_without_anybody_who_keeps_it_open_the_kernel_pets_it_at_each_death(guest: Any) -> None:
    """What the next test would be worth nothing without."""
    armed = begin(guest, "/run/alone", "alone")
    until(lambda: time.monotonic() > armed + 1.5 * TIMEOUT, 2 * TIMEOUT, "half a timeout more", every=1.0)
    assert not barked(guest)


def test_a_guard_that_dies_again_and_again_does_not_put_the_reset_off(guest: Any) -> None:
    armed = begin(guest, "/run/kept")
    lives = 0
    while not barked(guest):
        assert time.monotonic() < armed + TIMEOUT + SLACK, f"no reset after {lives} deaths"
        with suppress(TimeoutError):  # it has just been reset
            lives = max(lives, deaths(guest, "/run/kept"))
        time.sleep(0.2)
    took = time.monotonic() - armed
    print(f"\n  reset {took:.1f} s after it was armed, {lives} deaths later", file=sys.stderr, flush=True)
    assert lives > 1
