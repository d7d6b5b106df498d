"""A real MariaDB with binary logs, which listens only on a socket, and crash-consistent copies of its directory."""

import os
import shutil
import signal
import subprocess
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from hasys.lab.shell import until
from tests.support.databases.mariadb import MARIADBD

_SMALL = ("innodb-log-file-size=4M", "innodb-buffer-pool-size=16M")
DURABLE_LOGS = ("log_bin=mariadb-bin", "sync_binlog=1")


def create_database(root: Path) -> None:
    """Create a database in ``root``/data, with an option file beside it."""
    argv = ["mariadb-install-db", "--no-defaults", "--user=mysql", "--skip-test-db"]
    options = (f"--{option}" for option in (*_SMALL, "debug-no-sync", "innodb-flush-log-at-trx-commit=0"))
    with tempfile.TemporaryDirectory() as data:  # The server's user may be unable to reach the root.
        subprocess.run([*argv, "--force", f"--datadir={data}", *options], check=True, capture_output=True)
        copy_tree(Path(data), root / "data")
    shutil.rmtree(root / "data/sys")
    configure(root, *DURABLE_LOGS)


def configure(root: Path, *lines: str, mounted_at: Path | str = "") -> None:
    common = ("[mariadbd]", f"datadir={mounted_at or root}/data", "user=mysql", "skip-networking", *_SMALL)
    (root / "my.cnf").write_text("".join(f"{line}\n" for line in (*common, *lines)))


def copy_tree(source: Path, target: Path) -> Path:
    subprocess.run(["cp", "-aT", "--sparse=always", source, target], check=True)
    return target


def next_second() -> int:
    """Wait for a new second, which tells all earlier commits from all later ones."""
    second = int(time.time()) + 1
    until(lambda: time.time() >= second + 0.02, 30, "the next second", every=0.01)
    return second


class Server:
    """A running server."""

    def __init__(self, root: Path, process: subprocess.Popen[bytes], socket: Path) -> None:
        self._root, self.process = root, process
        self.client = ["mariadb", "--no-defaults", f"--socket={socket}", "--default-character-set=utf8mb4", "-NBc"]

    def sql(self, statements: str) -> list[str]:
        return subprocess.check_output(self.client, input=statements, text=True, timeout=60).splitlines()

    def copy_to(self, target: Path) -> float:
        """Copy the files while the server is frozen, and return the time of the copy."""
        self.process.send_signal(signal.SIGSTOP)
        os.waitpid(self.process.pid, os.WUNTRACED)
        frozen_at = time.time()
        copy_tree(self._root, target)
        self.process.send_signal(signal.SIGCONT)
        return frozen_at


@contextmanager
def running_server(root: Path, *options: str) -> Iterator[Server]:
    """Run a server on a directory or on a copy of it. Leaving the block is a crash."""
    socket = root.with_suffix(".socket")
    argv = [str(MARIADBD), f"--defaults-file={root}/my.cnf", f"--datadir={root}/data", f"--socket={socket}", *options]
    with subprocess.Popen([*argv, "--log-warnings=0", "--silent-startup"]) as process:
        try:
            server = Server(root, process, socket)
            ping = [*server.client, "-e", "do 1"]
            until(lambda: not subprocess.run(ping, capture_output=True, check=False).returncode, 60, "MariaDB to start")
            yield server
        finally:
            process.kill()
