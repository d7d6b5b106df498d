"""Row 24 of the failover matrix: no decision depends on the wall clock."""

import time
from collections.abc import Iterator
from datetime import datetime
from pathlib import Path

import pytest

from tests.e2e.matrix.clocks import build_clock_library
from tests.proofs import proves
from tests.support.lab.environment import GROUP, MANIFEST, VIP, cluster_or_skip, pause
from tests.support.lab.instrumented import Cluster

pytestmark = [pytest.mark.lab, pytest.mark.long]

JUMP_SECONDS = 5 * 3600


@pytest.fixture
def cluster() -> Iterator[Cluster]:
    with cluster_or_skip() as new_cluster:
        yield new_cluster


def set_clock_offsets(cluster: Cluster, offsets: dict[str, int]) -> None:
    for name, offset in offsets.items():
        (cluster.machine(name).root / "run/clock").write_text(f"{offset}\n")


def read_wall_clock(cluster: Cluster, library: Path, name: str) -> float:
    """Return the machine's wall clock time as its processes see it."""
    program = ("env", f"LD_PRELOAD={library}", "date", "+%s")
    return float(cluster.machine(name).run(*program))


@proves("row-24")
def test_row_24_wall_clock_jumps_of_hours_cause_no_failover(cluster: Cluster, tmp_path: Path) -> None:
    library = build_clock_library(tmp_path)
    if library is None:
        pytest.skip("needs a C compiler, to give each machine a wall clock of its own")
    lab = cluster.lab
    cluster.start(prefix=("env", f"LD_PRELOAD={library}"))
    cluster.wait_ready()
    cluster.apply(MANIFEST)
    active = cluster.wait_redundant(GROUP)
    epoch = cluster.group(GROUP)["epoch"]
    watch, probe = lab.watch([VIP], cluster.nodes), lab.probe(VIP)
    probe.wait_answer(10)
    fault_time = time.monotonic()
    for forward, back in (("n1", "n2"), ("n2", "w"), ("w", "n1")):
        set_clock_offsets(cluster, {forward: JUMP_SECONDS, back: -JUMP_SECONDS})
        assert abs(read_wall_clock(cluster, library, forward) - time.time() - JUMP_SECONDS) < 5
        pause(3)
    set_clock_offsets(cluster, dict.fromkeys(cluster.members, 0))
    pause(3)
    assert cluster.wait_redundant(GROUP) == active
    assert cluster.group(GROUP)["epoch"] == epoch
    outage = probe.outage(fault_time)
    assert outage.felt <= 0.1
    watch.assert_never_two(fault_time)
    cluster.hasys("switchover", GROUP)  # Commands work again, with current timestamps.
    status = cluster.status()
    assert abs(datetime.fromisoformat(status["cluster"]["time"]).timestamp() - time.time()) < 30
