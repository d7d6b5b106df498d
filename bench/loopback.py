"""Run three real store processes on loopback addresses for benchmarks, without root or namespaces."""

import itertools
import json
import os
import secrets
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Sequence
from pathlib import Path
from types import TracebackType
from typing import Any, Self

VOTER_NAMES = ("n1", "n2", "w")
READY_TIMEOUT_SECONDS = 15.0
"""The time within which a new cluster must respond."""
TRIM_TIMEOUT_SECONDS = 120.0
"""The time within which each store must have written its memory samples, even on a busy machine."""
MEMORY_SAMPLER = Path(__file__).with_name("inside.py")
_SUBNET_NUMBERS = itertools.count(secrets.randbelow(256))
"""The clusters of one process get different subnets. The start is random, so that several processes can run at once."""


def _hasys_argv(*args: str) -> list[str]:
    return [sys.executable, "-P", "-m", "hasys", *args]


def process_usage(pid: int) -> tuple[float, float]:
    """Return the CPU seconds that a process has used so far, and its resident megabytes."""
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(") ")[2].split()
    seconds = (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")
    return seconds, int(fields[21]) * os.sysconf("SC_PAGE_SIZE") / 2**20


class LoopbackCluster:
    """A context manager that runs three ``hasys store run`` processes.

    ``context`` is the path of the cluster's ``client.yaml``.
    """

    def __init__(
        self,
        profile_to: Path | None = None,
        *,
        observers: int = 0,
        sample_memory: bool = False,
        init_options: Sequence[str] = (),
        separate_sessions: bool = False,
    ) -> None:
        """Create the cluster's directory without starting anything.

        ``init_options`` are additional arguments for ``hasys init``. With ``separate_sessions``, each store runs in its
        own session and so has the same priority over other sessions as on a real machine.
        """
        self._init_options, self._separate_sessions = init_options, separate_sessions
        self.names = (*VOTER_NAMES, *(f"o{i}" for i in range(1, observers + 1)))
        """The names of all members. Only those in :data:`VOTER_NAMES` run a store."""
        self.directory = self._directory = Path(tempfile.mkdtemp(prefix="hasys-bench."))
        self._profile_to = profile_to
        """If set, each process runs under cProfile and writes ``NAME.prof`` to this directory when it exits."""
        self._sample_memory = sample_memory
        """Whether each process can report a breakdown of its memory. See :meth:`memory_samples`."""
        self._subnet = f"127.77.{next(_SUBNET_NUMBERS) % 256}"
        self.context = self._directory / "client" / "client.yaml"
        self.processes: dict[str, subprocess.Popen[bytes]] = {}

    def __enter__(self) -> Self:
        roles = {
            name: "witness" if name == "w" else "node" if name in VOTER_NAMES else "observer" for name in self.names
        }
        members = [f"--{roles[name]}={name}={self._subnet}.{i}" for i, name in enumerate(self.names, 1)]
        out = ["--save-to", str(self._directory / "made")]
        subprocess.run(
            _hasys_argv("init", "--cluster", "bench", *members, *out, *self._init_options),
            check=True,
            capture_output=True,
        )
        for item in (self._directory / "made").iterdir():
            item.rename(self._directory / item.name)
        for name in self.names:
            with (self._directory / name / "node.yaml").open("a") as f:
                f.write(f"runDir: {self._directory}/{name}/run\ndataDir: {self._directory}/{name}/data\n")
        for name in VOTER_NAMES:
            self.start_member(name)
        try:
            self._wait_ready()
        except BaseException:
            self.__exit__(None, None, None)
            raise
        return self

    def start_member(self, name: str) -> None:
        """Start the store of a member that is not running."""
        self.processes[name] = self._spawn(name)

    def _spawn(self, name: str) -> subprocess.Popen[bytes]:
        config = self._directory / name / "node.yaml"
        argv = _hasys_argv("store", "run", "--config", str(config))
        if self._profile_to is not None:
            argv[2:3] = ["-m", "cProfile", "-o", str(self._profile_to / f"{name}.prof"), "-m"]
        if self._sample_memory:
            argv[2:4] = [str(MEMORY_SAMPLER), str(self._directory / f"{name}.inside")]
        with (self._directory / f"{name}.log").open("wb") as log:
            environment = {**os.environ, "HASYS_LOG": "WARNING"}
            return subprocess.Popen(
                argv, stderr=log, stdout=log, env=environment, start_new_session=self._separate_sessions
            )

    def _wait_ready(self) -> None:
        deadline = time.monotonic() + READY_TIMEOUT_SECONDS
        argv = _hasys_argv("--context", str(self.context), "config", "get", "cluster", "-o", "json")
        while subprocess.run(argv, capture_output=True, check=False).returncode:
            if time.monotonic() > deadline:
                logs = " | ".join((self._directory / f"{name}.log").read_text()[-200:] for name in VOTER_NAMES)
                raise RuntimeError(
                    f"the cluster on {self._subnet}.0 did not answer within {READY_TIMEOUT_SECONDS:g} s: {logs}"
                )

    def cpu_seconds(self) -> dict[str, float]:
        """Return the CPU seconds that each store has used so far."""
        return {name: process_usage(process.pid)[0] for name, process in self.processes.items()}

    def request_memory_sample(self, *, trim: bool = False) -> None:
        """Signal each process to write a breakdown of its memory (``bench/inside.py``)."""
        for process in self.processes.values():
            process.send_signal(signal.SIGUSR2 if trim else signal.SIGUSR1)

    def trim_memory(self) -> None:
        """Make each process free all the memory it can, and wait for the labeled sample of each step."""
        self.request_memory_sample(trim=True)
        deadline = time.monotonic() + TRIM_TIMEOUT_SECONDS
        # The signal can interrupt an ordinary sample, which is then written last.
        while any(all(row["label"] != "trimmed" for row in rows) for rows in self.memory_samples().values()):
            if time.monotonic() > deadline:
                raise RuntimeError("a store did not tell what its memory consists of")
            time.sleep(0.1)

    def memory_samples(self) -> dict[str, list[dict[str, Any]]]:
        """Return the memory samples that each process has written so far."""
        samples = {}
        for name in self.processes:
            file = self._directory / f"{name}.inside"
            lines = file.read_text().splitlines(keepends=True) if file.exists() else []
            samples[name] = [json.loads(line) for line in lines if line.endswith("\n")]
        return samples

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        for process in self.processes.values():
            process.send_signal(signal.SIGTERM)
        for process in self.processes.values():
            try:
                process.wait(10)
            except subprocess.TimeoutExpired:
                process.kill()
                process.wait()
        shutil.rmtree(self._directory, ignore_errors=True)
