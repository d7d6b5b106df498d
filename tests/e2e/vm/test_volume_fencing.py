"""D1: waiting for the record after a lost DRBD connection causes no outage. Run with ``make vm-test``."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from hasys.lab.shell import until
from tests.e2e.vm.double_failure import (
    AGENT,
    DROP_REPLICATION,
    Writer,
    check_link_failure_during_switchover,
    cluster_with_volume,
    is_mounted,
    last_stored,
    reconnect,
    wait_for_mount,
    wait_for_redundancy,
    wait_until_alone,
)
from tests.e2e.vm.drbd_cluster import CLIENT, DrbdClusterEnv, hasys_in_guest, sync_standby
from tests.e2e.vm.guests import SLOW_TIMEOUT
from tests.proofs import proves

pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(1500),
    pytest.mark.filterwarnings("ignore::ResourceWarning", "ignore::pytest.PytestUnraisableExceptionWarning"),
    proves("D1"),
]

ISOLATE = """table inet cut {{ chain input {{
  type filter hook input priority 0; iifname eth0 tcp sport {port} accept; iifname eth0 drop;
}}; chain output {{
  type filter hook output priority 0; oifname eth0 tcp dport {port} accept; oifname eth0 drop;
}}; }}
"""
"""Rules that leave a guest only the writer's connection, so that the host still hears of each acknowledgment."""
CUT_AT_STOP = """apiVersion: hasys/v1
kind: Command
metadata: {name: cut, group: shop}
spec:
  after: [data]
  run: {command: [touch, /srv/shop/started]}
  undo: {command: [sh, -c, "nft -f /run/cut.nft || true"]}
"""


@pytest.fixture(scope="class")
def env(tmp_path_factory: pytest.TempPathFactory) -> Iterator[DrbdClusterEnv]:
    with cluster_with_volume(tmp_path_factory.mktemp("cluster")) as env:
        yield env


class TestWithWitness:
    def test_active_continues_in_maintenance_mode_with_a_new_agent_when_standby_loses_power(
        self, env: DrbdClusterEnv
    ) -> None:
        active, standby = wait_for_redundancy(env)
        env.hasys("maintenance", "on", "shop", timeout=SLOW_TIMEOUT)
        writer = Writer(env, active)
        env.sh(active, f"kill -KILL {AGENT}")
        env.guests[standby].power_cut()
        wait_until_alone(writer)
        assert not sync_standby(env)
        env.power_on(standby)
        env.hasys("maintenance", "off", "shop", timeout=SLOW_TIMEOUT)

    def test_active_continues_when_standby_shuts_down_and_can_switch_over_later(self, env: DrbdClusterEnv) -> None:
        active, standby = wait_for_redundancy(env)
        writer = Writer(env, active)
        env.sh(standby, "drbdadm down data")
        wait_until_alone(writer)
        env.sh(standby, "drbdadm up data")
        wait_for_redundancy(env)
        env.hasys("switchover", "shop", "--to", standby, timeout=SLOW_TIMEOUT)
        assert last_stored(env, standby) >= writer.last

    def test_active_continues_if_drbd_cannot_run_the_handler(self, env: DrbdClusterEnv) -> None:
        active, standby = wait_for_redundancy(env)
        writer = Writer(env, active)
        env.sh(active, "echo 'resource {' >/etc/drbd.d/broken.res")
        env.sh(standby, "drbdadm disconnect --force data")
        wait_until_alone(writer)
        assert "fence-peer helper broken" in env.sh(active, "rm /etc/drbd.d/broken.res; dmesg")
        env.sh(standby, "drbdadm connect data")

    def test_isolated_active_unmounts_without_a_reset(self, env: DrbdClusterEnv) -> None:
        active, standby = wait_for_redundancy(env)
        writer = Writer(env, active)
        env.sh(active, "nft -f -", stdin=ISOLATE.format(port=writer.port))
        wait_for_mount(env, standby)
        assert not is_mounted(env, active)
        assert last_stored(env, standby) >= writer.close()
        env.sh(active, "nft delete table inet cut")  # A reset would have removed it.
        until(lambda: env.role(active) == "Secondary", SLOW_TIMEOUT, "the demotion", every=0.5)
        reconnect(env, standby)

    def test_writer_is_stopped_if_the_connection_breaks_during_a_switchover(
        self, env: DrbdClusterEnv, tmp_path: Path
    ) -> None:
        check_link_failure_during_switchover(env, tmp_path)

    def test_group_stops_if_the_connection_breaks_just_before_the_unmount(
        self, env: DrbdClusterEnv, tmp_path: Path
    ) -> None:
        active, _ = wait_for_redundancy(env)
        env.sh(active, "cat >/run/cut.nft", stdin=DROP_REPLICATION)
        (tmp_path / "cut.yaml").write_text(CUT_AT_STOP)
        env.hasys("apply", "-f", str(tmp_path / "cut.yaml"), timeout=SLOW_TIMEOUT)
        until(lambda: "started" in env.sh(active, "ls /srv/shop"), SLOW_TIMEOUT, "the command", every=0.5)
        env.hasys("stop", "shop", timeout=SLOW_TIMEOUT)
        assert env.role(active) == "Secondary"
        env.sh(active, "nft delete table inet cut; : >/run/cut.nft")
        env.hasys("start", "shop", timeout=SLOW_TIMEOUT)

    def test_active_that_reboots_without_its_peer_starts(self, env: DrbdClusterEnv) -> None:
        active, standby = wait_for_redundancy(env)
        writer = Writer(env, active)
        env.stop_witness()  # Nothing is recorded while the power fails.
        for name in (active, standby):
            env.guests[name].power_cut()
        env.start_witness()
        env.guests[active].start()
        env.boot_counts[active] = 0
        env.wait_boot(active)
        assert {"disk:Consistent", "peer-disk:DUnknown"} <= env.drbd_states(active)
        env.run_node(active)
        wait_for_mount(env, active)
        assert last_stored(env, active) >= writer.close()
        env.power_on(standby)

    def test_active_without_a_majority_serves_under_an_override(self, env: DrbdClusterEnv) -> None:
        active, standby = wait_for_redundancy(env)
        writer = Writer(env, active)
        env.stop_witness()
        env.guests[standby].power_cut()
        until(lambda: not is_mounted(env, active), SLOW_TIMEOUT, "the fence", every=0.5)
        env.sh(active, f"{hasys_in_guest(active)} --context {CLIENT} failover shop --force --to {active} --yes 2>&1")
        wait_for_mount(env, active)
        assert last_stored(env, active) >= writer.close()
        wait_until_alone(Writer(env, active))
