"""Real stores on loopback, each with a cluster directory of its own, as on separate machines."""

import json
import re
from collections.abc import Iterator
from pathlib import Path

import pytest
from click.testing import Result

from hasys.api.client import load_context
from tests.support.cli.fixtures import Run
from tests.support.cli.real_cluster import RealCluster
from tests.support.fork_server import shared_fork_server
from tests.support.ports import free_port


class Machines:
    """The first server n1, and machines that join it with tokens. Commands run on n1 until ``use`` selects another."""

    def __init__(self, hasys: Run, root: Path) -> None:
        self.hasys, self.root = hasys, root
        self.cluster = cluster = RealCluster(hasys, root / "n1")
        members = [f"--{'witness' if n == 'w' else 'node'}={n}={cluster.address(n)}" for n in ("n1", "n2", "w")]
        cluster.run_ok("init", "--cluster", "real", *members, "--save-to", cluster.directory)
        cluster.start(["n1"])
        cluster.wait_until(lambda: cluster.run("status").exit_code != 3, "n1 responds")

    def use(self, name: str) -> None:
        self.cluster.directory = self.root / name

    def join(self, name: str, output: str, *options: str) -> Result:
        """Join a machine with the token that ``output`` has for it, and start its store."""
        result = self.hasys(
            "join", re.findall(rf"on {name}: +hasys join (\S+)", output)[-1], "--base-dir", self.root / name, *options
        )
        assert result.exit_code == 0, result.output
        with self.config(name).open("a") as settings:
            settings.write(f"runDir: {self.root / name / name / 'run'}\n")
        self.cluster.processes[name] = shared_fork_server().start_store(self.config(name), self.root / f"{name}.log")
        return result

    def form(self, *n2_options: str) -> None:
        tokens = self.cluster.run_ok("node", "invite", "n2", "w", "--join-port", free_port())
        self.join("n2", tokens, *n2_options)
        self.join("w", tokens)
        for name in ("n2", "w"):
            self.cluster.wait_until_voter(name)

    def config(self, name: str) -> Path:
        return self.root / name / name / "node.yaml"

    def has_ca(self, name: str) -> bool:
        return (self.root / name / "ca" / "ca.key").exists()

    def servers(self, name: str) -> set[str]:
        return {server.partition(":")[0] for server in load_context(self.root / name / "client").servers}

    def ca_finding(self, name: str) -> tuple[str, str]:
        findings = json.loads(self.hasys("doctor", "--config", self.config(name), "-o", "json").stdout)
        return next((f["state"], f["found"]) for f in findings if f["check"] == "CA key")


@pytest.fixture
def machines(hasys: Run, tmp_path: Path) -> Iterator[Machines]:
    created = Machines(hasys, tmp_path)
    yield created
    created.cluster.close()
