"""A cluster of real store processes on loopback that is created and changed only through the CLI."""

import json
import shutil
import time
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from click.testing import Result

from tests.support.cli.fixtures import Run
from tests.support.fork_server import Process, shared_fork_server
from tests.support.ports import free_subnet

STORES = ("n1", "n2", "w")
TIMEOUT_SECONDS = 20.0
"""The time that any change may take before it counts as stuck."""


@dataclass
class RealCluster:
    """A cluster with the nodes ``n1`` and ``n2`` and the witness ``w``. Later members get the next addresses."""

    hasys: Run
    directory: Path
    network: str = field(default_factory=free_subnet)
    processes: dict[str, Process] = field(default_factory=dict)
    names: list[str] = field(default_factory=lambda: list(STORES))
    init_options: tuple[object, ...] = ()
    """Additional arguments for ``hasys init``."""

    def address(self, name: str) -> str:
        """Return the address of a member, and allocate one if the member is new."""
        if name not in self.names:
            self.names.append(name)
        return f"{self.network}.{self.names.index(name) + 1}"

    def init(self, stores: Sequence[str] = STORES) -> None:
        """Run ``hasys init``, start all stores and wait until the first leader has created the nodes."""
        options = [w for n in stores for w in ("--witness" if n == "w" else "--node", f"{n}={self.address(n)}")]
        self.run_ok("init", "--cluster", "real", *options, *self.init_options, "--save-to", self.directory)
        self.start(stores)
        self.wait_until(lambda: self.states().get("n1") in ("Leader", "Follower"), "a leader")
        self.wait_until(lambda: self.run("config", "get", "node", *stores).exit_code == 0, "the objects of the nodes")

    def start(self, names: Iterable[str]) -> None:
        """Start the stores of the named members."""
        for name in names:
            config = self.directory / name / "node.yaml"
            if "runDir" not in config.read_text():
                with config.open("a") as settings:
                    settings.write(f"runDir: {self.directory / name / 'run'}\n")
            self.processes[name] = shared_fork_server().start_store(config, self.directory / f"{name}.log")

    def kill(self, *names: str) -> None:
        """Send SIGKILL to all of the named stores before waiting for any of them."""
        dying = [self.processes.pop(name) for name in names]
        for process in dying:
            process.kill()
        for process in dying:
            process.wait()

    def wipe(self, name: str) -> None:
        """Delete the data of a stopped member, as if its disk were lost."""
        shutil.rmtree(self.directory / name / "data")

    def close(self) -> None:
        self.kill(*self.processes)

    def run(self, *args: object, text: str | None = None) -> Result:
        """Run a command as the administrator."""
        return self.hasys("--context", self.directory / "client" / "client.yaml", *args, text=text)

    def run_ok(self, *args: object, text: str | None = None) -> str:
        """Run a command that must succeed and return its standard output."""
        result = self.hasys(*args) if args[0] == "init" else self.run(*args, text=text)
        assert result.exit_code == 0, result.output
        return result.stdout

    def run_refused(self, *args: object) -> str:
        """Run a command that must be refused with exit status 1 and a single error line. Return that line."""
        result = self.run(*args)
        assert result.exit_code == 1, result.output
        assert result.stderr.count("\n") == 1, result.stderr
        return result.stderr

    def add_args(self, name: str, *args: object) -> tuple[object, ...]:
        """Return the command-line arguments that add the member."""
        return ("node", "add", name, *self.member_options(name), *args)

    def member_options(self, name: str) -> tuple[object, ...]:
        """Return the options that give a new member's address, its CA and its output directory."""
        return ("--address", self.address(name), "--ca", self.directory / "ca", "--save-to", self.directory)

    def states(self) -> dict[str, str]:
        """Return the member states from ``hasys node list``, or an empty dictionary if no server responds."""
        result = self.run("node", "list", "-o", "json")
        return {m["name"]: m["state"] for m in json.loads(result.stdout)["members"]} if result.exit_code == 0 else {}

    def leader(self) -> str:
        return next(name for name, state in self.states().items() if state == "Leader")

    def wait_until(self, condition: Callable[[], object], description: str) -> None:
        """Poll until ``condition`` holds. Fail after ``TIMEOUT_SECONDS``."""
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while not condition():
            if time.monotonic() > deadline:
                raise AssertionError(
                    f"not within {TIMEOUT_SECONDS:g} s: {description}; now {self.states()}\n{self.logs()}"
                )
            time.sleep(0.02)

    def wait_until_voter(self, name: str) -> None:
        self.wait_until(lambda: self.states().get(name) in ("Leader", "Follower"), f"{name} votes")

    def log(self, name: str) -> str:
        return (self.directory / f"{name}.log").read_text()

    def logs(self) -> str:
        return "\n".join(
            f"--- {file.name}\n{file.read_text()[-1500:]}" for file in sorted(self.directory.glob("*.log"))
        )
