"""Test that every clone of a busy MariaDB goes through restic, starts, and has only whole transactions."""

import os
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest

from hasys.directories.clone.location import BACKUP_SUBDIR
from hasys.features.backups.restic.jobs import View
from hasys.features.backups.restic.mounts import enter_view
from hasys.lab.shell import until
from tests.support.directories.clones import read_result, start_clone
from tests.support.directories.environment import NEVER_DROPPED, create_environment

pytestmark = [
    pytest.mark.deep,
    pytest.mark.timeout(900),
    pytest.mark.skipif(os.geteuid() != 0, reason="mounting needs root"),
    pytest.mark.skipif(not (shutil.which("mariadbd") and shutil.which("restic")), reason="needs MariaDB and restic"),
]
SNAPSHOTS, CLIENTS, WARM_UP_TRANSFERS = 20, 4, 50
OPTIONS = ("--user=root", "--innodb-buffer-pool-size=8M", "--innodb-log-file-size=4M")
"""The table exceeds the buffer pool and the log wraps around, so that data pages are written all the time."""
SCHEMA = """
CREATE DATABASE bank; USE bank;
CREATE TABLE accounts (id INT PRIMARY KEY, balance INT, moves INT, note VARCHAR(600), KEY (balance))
    SELECT seq AS id, 0 AS balance, 0 AS moves, REPEAT('x', 512) AS note FROM seq_0_to_19999;
CREATE TABLE transfers (id SERIAL);
CREATE TABLE control SELECT FALSE AS is_busy;
"""
TRANSFERS = """
DELIMITER //
SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED//
WHILE (SELECT is_busy FROM bank.control) DO
    SET @a = FLOOR(RAND() * 10000), @b = 10000 + FLOOR(RAND() * 10000);
    START TRANSACTION;
    UPDATE bank.accounts SET balance = balance - 7, moves = moves + 1, note = REPEAT(MD5(RAND()), 16) WHERE id = @a;
    UPDATE bank.accounts SET balance = balance + 7, note = REPEAT(MD5(RAND()), 16) WHERE id = @b;
    INSERT INTO bank.transfers VALUES ();
    COMMIT;
END WHILE//
"""
COUNT = "SELECT COUNT(*) FROM bank.transfers"


def output_of(*command: str | Path) -> list[str]:
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout.split()


def run_on_clones(paths: list[str], *command: str | Path) -> None:
    view = View({path: f"{path}/{BACKUP_SUBDIR}" for path in paths}, uncover=tuple(paths))
    subprocess.run(command, check=True, preexec_fn=lambda: enter_view(view, ()))


@contextmanager
def running(*command: str) -> Iterator[subprocess.Popen[bytes]]:
    with subprocess.Popen(command) as process:
        try:
            yield process
        finally:
            process.kill()


def server_options(root: Path) -> tuple[str, ...]:
    """The log has a replicated directory of its own, so both clones must show the same instant."""
    return "--no-defaults", f"--datadir={root}/data/db", f"--innodb-log-group-home-dir={root}/log", *OPTIONS


@contextmanager
def serving(root: Path) -> Iterator[tuple[str, ...]]:
    """Run a server, and yield the command to which a statement is appended."""
    with tempfile.TemporaryDirectory() as directory:
        option = f"--socket={directory}/socket"
        with running("mariadbd", *server_options(root), option, "--skip-networking", f"--tmpdir={directory}") as server:
            until(lambda: server.poll() is not None or Path(directory, "socket").exists(), 120, "the server to start")
            yield "mariadb", "--no-defaults", option, "-Ne"


@contextmanager
def busy(server: tuple[str, ...]) -> Iterator[int]:
    """Make transfers without a pause during the block, and yield a number that were committed before it."""
    goal = int(*output_of(*server, f"UPDATE bank.control SET is_busy = TRUE; {COUNT}")) + WARM_UP_TRANSFERS
    with ExitStack() as stack:
        clients = [stack.enter_context(running(*server, TRANSFERS)) for _ in range(CLIENTS)]
        until(lambda: int(*output_of(*server, COUNT)) >= goal, 60, "the first transfers")
        yield goal
        output_of(*server, "UPDATE bank.control SET is_busy = FALSE")
        assert [client.wait(60) for client in clients] == [0] * CLIENTS


@pytest.mark.parametrize("fs_type", ["ext4", "xfs"])
def test_every_snapshot_starts_and_passes_its_checks(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, fs_type: str
) -> None:
    monkeypatch.setenv("RESTIC_COMPRESSION", "off")
    monkeypatch.setenv("RESTIC_PASSWORD", "test")
    restic, restored = ("restic", "-q", "--no-cache", "-r", tmp_path / "repository"), tmp_path / "restored"
    output_of(*restic, "init")
    with ExitStack() as stack:
        directories = {"data": {}, "log": {}}
        env = stack.enter_context(
            create_environment(tmp_path, directories=directories, direct=True, has_backups=True, **NEVER_DROPPED)
        )
        for node in env.nodes:
            node.create_disk(500, fs_type)
        active, standby = env.nodes
        output_of("mariadb-install-db", *server_options(active.path.parent), "--skip-test-db", "--skip-name-resolve")
        env.start()
        env.wait_in_sync(*env.nodes)
        live = stack.enter_context(serving(active.path.parent))
        output_of(*live, SCHEMA)
        for number in range(SNAPSHOTS):
            node = active if number % 4 == 3 else standby
            with ExitStack() as clone:
                with busy(live) as committed:
                    read_result(clone.enter_context(start_clone(node)))
                paths = [str(node.path.with_name(name)) for name in directories]
                run_on_clones(paths, *restic, "backup", *paths)
            output_of(*restic, "restore", "latest", "--target", restored)
            with serving(Path(f"{restored}{node.path.parent}")) as copy:
                checks = output_of(*copy, "CHECK TABLE bank.accounts, bank.transfers")
                totals = output_of(*copy, f"SELECT SUM(balance), SUM(moves), ({COUNT}) FROM bank.accounts")
            balance, moves, transfers = map(int, totals)
            assert (checks[3::4], balance, moves) == (["OK", "OK"], 0, transfers)
            assert transfers >= committed
            print(f"snapshot {number + 1} from {node.name}: {transfers} transfers")
            shutil.rmtree(restored)
