"""The rows of docs/development/matrix.md that need guests: real boots, watchdog resets, power cuts and a pause.

Run with ``make vm-test``. The tests run in this order on one cluster, so each inherits the effects of the previous one.
"""

import json
import re
import subprocess
import sys
import time
from collections.abc import Iterator

import pytest

from hasys.lab.shell import until
from hasys.model.timing import PROFILES
from tests import ROOT
from tests.conformance.watchdog import CHECKS
from tests.e2e.vm.guests import (
    FIREWALL_RULES,
    MANIFEST,
    NODES,
    READY_TIMEOUT,
    WATCHDOG_SECONDS,
    VmEnv,
    missing_prerequisite,
)
from tests.proofs import proves
from tests.support.messages import english, pattern

pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(600),
    pytest.mark.filterwarnings("ignore::ResourceWarning", "ignore::pytest.PytestUnraisableExceptionWarning"),
]

TTL = PROFILES["wan"].ttl
SLACK_SECONDS = 3.0
"""The delay that emulation may add between an event in a guest and its observation on the host."""
_FIND_PIDS = """pids=; for p in /proc/[0-9]*; do case "$(readlink $p/exe)" in */python3*)
  case "$(tr '\\0' ' ' <$p/cmdline)" in *guest-agent*) ;; {}) pids="$pids ${{p#/proc/}}";; esac;; esac; done"""
"""A script that sets ``pids`` to the matching hasys processes.

In an emulated guest, the search can outlast the watchdog timeout, so no signal is sent until it has finished.
"""
FREEZE_COMMAND = _FIND_PIDS.format("*") + "; kill -STOP $pids; true"
"""A command that freezes every hasys process in a guest, and no other process."""
KILL_GUARD_COMMAND = "; ".join((
    _FIND_PIDS.format('*" node run "*'), "supervisor=$pids",
    _FIND_PIDS.format('*" guard run "*'), "kill -STOP $supervisor; kill -9 $pids; true",
))  # fmt: skip
"""A command that freezes the supervisor and kills the guard."""
GUARD_STATUS_COMMAND = (
    "python3 -c 'import socket; s = socket.socket(socket.AF_UNIX);"
    ' s.connect("/run/hasys/vm-{name}/guard.sock"); s.sendall(b"{{\\"id\\":1,\\"op\\":\\"status\\"}}\\n");'
    " print(s.makefile().readline())'"
)
BOOT_ID_COMMAND = "cat /proc/sys/kernel/random/boot_id"
SHOP_MANIFEST = """apiVersion: hasys/v1
kind: Group
metadata: {{name: shop}}
spec:
  nodes: [{{name: {first}, priority: 100}}, {{name: {second}, priority: 50}}]
  failover: {{mode: Auto, rebootFailedNode: true}}
---
apiVersion: hasys/v1
kind: Application
metadata: {{name: shop-app, group: shop}}
spec:
  run: {{command: [sh, -c, "test ! -e /run/broken && exec sleep 4718"]}}
  restart: {{retries: 1, backoff: 100ms}}
"""
FAILOVER_TIMEOUT = WATCHDOG_SECONDS + 0.5 + 2 * TTL + 60
"""Seconds until the group must run on the other node: the watchdog, the lease, and the startup under emulation."""


@pytest.fixture(scope="module")
def env(tmp_path_factory: pytest.TempPathFactory) -> Iterator[VmEnv]:
    unmet = missing_prerequisite()
    if unmet:
        pytest.skip(unmet)
    env = VmEnv(tmp_path_factory.mktemp("vm"))
    try:
        env.start_witness()
        env.power_on(*NODES)
        until(lambda: '"Ready"' in _status_json(env), READY_TIMEOUT, "a leader", every=1.0)
        manifest = env.directory / "web.yaml"
        manifest.write_text(MANIFEST)
        env.hasys("apply", "-f", str(manifest))
        yield env
    finally:
        env.close()


def _status_json(env: VmEnv) -> str:
    try:
        return env.hasys("status", "-o", "json")
    except Exception:
        return ""


def report(text: str) -> None:
    print(f"\n  {text}", file=sys.stderr, flush=True)


def test_real_watchdog_passes_same_conformance_checks_as_fake(env: VmEnv) -> None:
    assert env.watchdog_conformance.split() == [claim.__name__ for claim in CHECKS]


@proves("S1b", "A27", "row-19")
def test_row_19_frozen_node_is_blocked_by_kernel_and_reset_by_watchdog(env: VmEnv) -> None:
    active = env.settle()
    other, began = env.other(active), time.monotonic()
    guest, resets_before = env.guests[active], count_watchdog_resets(env, active)
    guest.sh(FREEZE_COMMAND)
    fault_at = time.monotonic()
    until(lambda: count_watchdog_resets(env, active) > resets_before, WATCHDOG_SECONDS + 30, "the watchdog")
    reset_at = time.monotonic()
    last_reply_at = env.observer.last_reply(active, began)
    assert last_reply_at is not None
    assert last_reply_at - fault_at < TTL + SLACK_SECONDS, (
        "muted at the end of the lease, by a kernel whose processes all sleep"
    )
    assert reset_at - fault_at < WATCHDOG_SECONDS + SLACK_SECONDS
    env.start_after_boot(active)
    env.wait_active(other, FAILOVER_TIMEOUT)
    first_reply_at = env.observer.first_reply(other, fault_at)
    assert first_reply_at is not None
    assert env.observer.overlaps(began) == []
    message = env.wait_for_event(
        "NodeWentDown",
        active,
        re.compile(pattern("guard_report.group_epoch", group="web")),
        english("guard_report.watchdog_armed", watchdog=f"watchdog {WATCHDOG_SECONDS}s"),
    )
    report(
        f"row 19: silent after {last_reply_at - fault_at:.1f} s, reset after {reset_at - fault_at:.1f} s,"
        f" other node answers after {first_reply_at - fault_at:.1f} s; {message}"
    )
    assert env.settle() == other, "the one that returns moves nothing"


@proves("A2", "row-1")
def test_row_1_group_fails_over_when_active_loses_power(env: VmEnv) -> None:
    active = env.settle()
    other, began = env.other(active), time.monotonic()
    env.guests[active].power_cut()
    fault_at = time.monotonic()
    env.wait_active(other, FAILOVER_TIMEOUT)
    first_reply_at = env.observer.first_reply(other, fault_at)
    assert first_reply_at is not None
    env.power_on(active)
    env.wait_for_event(
        "NodeWentDown",
        active,
        re.compile(f"{pattern('guard_report.power_loss')}|{pattern('guard_report.reset_or_power_loss')}"),
    )
    assert env.settle() == other
    assert env.observer.overlaps(began) == []
    report(f"row 1: the other node answers after {first_reply_at - fault_at:.1f} s")


@proves("row-38")
def test_row_38_flushed_ruleset_is_restored_and_standby_never_answers(env: VmEnv) -> None:
    active = env.settle()
    began = time.monotonic()
    for name in NODES:
        env.guests[name].sh("nft flush ruleset")
        time.sleep(1.0)
        env.guests[name].sh("nft -f -", stdin=FIREWALL_RULES)
    open_ms = {}
    for name in NODES:
        until(lambda: "netdev" in env.guests[name].sh("nft list ruleset"), 10, "the gate", every=0.2)  # noqa: B023
        open_ms[name] = json.loads(env.guests[name].sh(GUARD_STATUS_COMMAND.format(name=name)))["gate"]["last_open_ms"]
    assert env.observer.overlaps(began) == []
    assert env.settle() == active
    assert env.observer.last_reply(env.other(active), began) is None
    report(f"row 38: open for {open_ms} ms")


@proves("row-25")
def test_row_25_acknowledged_writes_survive_power_loss_of_all_members(env: VmEnv) -> None:
    env.settle()
    acknowledged = env.directory / "acknowledged"
    with acknowledged.open("wb") as out:
        writer = subprocess.Popen(
            [sys.executable, "-m", "tests.e2e.matrix.writer", str(env.client), *NODES], cwd=ROOT, stdout=out
        )
    try:
        until(lambda: len(acknowledged.read_text().split()) >= 20, 60, "twenty acknowledged writes")
        began = time.monotonic()
        for name in NODES:
            env.guests[name].power_cut()
        env.stop_witness()
    finally:
        writer.kill()
        writer.wait()
    last = int(acknowledged.read_text().split()[-1])
    env.start_witness()
    env.power_on(*NODES)
    env.settle()
    stored = json.loads(env.hasys("config", "get", "delay", "ledger", "-g", "g", "-o", "json"))
    assert int(stored["metadata"]["labels"]["seq"]) >= last
    assert env.observer.overlaps(began) == []
    report(f"row 25: {last} writes acknowledged, the store has {stored['metadata']['labels']['seq']}")


@proves("S1b", "row-35")
def test_row_35_watchdog_resets_node_without_guard_supervisor_or_network(env: VmEnv) -> None:
    """The supervisor is frozen, the guard is killed and the link is down. Only the kernel and the watchdog remain."""
    active = env.settle()
    other, began = env.other(active), time.monotonic()
    guest, resets_before = env.guests[active], count_watchdog_resets(env, active)
    guest.sh(KILL_GUARD_COMMAND)
    guest.qmp("set_link", name="nic0", up=False)
    fault_at = time.monotonic()
    until(lambda: count_watchdog_resets(env, active) > resets_before, WATCHDOG_SECONDS + 30, "the watchdog")
    reset_at = time.monotonic()
    assert reset_at - fault_at < WATCHDOG_SECONDS + SLACK_SECONDS
    env.wait_active(other, FAILOVER_TIMEOUT)
    guest.qmp("set_link", name="nic0", up=True)
    env.start_after_boot(active)
    assert env.settle() == other
    assert env.observer.overlaps(began) == []
    report(f"row 35: reset after {reset_at - fault_at:.1f} s")


@proves("S1a", "row-32")
def test_row_32_paused_machine_releases_address_when_resumed(env: VmEnv) -> None:
    active = env.settle()
    other, began = env.other(active), time.monotonic()
    guest = env.guests[active]
    guest.qmp("stop")
    fault_at = time.monotonic()
    env.wait_active(other, FAILOVER_TIMEOUT)
    time.sleep(max(0.0, fault_at + 30 - time.monotonic()))
    resumed_at = time.monotonic()
    guest.qmp("cont")
    assert env.settle() == other
    last_reply_at = env.observer.last_reply(active, resumed_at)
    answered = 0.0 if last_reply_at is None else last_reply_at - resumed_at
    assert answered < TTL + SLACK_SECONDS, "at most for the rest of its lease"
    report(f"row 32: after the pause the old address answered for {answered * 1000:.0f} ms; "
        f"overlaps: {env.observer.overlaps(began) or 'none'}")  # fmt: skip


@proves("A18")
def test_a18_node_reboots_once_after_application_failover_and_can_host_group_again(env: VmEnv) -> None:
    active = env.settle()
    other, began = env.other(active), time.monotonic()
    manifest = env.directory / "shop.yaml"
    manifest.write_text(SHOP_MANIFEST.format(first=other, second=active))
    env.hasys("apply", "-f", str(manifest))
    env.wait_active(other, FAILOVER_TIMEOUT, "shop")
    guest, resets_before = env.guests[other], count_watchdog_resets(env, other)
    old_boot_id = guest.sh(BOOT_ID_COMMAND)
    guest.sh("touch /run/broken && pkill -f '[s]leep 4718'")  # The reboot removes the file.
    fault_at = time.monotonic()
    env.wait_active(active, FAILOVER_TIMEOUT, "shop")
    env.start_after_boot(other)
    assert guest.sh(BOOT_ID_COMMAND) != old_boot_id
    assert count_watchdog_resets(env, other) == resets_before, "a reboot, not its watchdog"
    cause = env.wait_for_event(
        "NodeRebooting",
        re.compile(
            pattern(
                "event.NodeRebooting",
                node=other,
                cause=re.compile(pattern("placement.reboot_after_failover", group="shop")),
            )
        ),
    )
    assert env.settle() == active, "the other group has not moved"
    new_boot_id = guest.sh(BOOT_ID_COMMAND)
    env.hasys("switchover", "shop", "--to", other)
    env.wait_active(other, FAILOVER_TIMEOUT, "shop")
    assert guest.sh(BOOT_ID_COMMAND) == new_boot_id, "the old request is not obeyed twice"
    assert env.observer.overlaps(began) == []
    report(f"A18: {cause}; the node was ready again after {time.monotonic() - fault_at:.0f} s")


def count_watchdog_resets(env: VmEnv, name: str) -> int:
    """Return how often softdog has reset a guest since it was powered on."""
    return (env.directory / "run" / f"{name}.console").read_text(errors="replace").count("Initiating system reboot")
