"""D1: incidents that users of DRBD have reported with other cluster managers. Run with ``make vm-test``."""

import json
from collections.abc import Iterator

import pytest

from hasys.lab.shell import LabError, until
from tests.e2e.vm.double_failure import (
    AGENT,
    DROP_REPLICATION,
    Writer,
    cluster_with_volume,
    is_mounted,
    last_stored,
    wait_for_mount,
    wait_for_redundancy,
    wait_until_alone,
)
from tests.e2e.vm.drbd_cluster import DrbdClusterEnv, ready_nodes, status_json, sync_standby
from tests.e2e.vm.guests import NODES, SLOW_TIMEOUT
from tests.proofs import proves
from tests.support.messages import has_message

pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(1500),
    pytest.mark.filterwarnings("ignore::ResourceWarning", "ignore::pytest.PytestUnraisableExceptionWarning"),
    proves("D1"),
]

FAIL_DISK = "drbdadm detach --force data"
"""Like a failed disk, this leaves no note in DRBD's metadata. The disk works again after a reboot."""
LIST_HANDLERS = "pgrep -f '[w]hile test -e' || true"


@pytest.fixture(scope="module")
def env(tmp_path_factory: pytest.TempPathFactory) -> Iterator[DrbdClusterEnv]:
    with cluster_with_volume(tmp_path_factory.mktemp("cluster")) as env:
        yield env


def test_standby_that_was_fenced_takes_over_after_its_resync(env: DrbdClusterEnv) -> None:
    """The fence must not outlive the resync, and a node that lost power must not return in a split brain."""
    active, standby = wait_for_redundancy(env)
    writer = Writer(env, active)
    env.sh(active, "nft -f -", stdin=DROP_REPLICATION)
    assert writer.wrote_alone.wait(SLOW_TIMEOUT)
    env.sh(active, "nft delete table inet cut")
    wait_for_redundancy(env)
    writer.wait_for_progress()
    env.guests[active].power_cut()
    wait_for_mount(env, standby)
    assert last_stored(env, standby) >= writer.close()

    wait_until_alone(writer := Writer(env, standby))
    env.power_on(active)
    wait_for_redundancy(env)
    env.hasys("switchover", "shop", "--to", active, timeout=SLOW_TIMEOUT)
    assert last_stored(env, active) >= writer.last


def test_handler_of_an_earlier_connection_releases_no_write(env: DrbdClusterEnv) -> None:
    active, standby = wait_for_redundancy(env)
    writer = Writer(env, active)
    env.sh(active, f"kill -STOP {AGENT}")  # Nothing lifts the hold while the link flaps.
    env.sh(standby, "drbdadm disconnect --force data")
    first = set(until(lambda: env.sh(active, LIST_HANDLERS), SLOW_TIMEOUT, "the handler").split())
    env.sh(standby, "drbdadm connect data")
    env.wait_disks(active, "UpToDate/UpToDate")
    writer.wait_for_progress()
    writer.wrote_alone.clear()  # A write that began during the disconnection has now reached both disks.
    env.sh(standby, "drbdadm disconnect --force data")
    until(lambda: set(env.sh(active, LIST_HANDLERS).split()) - first, SLOW_TIMEOUT, "the second handler")
    assert "suspended:fencing" in env.drbd_states(active)
    assert not writer.wrote_alone.is_set()
    env.sh(active, f"kill -CONT {AGENT}")
    wait_until_alone(writer)
    assert not sync_standby(env)
    env.sh(standby, "drbdadm connect data")
    wait_for_redundancy(env)
    env.hasys("switchover", "shop", "--to", standby, timeout=SLOW_TIMEOUT)
    assert last_stored(env, standby) >= writer.last


def test_standby_whose_disk_had_failed_is_not_promoted_after_a_reboot(env: DrbdClusterEnv) -> None:
    active, standby = wait_for_redundancy(env)
    writer = Writer(env, active)
    env.sh(standby, FAIL_DISK)
    until(lambda: not sync_standby(env), SLOW_TIMEOUT, "the record", every=0.5)
    writer.wait_for_progress()
    for name in (active, standby):
        env.guests[name].power_cut()
    env.power_on(standby)
    until(lambda: env.refuses_failover(active), SLOW_TIMEOUT, "the refusal", every=1.0)
    assert env.role(standby) == "Secondary"
    env.power_on(active)
    wait_for_mount(env, active)
    assert last_stored(env, active) >= writer.close()


def test_active_whose_disk_had_failed_is_not_promoted_after_a_reboot(env: DrbdClusterEnv) -> None:
    active, standby = wait_for_redundancy(env)
    env.hasys("maintenance", "on", "shop", timeout=SLOW_TIMEOUT)  # Otherwise the group would move at once.
    writer = Writer(env, active)
    env.sh(active, FAIL_DISK)
    until(lambda: is_sealed(env), SLOW_TIMEOUT, "the record", every=0.5)
    writer.wait_for_progress()
    for name in (active, standby):
        env.guests[name].power_cut()
    env.power_on(active)
    until(lambda: env.status(), SLOW_TIMEOUT, "a leader", every=1.0)
    env.hasys("maintenance", "off", "shop", timeout=SLOW_TIMEOUT)

    def is_refused() -> bool:
        assert not is_mounted(env, active)
        return has_message(status_json(env), "drbd_status.missed_writes", node=active, peer=standby)

    until(is_refused, SLOW_TIMEOUT, "the refusal", every=1.0)
    env.power_on(standby)
    serving = until(lambda: next((name for name in NODES if is_mounted(env, name)), ""), SLOW_TIMEOUT, "a mount")
    assert last_stored(env, serving) >= writer.close()


def is_sealed(env: DrbdClusterEnv) -> bool:
    return bool(
        json.loads(env.hasys("config", "get", "group", "shop", "-o", "json"))["status"]["copies"]["data"].get("sealed")
    )


def test_switchover_succeeds_while_another_program_has_the_device_open(env: DrbdClusterEnv) -> None:
    """DRBD refuses to demote a device that is open, for example in multipathd."""
    active, standby = wait_for_redundancy(env)
    last = Writer(env, active).close()
    env.sh(active, "exec 5</dev/drbd0; setsid sleep 1000 >/dev/null 2>&1 </dev/null &")
    env.hasys("switchover", "shop", "--to", standby, timeout=SLOW_TIMEOUT)
    assert last_stored(env, standby) >= last


def test_split_brain_after_a_pulled_cable_is_reported_and_resolved(env: DrbdClusterEnv) -> None:
    """The isolated node writes to its disk while it unmounts. No program learns of that, but DRBD cannot know."""
    active, standby = wait_for_redundancy(env)
    writer = Writer(env, active)
    env.sh(active, "ip link set eth0 down")
    wait_for_mount(env, standby)
    assert last_stored(env, standby) >= writer.close()
    wait_until_alone(writer := Writer(env, standby))
    env.sh(active, "ip link set eth0 up")
    until(lambda: "connection:StandAlone" in env.drbd_states(standby), SLOW_TIMEOUT, "the split brain", every=0.5)
    until(lambda: ready_nodes(env) == set(NODES), SLOW_TIMEOUT, "two ready nodes", every=1.0)
    until(lambda: has_message(status_json(env), "drbd_status.stand_alone"), SLOW_TIMEOUT, "the report", every=1.0)
    with pytest.raises(LabError) as failure:
        env.hasys("data", "volume", "connect", "data", timeout=SLOW_TIMEOUT)
    assert has_message(str(failure.value), "volume_workflow.split_brain", volume="data", names="n1|n2")
    env.hasys("stop", "shop", "--yes", timeout=SLOW_TIMEOUT)
    assert (env.role(standby), "connection:StandAlone" in env.drbd_states(standby)) == ("Secondary", True)
    env.hasys("start", "shop", timeout=SLOW_TIMEOUT)
    assert last_stored(env, standby) >= writer.last
    wait_until_alone(writer := Writer(env, standby))
    env.hasys("data", "volume", "resolve", "data", "--victim", active, "--save-to", "/run/aside", timeout=SLOW_TIMEOUT)
    wait_for_redundancy(env)
    env.hasys("switchover", "shop", "--to", active, timeout=SLOW_TIMEOUT)
    assert last_stored(env, active) >= writer.last
