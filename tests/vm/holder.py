"""A guard that holds something, gets no grant, and is killed a second after it has armed the watchdog; again and again.

``python -m tests.vm.holder FOLDER``: under the supervisor of ``hasys node run``. ``... FOLDER alone``: under nobody who
keeps the device open. FOLDER/deaths has a letter for each of its lives.
"""

from __future__ import annotations

import os
import signal
import sys
import time
from pathlib import Path

from hasys.cli.supervisor import RoleSpec, Supervisor, SupervisorConfig
from hasys.config import WatchdogConfig
from hasys.guard.loop import EventLoop
from hasys.guard.watchdog import WatchdogManager
from hasys.notify import READY, Notifier, inherited_fds

WATCHDOG_SECONDS = int(os.environ.get("HASYS_VM_WATCHDOG", "30"))
"""Seconds: several lives of the guard, though emulation makes them long; more on a busy machine."""


def run_guard(directory: Path) -> None:
    loop = EventLoop(time.monotonic)
    keeper = WatchdogManager(
        WatchdogConfig("required", timeout=WATCHDOG_SECONDS), loop, 1.0, inherited_fd=inherited_fds().get("watchdog")
    )
    keeper.is_holding = lambda: True
    keeper.start()
    Notifier.from_environment().send(READY, watchdog=keeper.descriptor)
    with (directory / "deaths").open("a") as file:
        file.write("x" if keeper.timeout else "-")
    time.sleep(1.0)
    os.kill(os.getpid(), signal.SIGKILL)


def main() -> int:
    directory, mode = Path(sys.argv[1]), sys.argv[2:]
    directory.mkdir(exist_ok=True)
    command = [sys.executable, "-m", "tests.vm.holder", str(directory), "guard"]
    if mode == ["guard"]:
        run_guard(directory)
    while mode == ["alone"]:
        os.waitpid(os.spawnv(os.P_NOWAIT, command[0], command), 0)
    return Supervisor(SupervisorConfig([RoleSpec("guard", command)], directory)).run()


if __name__ == "__main__":
    sys.exit(main())
