"""D1: a DRBD volume on two servers without a witness. Run with ``make vm-test``."""

import os
import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from hasys.lab.shell import until
from tests.e2e.vm.double_failure import (
    Writer,
    check_link_failure_during_switchover,
    cluster_with_volume,
    fail_twice,
    is_mounted,
    last_stored,
    wait_for_mount,
    wait_for_redundancy,
    wait_until_alone,
)
from tests.e2e.vm.drbd_cluster import (
    CLIENT,
    SECOND_NET,
    AloneAllowedPairEnv,
    ArbiterPairEnv,
    DrbdClusterEnv,
    PairEnv,
    hasys_in_guest,
    sync_standby,
)
from tests.e2e.vm.guests import NET, NODES, SLOW_TIMEOUT
from tests.proofs import proves
from tests.support.messages import has_message

pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(3600),
    pytest.mark.filterwarnings("ignore::ResourceWarning", "ignore::pytest.PytestUnraisableExceptionWarning"),
    proves("D1"),
]

ROUNDS = int(os.environ.get("HASYS_TIMES", "20"))
RESOURCE_FILE = "/etc/drbd.d/data.res"
PARTITION = """table inet cut {{
  chain input {{ type filter hook input priority 0; ip saddr {{ {peer} }} drop; }}
  chain output {{ type filter hook output priority 0; ip daddr {{ {peer} }} drop; }}
}}
"""


@pytest.fixture(scope="class")
def env(tmp_path_factory: pytest.TempPathFactory) -> Iterator[DrbdClusterEnv]:
    with cluster_with_volume(tmp_path_factory.mktemp("cluster"), PairEnv) as env:
        yield env


def test_d1_no_synced_write_is_lost_in_double_failures_under_an_arbiter(tmp_path: Path) -> None:
    with cluster_with_volume(tmp_path, ArbiterPairEnv) as env:
        outcomes = []
        for number in range(ROUNDS):
            outcomes.append(fail_twice(env, after_write=number % 2 == 0, drop_packets=number % 5 == 3))
            assert not outcomes[-1].lost_writes, f"round {number}"
        assert {outcome.has_failed_over for outcome in outcomes} == {True, False}


def test_writes_never_wait_forever_for_an_arbiter_that_hangs(tmp_path: Path) -> None:
    with cluster_with_volume(tmp_path, ArbiterPairEnv) as env:
        assert isinstance(env, ArbiterPairEnv)
        active, standby = wait_for_redundancy(env)
        writer = Writer(env, active)
        env.cut_arbiter(active)
        env.sh(active, "drbdadm disconnect --force data >/dev/null 2>&1 </dev/null &")
        wait_until_alone(writer)  # The Standby's answer takes the place of the flag.
        assert not sync_standby(env)
        env.restore_arbiter(active)
        env.sh(active, "drbdadm connect data")

        wait_for_redundancy(env)
        writer = Writer(env, active)
        env.cut_arbiter(active)
        env.guests[standby].power_cut()
        until(lambda: not is_mounted(env, active), SLOW_TIMEOUT, "the fence", every=0.5)
        assert not writer.wrote_alone.is_set()
        env.restore_arbiter(active)
        wait_for_mount(env, active)
        assert last_stored(env, active) >= writer.close()
        wait_until_alone(Writer(env, active))


def test_both_sides_of_a_split_brain_are_kept_under_alone_allowed(tmp_path: Path) -> None:
    with cluster_with_volume(tmp_path, AloneAllowedPairEnv) as env:
        active, standby = wait_for_redundancy(env)
        until(lambda: env.status()["groups"][0]["redundant"], SLOW_TIMEOUT, "redundancy", every=1.0)
        peer = f"{NET}.{standby[-1]}, {SECOND_NET}.{standby[-1]}"
        env.sh(active, "nft -f -", stdin=PARTITION.format(peer=peer))
        wait_for_mount(env, standby)
        for name in NODES:
            wait_for_mount(env, name)
            env.sh(name, f"echo {name} >/srv/shop/side && sync /srv/shop/side /srv/shop")
        env.sh(active, "nft delete table inet cut")
        until(lambda: env.role(standby) == "Secondary", SLOW_TIMEOUT, "the end of the takeover", every=0.5)
        until(
            lambda: "connection:StandAlone" in env.drbd_states(active) | env.drbd_states(standby), SLOW_TIMEOUT, "DRBD"
        )
        print(env.hasys("status"))
        assert not sync_standby(env)

        env.hasys(
            "data", "volume", "resolve", "data", "--victim", standby, "--save-to", "/run/aside", timeout=SLOW_TIMEOUT
        )
        env.sh(standby, "modprobe loop; mkdir -p /mnt/aside; mount -o loop /run/aside/data-*.img /mnt/aside")
        assert env.sh(standby, "cat /mnt/aside/side") == standby
        wait_for_redundancy(env)
        env.hasys("switchover", "shop", "--to", standby, timeout=SLOW_TIMEOUT)
        assert env.sh(standby, "cat /srv/shop/side") == active


class TestSafe:
    def test_active_writes_and_reboots_while_the_standby_is_off(self, env: DrbdClusterEnv) -> None:
        active, standby = wait_for_redundancy(env)
        writer = Writer(env, active)
        env.guests[standby].power_cut()
        wait_until_alone(writer)
        env.guests[active].power_cut()
        env.power_on(active)
        wait_for_mount(env, active)
        assert last_stored(env, active) >= writer.last
        wait_until_alone(writer := Writer(env, active))
        env.power_on(standby)
        wait_for_redundancy(env)
        env.hasys("switchover", "shop", "--to", standby, timeout=SLOW_TIMEOUT)
        assert last_stored(env, standby) >= writer.last

    def test_writer_is_stopped_if_the_connection_breaks_during_a_switchover(
        self, env: DrbdClusterEnv, tmp_path: Path
    ) -> None:
        check_link_failure_during_switchover(env, tmp_path)

    def test_advice_for_an_earlier_resource_file_keeps_an_outdated_standby_from_starting(
        self, env: DrbdClusterEnv
    ) -> None:
        active, standby = wait_for_redundancy(env)
        for name in NODES:
            env.sh(name, f"sed -i '/^# plan: /d' {RESOURCE_FILE}")  # The agent would repair a file of its own.
            env.sh(name, f"sed -i -e '/fencing /d' -e '/handlers {{/,/}}/d' {RESOURCE_FILE} && drbdadm adjust data")
        doctor = env.sh(active, f"{hasys_in_guest(active)} doctor --config /state/{active}/node.yaml -o json || true")
        assert has_message(doctor, "doctor.volume_without_handler"), doctor
        advice = env.hasys("data", "status", timeout=SLOW_TIMEOUT)
        print(advice)
        (section, policy), (_, handler) = re.findall(r"^ +(disk|net|handlers) \{ (.*) \}$", advice, re.MULTILINE)
        for name in NODES:
            text = env.sh(name, f"cat {RESOURCE_FILE}")
            text = text.replace(f"  {section} {{\n", f"  handlers {{ {handler} }}\n  {section} {{\n    {policy}\n")
            env.sh(name, f"cat >{RESOURCE_FILE} && sync && drbdadm adjust data", stdin=text + "\n")
        assert "fence-peer" not in env.hasys("data", "status", timeout=SLOW_TIMEOUT)

        writer = Writer(env, active)
        env.sh(active, "drbdadm disconnect --force data >/dev/null 2>&1 </dev/null &")
        assert writer.wrote_alone.wait(SLOW_TIMEOUT)
        env.guests[active].power_cut()
        writer.close()
        override = f"{hasys_in_guest(standby)} --context {CLIENT} failover shop --force --to {standby} --yes 2>&1"
        output = " ".join(env.sh(standby, f"{override} || true").split())
        assert has_message(output, "local_override.database_outdated", primary=active), output
        env.power_on(active)
        wait_for_mount(env, active)
        assert last_stored(env, active) >= writer.last

    def test_standby_continues_as_the_survivor(self, env: DrbdClusterEnv) -> None:
        active, standby = wait_for_redundancy(env)
        writer = Writer(env, active)
        env.guests[active].power_cut()
        recover = f"{hasys_in_guest(standby)} --context {CLIENT} recover --yes 2>&1 || true"
        # For a few seconds, the command refuses and says to run it again.
        until(
            lambda: "still responds" not in " ".join(env.sh(standby, recover).split()), SLOW_TIMEOUT, "recover", every=2
        )
        wait_for_mount(env, standby)
        assert last_stored(env, standby) >= writer.close()
        wait_until_alone(Writer(env, standby))
