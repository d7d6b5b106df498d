"""Inject random faults into real workers under write load, and check that no acknowledged change is lost.

    python -m tests.integration.directories.kernel.random [--minutes 10] [--seed 1] [--nodes 2] [--only kill-writer]
        [--write-back]

In each round, several workloads change files while one fault is injected. Afterwards all replicas must be identical and
match what the workloads expect. An operation that was in flight when the primary died may or may not have taken effect.
In write-back mode, so may every operation since the last fsync, but only in the order in which they were made.
"""

import argparse
import hashlib
import os
import random
import signal
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path

from tests.support.directories.environment import Environment, Node, create_environment

Files = dict[str, bytes]
_Step = tuple[Files, tuple[str, int, bytes]]
"""The files before a call, and the name, offset and data of the last write."""
WORKLOAD_COUNT = 3


class Workload:
    """Changes its own directory one system call at a time and tracks the expected contents."""

    def __init__(self, name: str, rng: random.Random, write_back: bool) -> None:
        self.name = name
        self._write_back = write_back
        self._unsynced: list[_Step] = []
        """The calls whose effect a crash of the primary may undo, oldest first."""
        self.files: Files = {}
        self.pending: Files = {}
        """The expected files if the most recent call took effect."""
        self.calls = 0
        self._last_write = ("", 0, b"")
        self._rng = rng

    def run(self, root: Path, deadline: float) -> None:
        """Make random changes until the monotonic time ``deadline``, or until the mount disappears."""
        directory = root / self.name
        try:
            directory.mkdir(exist_ok=True)
            while time.monotonic() < deadline:
                self._step(directory)
                if self._write_back:
                    self._unsynced.append((self.files, self._last_write))
                self.files = self.pending
                self.calls += 1
        except OSError as e:
            if e.errno not in (5, 103, 107):  # EIO, ECONNABORTED, ENOTCONN
                raise

    def _step(self, directory: Path) -> None:
        rng, files = self._rng, dict(self.files)
        name = str(rng.randrange(12))
        path = directory / name
        self.pending = files
        if name not in files:
            files[name] = b""
            os.close(os.open(path, os.O_CREAT | os.O_EXCL | os.O_WRONLY))
            return
        action = rng.random()
        if action < 0.7:
            self._write(path, files, name)
        elif action < 0.8:
            files[name] = files[name][: rng.randrange(len(files[name]) + 1)]
            os.truncate(path, len(files[name]))
        elif action < 0.9:
            del files[name]
            path.unlink()
        else:
            new_name = str(rng.randrange(12))
            files[new_name] = files.pop(name)
            path.rename(directory / new_name)

    def _write(self, path: Path, files: Files, name: str) -> None:
        rng, old = self._rng, files[name]
        offset = rng.randrange(len(old) + 1)
        data = rng.randbytes(rng.choice((10, 4096, 100_000)))
        files[name] = old[:offset] + data + old[offset + len(data) :]
        self._last_write = name, offset, data
        fd = os.open(path, os.O_WRONLY)
        try:
            os.pwrite(fd, data, offset)
            if rng.random() < 0.05:
                os.fsync(fd)
                self._unsynced.clear()
                self.files = files
        finally:
            os.close(fd)

    def reload(self, root: Path) -> Files:
        """Read the files on disk, adopt them as the expected state, and return them."""
        directory = root / self.name
        self._unsynced.clear()
        self.files = self.pending = (
            {path.name: path.read_bytes() for path in directory.iterdir()} if directory.exists() else {}
        )
        return self.files

    def check(self, root: Path, has_crashed: bool) -> None:
        """Assert that the files on disk match the expected state, and adopt them as the new one."""
        files, pending = self.files, self.pending
        steps = [*(self._unsynced if has_crashed else ()), (files, self._last_write)]
        actual = self.reload(root)
        if actual != pending and not any(actual in (step[0], _with_partial_write(step, actual)) for step in steps):
            differing = sorted(n for n in actual.keys() | files.keys() if actual.get(n) != files.get(n))
            details = [(n, *(_describe(state.get(n)) for state in (actual, files, pending))) for n in differing]
            raise AssertionError(f"{root}: confirmed changes are missing: {details}, under way: {self._last_write[:2]}")


def _with_partial_write(step: _Step, actual: Files) -> Files:
    """Return the expected files if a write was applied only in part, which can happen on any disk."""
    files, (name, offset, data) = step
    old, current = files.get(name, b""), actual.get(name, b"")[offset:]
    written = next(
        (i for i, (a, b) in enumerate(zip(data, current, strict=False)) if a != b), min(len(data), len(current))
    )
    return {**files, name: old[:offset] + data[:written] + old[offset + written :]}


def _describe(content: bytes | None) -> str:
    return "none" if content is None else f"{len(content)} bytes, {hashlib.blake2b(content, digest_size=4).hexdigest()}"


class FaultRound:
    """One injected fault and the recovery from it.

    Each public method is a fault. Its name, with dashes, is a value of the ``--only`` option.
    """

    def __init__(
        self, env: Environment, rng: random.Random, primary: Node, threads: Sequence[threading.Thread]
    ) -> None:
        self.env, self.rng, self.primary = env, rng, primary
        self._threads = threads
        self.has_primary_crashed = False
        self.may_lose_unsynced = False
        """Whether unsynced changes may be lost, because no other replica had them."""
        self.secondary = rng.choice([node for node in env.nodes if node is not primary])

    def nothing(self) -> None:
        """Inject no fault. The checks must pass in this case too."""

    def kill_receiver(self) -> None:
        """Kill a secondary's worker and restart it after a random delay."""
        self.secondary.kill()
        time.sleep(self.rng.random() * 3)
        self.secondary.start()

    def cut_power_of_receiver(self) -> None:
        """Cut the power of a secondary, which loses the data that it had not written back."""
        self.secondary.lose_power()
        self.secondary.start()

    def cut_power_of_writer(self) -> None:
        """Cut the power of the primary. Another in-sync replica takes over if there is one."""
        old = self._kill_primary()
        self.may_lose_unsynced = self._is_primary_alone()
        old.lose_power()
        if self.may_lose_unsynced:
            old.start()
            self.env.permit(old)
            old.promote()
        else:
            self._take_over()
            old.start()

    def _kill_primary(self) -> Node:
        """Kill the primary as a fence does: the workloads end before the underlying directory becomes visible."""
        self.primary.kill()
        self.has_primary_crashed = True
        for program in self._threads:
            program.join()
        return self.primary

    def _is_primary_alone(self) -> bool:
        """Return whether the primary is the only in-sync replica, which can happen on a busy machine."""
        return set(self.env.store.replica_set.members) == {self.primary.name}

    def _take_over(self) -> None:
        in_sync = self.env.store.replica_set.in_sync_nodes(
            {node.name: node.state.life for node in self.env.nodes if node.is_alive}
        )
        self.primary = self.rng.choice([node for node in self.env.nodes if node.name in in_sync and node.is_alive])
        self.primary.promote()

    def freeze_receiver(self) -> None:
        """Freeze a secondary's worker for a time that may be shorter or longer than the loss timeout."""
        worker = self.secondary.worker
        assert worker is not None
        worker.send_signal(signal.SIGSTOP)
        time.sleep(self.rng.random() * 3)
        worker.send_signal(signal.SIGCONT)

    def pull_cable(self) -> None:
        """Disconnect a secondary for a time that may be shorter or longer than the loss timeout."""
        self.secondary.proxy.unplug()
        time.sleep(self.rng.random() * 3)
        self.secondary.proxy.plug_in()

    def cut_connection(self) -> None:
        """Close a secondary's connections several times."""
        for _ in range(3):
            self.secondary.proxy.close_connections()
            time.sleep(self.rng.random())

    def lose_store(self) -> None:
        """Make the store unreachable and close a secondary's connections at the same time."""
        self.env.store.reachable = False
        self.secondary.proxy.close_connections()
        time.sleep(self.rng.random() * 3)
        self.env.store.reachable = True

    def kill_writer(self) -> None:
        """Kill the primary's worker. An in-sync replica takes over, which may be the same one after a restart."""
        old = self._kill_primary()
        restart_first = self._is_primary_alone() or self.rng.random() < 0.5
        if restart_first:
            old.start()
        self._take_over()
        if not restart_first:
            old.start()


FAULTS: Mapping[str, Callable[[FaultRound], None]] = {
    name.replace("_", "-"): getattr(FaultRound, name) for name in vars(FaultRound) if not name.startswith("_")
}


def run_rounds(env: Environment, rng: random.Random, only: str, deadline: float, write_back: bool) -> int:
    """Run fault rounds until ``deadline``, and return how many passed."""
    workloads = [Workload(f"p{number}", rng, write_back) for number in range(WORKLOAD_COUNT)]
    primary, count = env.nodes[0], 0
    while time.monotonic() < deadline:
        fault = only or rng.choice(list(FAULTS))
        sys.stdout.write(f"{count} {fault} ")
        sys.stdout.flush()
        write_until = time.monotonic() + 1 + rng.random() * 3
        threads = [threading.Thread(target=workload.run, args=(primary.path, write_until)) for workload in workloads]
        for thread in threads:
            thread.start()
        time.sleep(rng.random() * 2)
        fault_round = FaultRound(env, rng, primary, threads)
        FAULTS[fault](fault_round)
        primary = fault_round.primary
        for thread in threads:
            thread.join()
        for workload in workloads:
            if fault_round.may_lose_unsynced:
                workload.reload(primary.path)
            else:
                workload.check(primary.path, fault_round.has_primary_crashed)
        env.wait_in_sync(*env.nodes)
        env.assert_identical()
        sys.stdout.write(f"{sum(workload.calls for workload in workloads)}\n")
        count += 1
    return count


def main() -> int:
    """Run the test, and return 0 if every round passed."""
    parser = argparse.ArgumentParser(prog="python -m tests.integration.directories.kernel.random")
    parser.add_argument("--minutes", type=float, default=1)
    parser.add_argument("--seed", type=int, default=random.randrange(10**6))
    parser.add_argument("--nodes", type=int, default=2)
    parser.add_argument("--only", choices=FAULTS, default="")
    parser.add_argument("--write-back", action="store_true")
    options = parser.parse_args()
    sys.stdout.write(f"seed {options.seed}\n")
    with (
        tempfile.TemporaryDirectory() as directory,
        create_environment(
            Path(directory), options.nodes, loss_timeout=1.0, write_back=("data",) if options.write_back else ()
        ) as env,
    ):
        env.init_replica_set()
        for node in env.nodes:
            node.create_disk(200)
            node.start()
        env.nodes[0].promote()
        count = run_rounds(
            env, random.Random(options.seed), options.only, time.monotonic() + options.minutes * 60, options.write_back
        )
    sys.stdout.write(f"{count} rounds held\n")
    return 0


if __name__ == "__main__":
    sys.exit(main())
