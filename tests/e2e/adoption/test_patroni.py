"""Adopt a database from Debian's Patroni and hand it back, while a client writes through HAProxy."""

from __future__ import annotations

import os
import statistics
import time
from collections.abc import Callable
from functools import partial

import pytest

from hasys.lab.shell import until
from tests.support.lab import adoption
from tests.support.lab.environment import VIP, pause
from tests.support.lab.patroni import GROUP, TIMEOUT_SECONDS, PatroniLab, Setup, Writer, patroni_lab

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.timeout(3600)]

CLIENT_PAUSE_SECONDS = 0.01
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
    return writer.longest_gap(start) - CLIENT_PAUSE_SECONDS


def slots(patroni: PatroniLab, node: str) -> set[str]:
    return set(patroni.query(node, "select slot_name from pg_replication_slots").split())


@pytest.mark.parametrize("is_synchronous", [True, False], ids=["synchronous", "asynchronous"])
def test_repeated_adoptions_keep_every_server_and_session(is_synchronous: bool) -> None:
    with patroni_lab(Setup(is_synchronous=is_synchronous)) as patroni:
        patroni.query("n1", "create unlogged table cache as select 42")
        postmasters, missed = patroni.postmasters(), dict[str, list[float]](adoption=[], reversal=[], neither=[])
        for _ in range(adoption.ROUNDS):
            missed["adoption"].append(measure(patroni.writer, patroni.adopt))
            missed["reversal"].append(measure(patroni.writer, patroni.revert))
            missed["neither"].append(measure(patroni.writer, partial(pause, 3)))
            assert patroni.postmasters() == postmasters
            print(
                *(f"{name} {times[-1] * 1000:.0f} ms" for name, times in missed.items()), os.getloadavg()[0], flush=True
            )
        patroni.writer.assert_nothing_lost()
        assert patroni.query("n1", "table cache") == "42"
        for name, times in missed.items():
            print(f"{name}: median {statistics.median(times) * 1000:.0f} ms, longest {max(times) * 1000:.0f} ms")
        assert max(missed["adoption"] + missed["reversal"]) <= adoption.MAX_MISSED_SECONDS


@pytest.mark.parametrize("victim", ["command", "n1", "n2"])
def test_kill_in_every_phase_leaves_exactly_one_manager(victim: str) -> None:
    with patroni_lab() as patroni:
        cluster, postmasters, start = patroni.cluster, patroni.postmasters(), time.monotonic()

        def kill_agent() -> None:
            if victim != "command":
                patroni.machines[victim].kill("agent")

        for phase in range(3):
            adoption.interrupt(cluster, "n1", "patroni", phase, kill_agent)
            outcomes = [adoption.wait_final_phase(cluster)]
            if outcomes[0] == "Reverted":
                patroni.wait_managed_by_patroni()
                patroni.adopt()
            patroni.wait_managed_by_hasys()
            adoption.interrupt(cluster, "n1", "patroni", phase, kill_agent, "--revert")
            outcomes.append(adoption.wait_final_phase(cluster))
            (patroni.wait_managed_by_hasys if outcomes[1] == "Adopted" else patroni.wait_managed_by_patroni)()
            patroni.revert()
            print(f"{victim} killed in phase {phase}: {outcomes}", flush=True)
            assert patroni.postmasters() == postmasters
            patroni.writer.assert_undisturbed(start)
        patroni.writer.assert_nothing_lost()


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


def test_three_members_with_tls_and_a_logical_slot_are_handed_back_after_a_switchover() -> None:
    setup = Setup(nodes=("n1", "n2", "n3"), is_debian=False, is_strict=True, has_logical_slot=True)
    with patroni_lab(setup) as patroni:
        cluster = patroni.cluster
        until(lambda: all("feed" in slots(patroni, node) for node in setup.nodes), TIMEOUT_SECONDS, "the slot's copies")
        patroni.wait_managed_by_patroni()  # Patroni restarts a standby to install the copy.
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


def test_failed_takeover_and_failed_reversal_leave_the_servers_running() -> None:
    with patroni_lab() as patroni:
        cluster, postmasters, start = patroni.cluster, patroni.postmasters(), time.monotonic()
        patroni.patronictl("pause", "--wait")
        assert "Patroni is paused" in adoption.run_adopt(cluster, "n2", "patroni", "--yes").stderr
        patroni.patronictl("resume", "--wait")

        obstruction = f"{patroni.data}/../.main.hasys.new"  # The primary cannot write its marker file.
        patroni.machines["n1"].run("mkdir", obstruction)
        assert "was rolled back" in adoption.run_adopt(cluster, "n2", "patroni", "--yes").stderr
        patroni.machines["n1"].run("rmdir", obstruction)
        patroni.wait_managed_by_patroni()
        patroni.assert_no_trace_of_hasys()

        patroni.adopt()
        drop_in = patroni.machines["n2"].disk / f"systemd/system/{patroni.unit}.d/broken.conf"
        drop_in.write_text("[Service]\nExecStartPre=/bin/false\n")
        assert "was abandoned" in adoption.run_adopt(cluster, "n1", "patroni", "--yes", "--revert").stderr
        drop_in.unlink()
        patroni.wait_managed_by_hasys()
        patroni.revert()
        assert patroni.postmasters() == postmasters
        patroni.writer.assert_undisturbed(start)


def test_loss_of_the_synchronous_standby_during_the_takeover_does_not_block_commits() -> None:
    with patroni_lab(Setup(nodes=("n1", "n2", "n3"))) as patroni:
        postmaster, start = patroni.postmasters()["n1"], time.monotonic()
        standby = patroni.query("n1", "select application_name from pg_stat_replication where sync_state = 'sync'")
        adoption.interrupt(patroni.cluster, "n1", "patroni", 1, partial(patroni.lab.power_off, standby))
        print("the adoption ended as", adoption.wait_final_phase(patroni.cluster), patroni.writer.longest_gap(start))
        patroni.lab.power_on(standby)
        patroni.cluster.wait_ready()
        patroni.revert()
        assert patroni.postmasters()["n1"] == postmaster
        assert patroni.writer.events("closed") == []
        patroni.writer.assert_nothing_lost()


def test_address_of_vip_manager_becomes_a_virtual_ip() -> None:
    with patroni_lab(Setup(has_vip_manager=True)) as patroni:
        writer = Writer(patroni, "direct", f"{VIP}:5432", watches=False)

        def holders() -> list[str]:
            return [
                name for name, machine in patroni.machines.items() if f"{VIP}/" in machine.run("ip", "-br", "address")
            ]

        print("adoption", measure(writer, patroni.adopt))
        print("expiry of the leader key", measure(writer, partial(pause, patroni.setup.ttl + 1)))
        patroni.cluster.hasys("switchover", GROUP, timeout=TIMEOUT_SECONDS)
        patroni.wait_managed_by_hasys()
        writer.wait_for_commit()
        print("reversal", measure(writer, lambda: (patroni.revert(), pause(3))))
        assert holders() == ["n2"]
        patroni.patronictl("switchover", "--force")
        until(lambda: holders() == ["n1"], TIMEOUT_SECONDS, "vip-manager to move the address")
        writer.assert_nothing_lost()
