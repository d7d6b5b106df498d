"""Test the guard process on a real kernel: fencing, release, restart, multiple groups and invalid input."""

import dataclasses
import os
import shutil
import socket
import time
from collections.abc import Iterator
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import pytest
import yaml.scanner

import hasys.guard.core
import hasys.lease.holder
from hasys.config.state import records
from hasys.linux.syscalls import read_cached
from tests.proofs import proves
from tests.support.lab.guard_rig import ENTRIES, KILL, NODE4, TTL, VIP4, VIP6, GuardRig, GuardSession, pinging, until
from tests.support.messages import has_message, starts_with_message

pytestmark = [pytest.mark.lab, pytest.mark.slow]

MAX_INTERRUPTION_SECONDS = 0.1
"""The longest interruption of an address that a restart of the guard may cause."""


@pytest.fixture
def rig() -> Iterator[GuardRig]:
    """A server's run directory is in memory too. On a disk, a slow sync of the guard's state would delay a fence."""
    with TemporaryDirectory(dir="/dev/shm") as directory, GuardRig(Path(directory)) as new_rig:
        yield new_rig


def eth0_addresses(rig: GuardRig) -> str:
    return rig.node.run("ip -br addr show eth0")


def entries_with_process(rig: GuardRig, group: str = "web") -> tuple[list[dict[str, Any]], Path]:
    """Return the plan entries of a group that also has a process, and the path of that process's cgroup."""
    path = rig.cgroups / "groups" / group / f"{group}-app"
    return [*ENTRIES, {"kind": "cgroup", "path": str(path), "resource": f"{group}-app"}], path


def serve_with_process(rig: GuardRig, guard: GuardSession) -> Path:
    """Permit the group ``web``, add both of its addresses, start its process and return the cgroup's path."""
    entries, path = entries_with_process(rig)
    rig.leader.grant({"web": (1, 1)})
    reply = guard.request("plan", group="web", epoch=1, version=1, entries=entries)
    if reply["state"] == "pending":
        guard.wait_event(event="permitted", group="web", epoch=1)
    rig.add_addresses()
    rig.spawn_in_cgroup(path)
    return path


def is_cached_after_eviction(path: str) -> bool:
    """Ask the kernel to evict a file from the page cache, and return whether it can still be read without the disk."""
    with open(path, "rb") as file:
        os.fsync(file.fileno())  # The kernel does not evict dirty pages.
        os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
        size = os.fstat(file.fileno()).st_size
        try:
            return read_cached(file.fileno(), bytearray(size), 0) == size
        except BlockingIOError:
            return False


@proves("L2")
def test_running_guard_keeps_the_bytecode_for_its_restart_in_memory(rig: GuardRig) -> None:
    rig.start_guard()
    modules = (dataclasses, yaml.scanner, hasys.guard.core, hasys.lease.holder)
    assert [module.__name__ for module in modules if not is_cached_after_eviction(module.__spec__.cached)] == []


def test_revoked_group_is_fenced_agent_first_and_release_is_reported(rig: GuardRig) -> None:
    guard = rig.start_guard()
    serve_with_process(rig, guard)
    helper, app = rig.spawn_in_cgroup(rig.cgroups / "agent"), rig.processes[0]
    rig.leader.grant({})
    assert starts_with_message(
        guard.wait_event(event="revoked", group="web", epoch=1)["reason"],
        "lease.revoked",
        en_phrase="revoked by",
        node="n2",
    )
    rig.leader.wait_released("web", 1)
    assert helper.wait(1) == -KILL
    assert app.wait(1) == -KILL
    assert VIP4 not in eth0_addresses(rig)
    assert VIP6 not in eth0_addresses(rig)
    (fence,) = guard.request("status")["fences"]
    assert set(fence["ms"]) == {"agent", "muted", "addresses", "processes", "mounts"}
    assert fence["ms"]["muted"] < 50


@proves("S1b")
def test_frozen_process_is_fenced(rig: GuardRig) -> None:
    guard = rig.start_guard()
    path = serve_with_process(rig, guard)
    (path / "cgroup.freeze").write_text("1")
    rig.leader.grant({})
    assert rig.processes[0].wait(2) == -KILL


@proves("A27")
def test_everything_is_fenced_before_lease_expires(rig: GuardRig) -> None:
    guard = rig.start_guard()
    serve_with_process(rig, guard)
    rig.leader.granting = False
    cut_at = time.monotonic()
    assert has_message(guard.wait_event(event="revoked", group="web")["reason"], "lease.expired")
    assert time.monotonic() - cut_at < TTL
    assert rig.processes[0].wait(1) == -KILL
    assert VIP4 not in eth0_addresses(rig)


def test_revoking_one_group_does_not_affect_others(rig: GuardRig) -> None:
    guard = rig.start_guard()
    rig.leader.grant({"web": (1, 1), "db": (1, 1)})
    path = rig.cgroups / "groups" / "db" / "db-app"
    entry = {"kind": "cgroup", "path": str(path), "resource": "db-app"}
    assert guard.request("plan", group="db", epoch=1, version=1, entries=[entry])["ok"]
    guard.request("plan", group="web", epoch=1, version=1, entries=ENTRIES)
    rig.add_addresses()
    app = rig.spawn_in_cgroup(path)
    with pinging(rig.peer, VIP4) as (pinger,):
        pinger.wait_answer()
        rig.leader.grant({"web": (1, 1)})
        rig.leader.wait_released("db", 1)
        assert app.wait(1) == -KILL
        pinger.wait_answer()
        assert pinger.longest_loss() < MAX_INTERRUPTION_SECONDS


def test_graceful_release_is_refused_while_resources_remain(rig: GuardRig) -> None:
    guard = rig.start_guard()
    path = serve_with_process(rig, guard)
    reply = guard.request("release", group="web", epoch=1)
    assert reply["code"] == "blocked"
    assert has_message(reply["error"], "guard_fence.leftover_address", address="10.77.0.100", interface="eth0")
    assert has_message(reply["error"], "guard_fence.leftover_processes", resource="web-app")
    rig.node.run(f"ip addr del {VIP4}/24 dev eth0; ip -6 addr del {VIP6}/64 dev eth0")
    (path / "cgroup.kill").write_text("1")
    rig.processes[0].wait(1)
    assert guard.request("release", group="web", epoch=1)["ok"]
    rig.leader.wait_released("web", 1)
    assert guard.request("permit", group="web", epoch=1)["code"] == "stale"
    assert guard.request("plan", group="web", epoch=1, version=9, entries=[])["code"] == "stale"
    assert not guard.request("status")["fences"]


def test_released_epoch_is_never_permitted_again_but_next_epoch_is(rig: GuardRig) -> None:
    guard = rig.start_guard()
    rig.leader.grant({"web": (1, 1)})
    guard.request("plan", group="web", epoch=1, version=1, entries=ENTRIES)
    assert guard.request("release", group="web", epoch=1)["ok"]
    assert guard.request("plan", group="web", epoch=1, version=1, entries=ENTRIES)["code"] == "stale"
    rig.leader.grant({"web": (2, 1)})
    guard.request("plan", group="web", epoch=2, version=1, entries=ENTRIES)
    until(lambda: guard.request("permit", group="web", epoch=2)["state"] == "permitted", "permission")


def test_plan_stays_pending_when_version_differs_from_grant(rig: GuardRig) -> None:
    guard = rig.start_guard()
    rig.leader.grant({"web": (1, 7)})
    assert guard.request("plan", group="web", epoch=1, version=6, entries=ENTRIES)["state"] == "pending"
    assert guard.request("permit", group="web", epoch=1)["state"] == "pending"
    guard.request("plan", group="web", epoch=1, version=7, entries=ENTRIES)
    until(lambda: guard.request("permit", group="web", epoch=1)["state"] == "permitted", "permission")


def test_guard_restart_interrupts_no_address_and_kills_no_process(rig: GuardRig) -> None:
    guard = rig.start_guard()
    serve_with_process(rig, guard)
    with pinging(rig.peer, VIP4, VIP6) as pingers:
        for pinger in pingers:
            pinger.wait_answer()
        rig.signal(KILL)
        assert rig.guard is not None
        rig.guard.wait()
        guard = rig.start_guard()
        time.sleep(2 * TTL)  # Longer than the remaining lease in the kernel.
        for pinger in pingers:
            pinger.wait_answer()
            assert pinger.longest_loss() < MAX_INTERRUPTION_SECONDS
    assert rig.processes[0].poll() is None
    assert guard.request("permit", group="web", epoch=1)["state"] == "permitted"
    assert not guard.request("status")["fences"]


def test_guard_restarted_after_lease_expiry_fences_first(rig: GuardRig) -> None:
    guard = rig.start_guard()
    assert guard.request("gate", addresses=[{"interface": "eth0", "address": a} for a in (VIP4, VIP6)])["ok"]
    serve_with_process(rig, guard)
    rig.signal(KILL)
    assert rig.guard is not None
    rig.guard.wait()
    time.sleep(TTL)
    with pinging(rig.peer, VIP4, VIP6) as pingers:
        guard = rig.start_guard()
        assert rig.processes[0].wait(1) == -KILL
        assert VIP4 not in eth0_addresses(rig)
        rig.add_addresses()  # The leader still grants epoch 1, but the guard has released it for good.
        assert all(pinger.is_silent_for(0.3) for pinger in pingers)
    assert guard.request("status")["released"] == {"web": 1}


def test_corrupt_state_file_fences_all_resources_of_node(rig: GuardRig) -> None:
    guard = rig.start_guard()
    serve_with_process(rig, guard)
    rig.signal(KILL)
    assert rig.guard is not None
    rig.guard.wait()
    for file in (rig.tmp / "run" / "plan.json", records.copy_path(rig.tmp / "run" / "plan.json")):
        file.write_text('{"plans": [')
    rig.start_guard()
    assert rig.processes[0].wait(1) == -KILL
    assert VIP4 not in eth0_addresses(rig)
    assert VIP6 not in eth0_addresses(rig)


def test_missing_state_file_fences_remaining_resources(rig: GuardRig) -> None:
    guard = rig.start_guard()
    serve_with_process(rig, guard)
    rig.signal(KILL)
    assert rig.guard is not None
    rig.guard.wait()
    shutil.rmtree(rig.tmp / "run")
    rig.leader.granting = False
    restarted = rig.start_guard()
    assert VIP4 not in eth0_addresses(rig)
    assert VIP6 not in eth0_addresses(rig)
    assert rig.processes[0].wait(1) == -KILL
    assert restarted.request("status")["groups"] == []


def test_address_dropped_from_plan_is_blocked_immediately_and_fenced_later(rig: GuardRig) -> None:
    guard = rig.start_guard()
    rig.serve(guard)
    with pinging(rig.peer, VIP4, VIP6) as (p4, p6):
        p4.wait_answer()
        p6.wait_answer()
        rig.leader.grant({"web": (1, 2)})
        guard.request("plan", group="web", epoch=1, version=2, entries=ENTRIES[:1])
        assert p6.is_silent_for(0.3)
        p4.wait_answer()
        rig.leader.grant({})
        rig.leader.wait_released("web", 1)
        assert VIP6 not in eth0_addresses(rig)


@proves("S4", "row-30")
def test_garbage_on_every_socket_is_only_rejected_or_counted(rig: GuardRig) -> None:
    guard = rig.start_guard()
    rig.serve(guard)
    for line, error in [
        (b"GET / HTTP/1.0\n", "line is not valid JSON"),
        (b'{"id":1,"op":"explode"}\n', "is unknown"),
        (b'{"id":1,"op":"plan","group":"../x","epoch":1,"version":1,"entries":[]}\n', "is not a valid DNS label"),
        (b"x" * 70_000, "line longer than 65536 bytes"),
    ]:
        with socket.socket(socket.AF_UNIX) as s:
            s.connect(str(rig.tmp / "run" / "guard.sock"))
            s.settimeout(2)
            s.sendall(line)
            assert error in s.recv(4096).decode()
    _, port = rig.leader.guard_address
    with rig.peer.call(lambda: socket.socket(socket.AF_INET, socket.SOCK_DGRAM)) as udp:
        for size in (0, 1, 60, 1400):
            udp.sendto(os.urandom(size), (NODE4, port))
    until(lambda: guard.request("status")["counts"].get("not-ours", 0) >= 3, "count")
    assert guard.request("permit", group="web", epoch=1)["state"] == "permitted"


def test_plan_with_foreign_cgroup_is_rejected(rig: GuardRig) -> None:
    guard = rig.start_guard()
    for path in ("/sys/fs/cgroup", str(rig.cgroups), str(rig.cgroups / "groups" / "other" / "x")):
        entry = {"kind": "cgroup", "path": path, "resource": "x"}
        reply = guard.request("plan", group="web", epoch=1, version=1, entries=[entry])
        assert has_message(reply["error"], "guard.cgroup_outside", path=path)


def test_only_one_guard_runs_per_node(rig: GuardRig) -> None:
    rig.start_guard()
    first = rig.guard
    assert first is not None
    second = rig.spawn_guard()
    assert second.wait(10) != 0
    assert first.poll() is None


def test_socket_is_accessible_only_to_its_owner(rig: GuardRig) -> None:
    rig.start_guard()
    assert (rig.tmp / "run" / "guard.sock").stat().st_mode & 0o777 == 0o600
