"""A minimal child process for the supervisor tests, which logs its lifecycle to ``RUN_DIR/journal``.

Usage: ``tiny_child.py RUN_DIR ROLE [MODE...]``.
"""

import os
import signal
import sys
import time
from pathlib import Path

from hasys.linux.sd_notify import ALIVE, READY, Notifier, inherited_fds
from hasys.util.role_lock import RoleLock


def write_journal(run_dir: Path, text: str) -> None:
    descriptor = os.open(run_dir / "journal", os.O_WRONLY | os.O_CREAT | os.O_APPEND)
    os.write(descriptor, f"{text}\n".encode())
    os.close(descriptor)


def main() -> int:
    run_dir, role, modes = Path(sys.argv[1]), sys.argv[2], sys.argv[3:]
    RoleLock(run_dir, role).acquire()
    stubborn = "stubborn" in modes

    def on_term(_number: int, _frame: object) -> None:
        write_journal(run_dir, f"{role} asked to stop")
        if not stubborn:
            sys.exit(0)

    signal.signal(signal.SIGTERM, on_term)
    write_journal(run_dir, f"{role} started {os.getpid()}")
    inherited = inherited_fds()
    notifier, stored_fds = Notifier.from_environment(), {}
    if "keeps" in modes:  # The first child opens a file; later children inherit it and write to it.
        file = inherited.get("file") or os.open(run_dir / "kept", os.O_WRONLY | os.O_CREAT | os.O_EXCL)
        os.write(file, f"{os.getpid()}\n".encode())
        stored_fds = {"file": file}
    signal.signal(signal.SIGUSR1, lambda *_: notifier.send(READY))
    if "waits" not in modes:
        notifier.send(READY, **stored_fds)
    print(f"hello from {role}", flush=True)
    if "ends" in modes:
        write_journal(run_dir, f"{role} ended")
        return 3
    while True:
        if notifier.period and "waits" not in modes:
            notifier.send(ALIVE, **stored_fds)
            time.sleep(notifier.period)  # A signal ends the process.
        else:
            signal.pause()


if __name__ == "__main__":
    sys.exit(main())
