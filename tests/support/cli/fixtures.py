"""Fixtures that run the CLI in the test's own process and create cluster directories with ``hasys init``."""

import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from hasys.cli.main import app
from tests.support.cli.simulated_cluster import PAIR_AND_WITNESS, SimulatedCluster, simulated_cluster

__all__ = ["cluster_dir", "hasys", "simulated", "simulation", "store", "utc_timezone"]

Run = Callable[..., Result]


@pytest.fixture(autouse=True, scope="session")
def utc_timezone() -> Iterator[None]:
    """Set the local time zone to UTC, so that printed times are the same on every machine."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("TZ", "UTC")
        time.tzset()
        yield
    time.tzset()


@pytest.fixture
def hasys(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Run:
    """Return a function that runs one command, for example ``hasys("get", "vip")``.

    The user's configuration directory, the context variable and /etc/hasys are isolated for each test.
    """
    monkeypatch.delenv("HASYS_CONTEXT", raising=False)
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / "config"))
    monkeypatch.setattr("hasys.node.paths.CLUSTERS_DIR", tmp_path / "etc")

    def run(*args: object, text: str | None = None) -> Result:
        return CliRunner().invoke(app, [str(a) for a in args], input=text, prog_name="hasys")

    return run


@pytest.fixture
def cluster_dir(hasys: Run, tmp_path: Path) -> Path:
    """Return the ``hasys init`` output directory of a cluster with two nodes and a witness, all on loopback."""
    out = tmp_path / "cluster"
    nodes = ["--node", "n1=127.0.0.1:21411", "--node", "n2=127.0.0.1:21421", "--witness", "w=127.0.0.1:21431"]
    result = hasys("init", "--cluster", "demo", *nodes, "--save-to", out)
    assert result.exit_code == 0, result.output
    return out


@pytest.fixture
def simulated() -> Iterator[SimulatedCluster]:
    """Return the cluster that every command in the test connects to: n1, n2 and the witness w, in virtual time."""
    with simulated_cluster(PAIR_AND_WITNESS) as running:
        yield running


@pytest.fixture
def simulation() -> Iterator[SimulatedCluster]:
    """Like ``simulated``, but also with n3 and with the observer dr at the site busan. The witness runs jobs."""
    with simulated_cluster() as running:
        running.nodes.add_server("w")
        yield running


@pytest.fixture
def store() -> Iterator[SimulatedCluster]:
    """Like ``simulated``, but with only the API and the store, which begins without events."""
    with simulated_cluster(PAIR_AND_WITNESS, is_idle=True) as idle:
        yield idle
