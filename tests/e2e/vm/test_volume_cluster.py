"""D1: a replicated volume in a full cluster, with real nodes, a witness, DRBD 8.4 and power cuts.

Run with ``make vm-test``. The guests have no systemd, because it would take minutes to boot. The test performs the boot
steps of the volume's service instead. tests/e2e/vm/test_volume_boot.py covers the service itself.
"""

from collections.abc import Iterator

import pytest

from hasys.lab.shell import until
from tests.e2e.vm.drbd_cluster import DrbdClusterEnv, ready_nodes, status_json, sync_standby, wait_in_sync
from tests.e2e.vm.guests import NODES, READY_TIMEOUT, SLOW_TIMEOUT, missing_prerequisite
from tests.proofs import proves
from tests.support.messages import english, has_message

pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(1500),
    pytest.mark.filterwarnings("ignore::ResourceWarning", "ignore::pytest.PytestUnraisableExceptionWarning"),
]

FILE = "/srv/shop/said"


@pytest.fixture(scope="module")
def env(tmp_path_factory: pytest.TempPathFactory) -> Iterator[DrbdClusterEnv]:
    if unmet := missing_prerequisite():
        pytest.skip(unmet)
    env = DrbdClusterEnv(tmp_path_factory.mktemp("cluster"))
    try:
        env.start_witness()
        env.power_on(*NODES)
        until(lambda: ready_nodes(env) == set(NODES), READY_TIMEOUT, "two ready nodes", every=1.0)
        yield env
    finally:
        env.close()


def append_line(env: DrbdClusterEnv, name: str, line: str) -> None:
    env.sh(name, f"echo {line} >>{FILE} && sync {FILE}")


def read_lines(env: DrbdClusterEnv, name: str) -> list[str]:
    return env.sh(name, f"cat {FILE}").split()


@proves("D1", "B2")
def test_d1_written_data_survives_power_loss_of_active(env: DrbdClusterEnv) -> None:
    env.hasys(
        "data", "volume", "create", "data", "-g", "shop", "--mount", "/srv/shop", "--disk", "/dev/vdb",
        "--allow-shared-network", timeout=SLOW_TIMEOUT,
    )  # fmt: skip
    env.wait_active("n1", SLOW_TIMEOUT, "shop")
    append_line(env, "n1", "first")
    wait_in_sync(env)
    append_line(env, "n1", "last")
    env.guests["n1"].power_cut()
    env.wait_active("n2", SLOW_TIMEOUT, "shop")
    assert read_lines(env, "n2") == ["first", "last"]


@proves("D1", "B2")
def test_d1_returning_node_resyncs_and_can_take_volume_again(env: DrbdClusterEnv) -> None:
    append_line(env, "n2", "meanwhile")
    env.power_on("n1")
    wait_in_sync(env)
    env.hasys("switchover", "shop", "--to", "n1", timeout=SLOW_TIMEOUT)
    assert read_lines(env, "n1") == ["first", "last", "meanwhile"]


@proves("D1", "B2")
def test_d1_stale_replica_is_never_served(env: DrbdClusterEnv) -> None:
    wait_in_sync(env)
    env.guests["n2"].power_cut()
    until(lambda: not sync_standby(env), SLOW_TIMEOUT, "the copy to be left out", every=1.0)
    append_line(env, "n1", "alone")
    env.guests["n1"].power_cut()
    env.power_on("n2")
    until(
        lambda: has_message(status_json(env), "placement.only_replica_in_sync", node="n1"),
        SLOW_TIMEOUT,
        "the reason to wait",
        every=1.0,
    )
    assert env.role("n2") == "Secondary"
    env.power_on("n1")
    content = until(
        lambda: env.sh("n1", f"cat {FILE} 2>/dev/null || true"), READY_TIMEOUT, "the volume on n1", every=1.0
    )
    assert content.split()[-1] == "alone"


@proves("D1")
def test_d1_removal_keeps_data(env: DrbdClusterEnv) -> None:
    wait_in_sync(env)
    removed = env.hasys("data", "volume", "remove", "data", timeout=SLOW_TIMEOUT)
    assert removed.splitlines()[-1] == english("volume_workflow.removed", volume="data")
    for name in NODES:
        assert env.sh(name, "ls /etc/drbd.d/data.res 2>/dev/null || true") == ""
        assert "alone" in env.sh(name, "mkdir -p /mnt/left; mount -o ro /dev/vdb /mnt/left; cat /mnt/left/said")
