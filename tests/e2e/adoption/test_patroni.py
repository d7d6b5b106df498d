"""Adopt a database from Debian's Patroni and hand it back, while a client writes through HAProxy."""

import json
import os
import statistics
import subprocess
import time
from collections.abc import Callable
from contextlib import suppress
from functools import partial

import pytest

from hasys.lab import booted, database
from hasys.lab.shell import LabError, until
from tests.proofs import proves
from tests.support.lab import adoption
from tests.support.lab.environment import VIP, pause
from tests.support.lab.patroni import GROUP, TIMEOUT_SECONDS, PatroniLab, Setup, Writer, patroni_lab
from tests.support.messages import has_message

pytestmark = [pytest.mark.lab, pytest.mark.timeout(3600)]

CLIENT_PAUSE_SECONDS = 0.01
MAX_MISSED_SECONDS = 2.0
"""Less than the 3 s after which hasys replaces a synchronous standby, so that no handover relies on that timeout."""
HAPROXY_FALL_SECONDS = 10.0
"""The time after which HAProxy has noticed a check that keeps failing."""
USER_SETTINGS = (
    "select current_setting('max_connections'), current_setting('work_mem'), current_setting('cluster_name')"
)


def measure(writer: Writer, action: Callable[[], object]) -> float:
    """Run a handover, assert that the client's session was not disturbed, and return the time that it missed."""
    start = time.monotonic()
    action()
    writer.assert_undisturbed(start)
    missed = writer.longest_gap(start) - CLIENT_PAUSE_SECONDS
    if missed > MAX_MISSED_SECONDS:
        print(
            f"missed {missed * 1000:.0f} ms; slow commits waited for",
            *(row[1] for row in writer.events("waiting", start)),
        )
    return missed


def slots(patroni: PatroniLab, node: str) -> set[str]:
    return set(patroni.query(node, "select slot_name from pg_replication_slots").split())


@proves("J10")
@pytest.mark.deep
def test_servers_and_sessions_survive_an_adoption_and_its_reversal() -> None:
    with patroni_lab(Setup(is_strict=True)) as patroni:
        postmasters = patroni.postmasters()
        measure(patroni.writer, patroni.adopt)
        until(lambda: patroni.check("n1", "/primary") == 200, TIMEOUT_SECONDS, "hasys to answer the check", every=0.2)
        measure(patroni.writer, patroni.revert)
        assert patroni.postmasters() == postmasters
        patroni.writer.assert_nothing_lost()


@pytest.mark.parametrize("is_synchronous", [True, False], ids=["synchronous", "asynchronous"])
@pytest.mark.long
def test_repeated_adoptions_keep_every_server_and_session(is_synchronous: bool) -> None:
    with patroni_lab(Setup(is_synchronous=is_synchronous)) as patroni:
        patroni.query("n1", "create unlogged table cache as select 42")
        os.sync()  # All machines share one disk, so the writeback of the lab's setup would delay the commits.
        postmasters, missed = patroni.postmasters(), dict[str, list[float]](adoption=[], reversal=[], neither=[])
        for _ in range(adoption.ROUNDS):
            began = time.monotonic()
            missed["adoption"].append(measure(patroni.writer, patroni.adopt))
            missed["reversal"].append(measure(patroni.writer, patroni.revert))
            missed["neither"].append(measure(patroni.writer, partial(pause, (time.monotonic() - began) / 2)))
            assert patroni.postmasters() == postmasters
            print(
                *(f"{name} {times[-1] * 1000:.0f} ms" for name, times in missed.items()), os.getloadavg()[0], flush=True
            )
        patroni.writer.assert_nothing_lost()
        assert patroni.query("n1", "table cache") == "42"
        for name, times in missed.items():
            print(f"{name}: median {statistics.median(times) * 1000:.0f} ms, longest {max(times) * 1000:.0f} ms")
        assert max(missed["adoption"] + missed["reversal"]) <= MAX_MISSED_SECONDS


@pytest.mark.long
def test_kill_of_the_command_in_every_phase_changes_nothing() -> None:
    with patroni_lab() as patroni:
        cluster, postmasters, start = patroni.cluster, patroni.postmasters(), time.monotonic()
        for phase in range(3):
            adoption.interrupt(cluster, "n1", "patroni", phase, lambda: None)
            assert adoption.wait_final_phase(cluster) == "Adopted"
            patroni.wait_managed_by_hasys()
            adoption.interrupt(cluster, "n1", "patroni", phase, lambda: None, "--undo")
            # The last phase is so short that the command may have deleted the group before it was killed.
            until(lambda: adoption.phases(cluster) <= {"Reverted"}, TIMEOUT_SECONDS, "the reversal to end", every=0.5)
            if adoption.phases(cluster):
                patroni.revert()  # This only deletes the group.
            patroni.wait_managed_by_patroni()
        assert patroni.postmasters() == postmasters
        patroni.writer.assert_undisturbed(start)
        patroni.writer.assert_nothing_lost()


@pytest.mark.long
def test_kill_of_each_agent_in_every_phase_leaves_exactly_one_manager() -> None:
    with patroni_lab() as patroni:
        cluster, postmasters, start = patroni.cluster, patroni.postmasters(), time.monotonic()

        def run_with_kills(victim: str, phases: tuple[str, ...], *options: str) -> None:
            command = ["env", "PYTHONUNBUFFERED=1", *cluster.command("protect", "--from", "patroni", "--yes", *options)]
            with subprocess.Popen(
                cluster.machine("n1").command(*command), stdout=subprocess.PIPE, text=True
            ) as process:
                assert process.stdout is not None
                for line in process.stdout:
                    if line.startswith(phases):
                        until(lambda: cluster.machine(victim).processes("agent"), 30, "the agent to restart")
                        cluster.machine(victim).kill("agent")
                        print(f"killed the agent of {victim}: {line}", end="", flush=True)
            assert process.returncode == 0

        for victim in ("n1", "n2"):
            run_with_kills(victim, adoption.PHASE_LINES[0])
            patroni.wait_managed_by_hasys()
            run_with_kills(victim, adoption.PHASE_LINES[1], "--undo")
            patroni.wait_managed_by_patroni()
            patroni.assert_no_trace_of_hasys()
            assert patroni.postmasters() == postmasters
            patroni.writer.assert_undisturbed(start)
        patroni.writer.assert_nothing_lost()


@pytest.mark.long
def test_failover_after_adoption_and_patroni_failover_after_reversal() -> None:
    with patroni_lab() as patroni:
        cluster, settings = patroni.cluster, patroni.query("n1", USER_SETTINGS)
        patroni.adopt()
        until(lambda: slots(patroni, "n1") == {"hasys_member_n2"}, 30, "Patroni's member slot to be dropped")

        patroni.lab.power_off("n1")
        cluster.wait_running(GROUP, "n2", TIMEOUT_SECONDS)
        patroni.writer.wait_for_commit()
        patroni.lab.power_on("n1")
        patroni.wait_managed_by_hasys()  # Patroni is enabled, and must stay off after the boot.
        assert patroni.query("n1", USER_SETTINGS) == settings
        assert "base backup" not in cluster.hasys("events")

        postmasters = patroni.postmasters()
        measure(patroni.writer, patroni.revert)
        assert patroni.postmasters() == postmasters
        patroni.patronictl("edit-config", "--force", "--pg", "work_mem=9MB")  # hasys has started this server.
        until(lambda: patroni.query("n1", "show work_mem") == "9MB", 30, "Patroni to change a setting")

        patroni.lab.power_off("n2")
        until(lambda: patroni.check("n1", "/primary") == 200, TIMEOUT_SECONDS, "Patroni to fail over", every=0.5)
        patroni.writer.wait_for_commit()
        patroni.writer.assert_nothing_lost()


@pytest.mark.long
def test_three_members_with_tls_and_a_logical_slot_are_handed_back_after_a_switchover() -> None:
    setup = Setup(nodes=("n1", "n2", "n3"), is_debian=False, is_strict=True, allows_logical_slots=True)
    with patroni_lab(setup) as patroni:
        cluster = patroni.cluster
        slot = "slots.feed={type: logical, database: postgres, plugin: test_decoding}"
        patroni.patronictl("edit-config", "--force", "--set", slot)

        def has_copies() -> bool:
            with suppress(LabError):  # Patroni restarts a standby to install the copy.
                return all("feed" in slots(patroni, node) for node in setup.nodes)
            return False

        until(has_copies, TIMEOUT_SECONDS, "the slot's copies", every=0.5)
        patroni.wait_managed_by_patroni()
        postmasters = patroni.postmasters()
        measure(patroni.writer, patroni.adopt)
        assert patroni.postmasters() == postmasters
        until(
            lambda: not any("postgresql_" in name for node in setup.nodes for name in slots(patroni, node)),
            TIMEOUT_SECONDS,
            "Patroni's member slots to be dropped",
        )

        cluster.hasys("switchover", GROUP, "--to", "n2", timeout=TIMEOUT_SECONDS)
        patroni.wait_managed_by_hasys()
        patroni.writer.wait_for_commit()
        assert "table public.rows" in patroni.query(
            "n2", "select data from pg_logical_slot_peek_changes('feed', null, 50)"
        )

        postmasters = patroni.postmasters()
        measure(patroni.writer, patroni.revert)
        assert patroni.postmasters() == postmasters
        assert slots(patroni, "n2") == {"feed", "postgresql_1", "postgresql_3"}
        assert patroni.machines["n1"].processes("cat"), "nothing reads the output of the server that hasys started"
        patroni.patronictl("switchover", "--force")
        until(lambda: patroni.primary() != "n2", TIMEOUT_SECONDS, "Patroni's switchover")
        patroni.wait_managed_by_patroni()
        patroni.writer.wait_for_commit()
        patroni.writer.assert_nothing_lost()


@pytest.mark.long
def test_checks_answer_like_patroni_without_an_agent_and_fail_without_a_lease() -> None:
    paths = "/ /primary /master /leader /read-write /replica /replica?lag=10MB /replica?tag_x=y /read-only /sync /async"
    paths += " /synchronous /asynchronous /read-only-sync /standby-leader /health /liveness /readiness /patroni"
    with patroni_lab() as patroni:

        def ask_all(method: str) -> dict[tuple[str, str], int]:
            return {(node, path): patroni.check(node, path, method) for node in ("n1", "n2") for path in paths.split()}

        until(lambda: patroni.check("n2", "/sync") == 200, 30, "the standby to know that it is synchronous")
        expected = ask_all("GET")
        patroni.adopt()
        until(lambda: patroni.check("n2", "/sync") == 200, 30, "the standby to know that it is synchronous")
        for method in ("GET", "HEAD", "OPTIONS"):
            assert ask_all(method) == expected

        start = time.monotonic()
        for machine in patroni.machines.values():
            machine.kill("agent")
        while time.monotonic() < start + HAPROXY_FALL_SECONDS:
            assert (patroni.check("n1", "/primary"), patroni.check("n2", "/replica")) == (200, 200)
        patroni.writer.assert_undisturbed(start)
        patroni.wait_managed_by_hasys()

        patroni.machines["n1"].freeze("hasys")  # Nothing can kill the primary now.
        patroni.cluster.wait_running(GROUP, "n2", TIMEOUT_SECONDS)
        assert patroni.query("n1", "select pg_is_in_recovery()") == "f"
        assert (patroni.check("n1", "/primary"), patroni.check("n2", "/primary")) == (503, 200)


@pytest.mark.long
def test_failed_takeover_and_failed_reversal_leave_the_servers_running() -> None:
    with patroni_lab() as patroni:
        cluster, postmasters, start = patroni.cluster, patroni.postmasters(), time.monotonic()
        patroni.patronictl("pause", "--wait")
        assert "Patroni is paused" in adoption.run_adopt(cluster, "n2", "patroni", "--yes").stderr
        patroni.patronictl("resume", "--wait")

        obstruction = f"{patroni.data}/../.main.hasys.hasys-new"  # The primary cannot write its marker file.
        patroni.machines["n1"].run("mkdir", obstruction)
        assert "was rolled back" in adoption.run_adopt(cluster, "n2", "patroni", "--yes").stderr
        patroni.machines["n1"].run("rmdir", obstruction)
        patroni.wait_managed_by_patroni()
        patroni.assert_no_trace_of_hasys()

        patroni.adopt()
        patroni.query("n1", "select pg_create_physical_replication_slot('backup')")
        refusal = adoption.run_adopt(cluster, "n1", "patroni", "--yes", "--undo").stderr
        assert has_message(refusal, "adopt_patroni.unknown_slots", names="backup"), refusal
        patroni.patronictl("edit-config", "--force", "--set", "ignore_slots=[{name: backup}]")
        patroni.wait_managed_by_hasys()
        drop_in = patroni.machines["n2"].disk / f"systemd/system/{patroni.unit}.d/broken.conf"
        drop_in.write_text("[Service]\nExecStartPre=/bin/false\n")
        assert "was abandoned" in adoption.run_adopt(cluster, "n1", "patroni", "--yes", "--undo").stderr
        drop_in.unlink()
        patroni.wait_managed_by_hasys()
        patroni.revert()
        assert "backup" in slots(patroni, "n1")
        assert patroni.postmasters() == postmasters
        patroni.writer.assert_undisturbed(start)


@pytest.mark.long
def test_loss_of_the_synchronous_standby_during_the_adoption_does_not_block_commits() -> None:
    with patroni_lab(Setup(nodes=("n1", "n2", "n3"))) as patroni:
        postmaster, start = patroni.postmasters()["n1"], time.monotonic()
        standby = patroni.query("n1", "select application_name from pg_stat_replication where sync_state = 'sync'")
        adoption.interrupt(patroni.cluster, "n1", "patroni", 2, partial(patroni.lab.power_off, standby))
        assert adoption.wait_final_phase(patroni.cluster) == "Adopted"
        print(f"commits waited for {patroni.writer.longest_gap(start):.1f} s")
        patroni.lab.power_on(standby)
        patroni.wait_managed_by_hasys()
        assert patroni.postmasters()["n1"] == postmaster
        assert patroni.writer.events("closed") == []
        patroni.writer.assert_nothing_lost()


@pytest.mark.long
def test_address_of_vip_manager_becomes_a_virtual_ip() -> None:
    with patroni_lab(Setup(has_vip_manager=True)) as patroni:
        patroni.query("n2", f"alter system set listen_addresses = 'localhost, {VIP}'")
        refusal = adoption.run_adopt(patroni.cluster, "n1", "patroni", "--yes")
        assert refusal.returncode
        assert has_message(" ".join((refusal.stdout + refusal.stderr).split()), "adopt_patroni.binds_to_address")
        patroni.query("n2", "alter system reset listen_addresses")
        writer = Writer(patroni, "direct", f"{VIP}:5432", watches=False)

        def holders() -> list[str]:
            return [
                name for name, machine in patroni.machines.items() if f"{VIP}/" in machine.run("ip", "-br", "address")
            ]

        def assert_no_packet_lost(name: str, action: Callable[[], object]) -> None:
            start = time.monotonic()
            missed, end = measure(writer, action), time.monotonic()
            probe.wait_answer(TIMEOUT_SECONDS)
            print(f"{name}: {missed * 1000:.0f} ms")
            assert probe.outage(start, end).lost == 0

        first = patroni.machines["n1"]
        first.run("systemd-run", "--unit=pooler", f"--property=BindsTo={patroni.unit}", "sleep", "600")
        assert has_message(adoption.run_adopt(patroni.cluster, "n2", "patroni", "--yes").stderr, "adoption.bound_unit")
        first.run("systemctl", "stop", "pooler")
        first.run("systemd-run", "--unit=exporter", f"--property=Requires={patroni.unit}", "sleep", "600")

        probe = patroni.lab.probe(VIP)
        probe.wait_answer(TIMEOUT_SECONDS)
        assert_no_packet_lost("adoption", patroni.adopt)
        first.run("systemctl", "is-active", "exporter")
        assert_no_packet_lost("expiry of the leader key", partial(pause, patroni.setup.ttl + 1))
        patroni.cluster.hasys("switchover", GROUP, timeout=TIMEOUT_SECONDS)
        patroni.wait_managed_by_hasys()
        writer.wait_for_commit()
        assert_no_packet_lost("reversal", patroni.revert)
        assert holders() == ["n2"]
        assert VIP not in patroni.machines["n2"].run("ip", "address", "show", "dev", "lo")
        patroni.patronictl("switchover", "--force")
        until(lambda: holders() == ["n1"], TIMEOUT_SECONDS, "vip-manager to move the address")
        writer.assert_nothing_lost()


@pytest.mark.long
def test_patroni_stays_paused_while_the_primary_is_cut_off_in_a_handover() -> None:
    with patroni_lab(Setup(is_synchronous=False)) as patroni:
        cluster, standby = patroni.cluster, patroni.machines["n2"]

        def cut_off_once_paused() -> None:
            frozen = standby.freeze("agent")  # The adoption cannot get further than the pause.
            until(lambda: '"pause": true' in patroni.request("n1", "/patroni")[1], 30, "Patroni to be paused")
            patroni.lab.partition(["n1"], ["n2", "w", "etcd"])
            standby.thaw(frozen)

        adoption.interrupt(cluster, "n2", "patroni", 0, cut_off_once_paused)
        pause(2 * patroni.setup.ttl + 5)
        assert patroni.query("n2", "select pg_is_in_recovery()") == "t"
        assert "patronictl resume" in cluster.hasys("events")
        patroni.lab.heal()
        assert adoption.wait_final_phase(cluster) == "Reverted"
        patroni.wait_managed_by_patroni()
        patroni.writer.wait_for_commit()
        patroni.writer.assert_nothing_lost()


@pytest.mark.long
def test_replica_that_was_added_at_another_site_stops_and_keeps_its_data_after_the_reversal() -> None:
    with patroni_lab(Setup(remote="dr1")) as patroni:
        cluster, postmasters, remote = patroni.cluster, patroni.postmasters(), patroni.cluster.machine("dr1")
        remote.run("sh", "-c", "rm -rf /etc/postgresql/* /var/lib/postgresql/*")
        booted.disk_at(remote, "/var/lib/postgresql")
        remote.run("pg_createcluster", database.version(), "main", timeout=TIMEOUT_SECONDS)
        patroni.adopt()
        spec = json.loads(cluster.hasys("config", "get", "group", GROUP, "-o", "json"))["spec"]
        spec["nodes"].append({"name": "dr1"})
        cluster.apply(
            json.dumps({"apiVersion": "hasys/v1", "kind": "Group", "metadata": {"name": GROUP}, "spec": spec})
        )
        is_following = "select count(*) from pg_stat_replication where application_name = 'dr1' and state = 'streaming'"
        until(
            lambda: (
                patroni.query("n1", is_following) == "1"
                and "postmaster.pid" in remote.run("sh", "-c", f"ls {patroni.data}; :")
            ),
            TIMEOUT_SECONDS,
            "dr1 to follow",
            every=0.5,
        )

        measure(patroni.writer, patroni.revert)
        assert patroni.postmasters() == postmasters
        assert {"PG_VERSION", "standby.signal"} <= set(remote.run("ls", patroni.data).split())
        assert "postmaster.pid" not in remote.run("ls", patroni.data)
        patroni.writer.assert_nothing_lost()
