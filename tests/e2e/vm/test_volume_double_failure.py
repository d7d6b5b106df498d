"""D1: the Active of a DRBD volume loses its replication link, and then its power. Run with ``make vm-test``."""

import os
from collections.abc import Iterator

import pytest

from tests.e2e.vm.double_failure import cluster_with_volume, fail_twice
from tests.e2e.vm.drbd_cluster import DrbdClusterEnv
from tests.e2e.vm.guests import NODES
from tests.proofs import proves

pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(3600),
    pytest.mark.filterwarnings("ignore::ResourceWarning", "ignore::pytest.PytestUnraisableExceptionWarning"),
]

ROUNDS = int(os.environ.get("HASYS_TIMES", "20"))


@pytest.fixture(scope="module")
def env(tmp_path_factory: pytest.TempPathFactory) -> Iterator[DrbdClusterEnv]:
    with cluster_with_volume(tmp_path_factory.mktemp("cluster")) as env:
        yield env


@proves("D1", "B2")
def test_d1_no_synced_write_is_lost_in_double_failures(env: DrbdClusterEnv) -> None:
    outcomes = []
    for number in range(ROUNDS):
        outcomes.append(fail_twice(env, after_write=number % 2 == 0, drop_packets=number % 5 == 3))
        assert not outcomes[-1].lost_writes, f"round {number}"
    assert {outcome.has_failed_over for outcome in outcomes} == {True, False}


def test_volume_without_fencing_loses_synced_writes(env: DrbdClusterEnv) -> None:
    """The control, which shows that a round can detect a loss. Each round races against the agent's next poll."""
    for name in NODES:
        # Without its plan, the file is not one to which the agent would add the handler again.
        env.sh(name, "sed -i -e '/^# plan: /d' /etc/drbd.d/data.res")
        env.sh(name, "sed -i -e '/fencing /d' -e '/fence-peer /d' /etc/drbd.d/data.res && sync && drbdadm adjust data")
    assert any(fail_twice(env, after_write=True).lost_writes for _ in range(5))
