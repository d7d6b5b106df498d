"""A crash-looping guard that holds a resource, gets no grant, and dies one second after it has armed the watchdog.

``python -m tests.e2e.vm.holder DIRECTORY`` runs it under the supervisor of ``hasys node run``. With ``alone`` as a
further argument, no supervisor keeps the watchdog device open. Each incarnation appends one character to
DIRECTORY/deaths.
"""

import os
import signal
import sys
import time
from pathlib import Path

from hasys.config import WatchdogConfig
from hasys.guard.event_loop import EventLoop
from hasys.guard.watchdog import WatchdogCallbacks, WatchdogManager
from hasys.linux.sd_notify import READY, Notifier, inherited_fds
from hasys.node.supervision.supervisor import RoleSpec, Supervisor, SupervisorConfig

WATCHDOG_SECONDS = int(os.environ.get("HASYS_VM_WATCHDOG", "30"))
"""The watchdog timeout. It spans several incarnations of the guard even under emulation; raise it on a busy host."""


def run_guard(directory: Path) -> None:
    loop = EventLoop(time.monotonic)
    keeper = WatchdogManager(
        WatchdogConfig("required", timeout=WATCHDOG_SECONDS), loop, 1.0, inherited_fd=inherited_fds().get("watchdog")
    )
    keeper.start(WatchdogCallbacks(is_holding=lambda: True))
    Notifier.from_environment().send(READY, watchdog=keeper.descriptor)
    with (directory / "deaths").open("a") as file:
        file.write("x" if keeper.timeout else "-")
    time.sleep(1.0)
    os.kill(os.getpid(), signal.SIGKILL)


def main() -> int:
    directory, mode = Path(sys.argv[1]), sys.argv[2:]
    directory.mkdir(exist_ok=True)
    command = [sys.executable, "-m", "tests.e2e.vm.holder", str(directory), "guard"]
    if mode == ["guard"]:
        run_guard(directory)
    while mode == ["alone"]:
        os.waitpid(os.spawnv(os.P_NOWAIT, command[0], command), 0)
    return Supervisor(SupervisorConfig([RoleSpec("guard", command)], directory)).run()


if __name__ == "__main__":
    sys.exit(main())
