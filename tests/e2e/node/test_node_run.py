"""Test ``hasys node run``, in particular what happens to its groups when it stops and no other node can take them."""

import signal
import socket
import time
from pathlib import Path
from typing import Any

import pytest

from hasys.lab.cluster import address_manifest, application_manifest, group_manifest
from hasys.lab.feed import Status
from hasys.lab.machine import Machine
from hasys.lab.shell import until
from tests.proofs import proves
from tests.support.lab.instrumented import Cluster, Lab
from tests.support.messages import has_message

pytestmark = pytest.mark.lab

VIP = "10.77.0.100"
PROGRAM_MARKER = "program-of-web"
"""The argument that identifies the program among the machine's processes."""
EXITS_ON_TERM = "trap 'echo asked > /run/asked; exit 0' TERM; while :; do sleep 0.1; done"
IGNORES_TERM = "trap '' TERM; while :; do sleep 0.1; done"


@pytest.fixture
def single_node(lab: Lab) -> Cluster:
    """Return a cluster of one node, whose groups cannot fail over. The machine does not restart hasys when it exits."""
    cluster = Cluster(lab, nodes=("n1",), witness=None)
    cluster.start()
    cluster.wait_ready()
    (cluster.machine("n1").root / "run/halt").touch()
    return cluster


def _start_group(cluster: Cluster, script: str, stop_timeout: str) -> Machine:
    """Start a group with an address and a program, and return its machine once both run."""
    run = {"run": {"command": ["sh", "-c", script, PROGRAM_MARKER], "stopTimeout": stop_timeout}}
    program = application_manifest([], extra=run)
    manifest = group_manifest(nodes={"n1": 100}) + address_manifest(f"{VIP}/24") + program
    cluster.hasys("apply", "-f", "-", "--wait", feed=manifest)
    return cluster.machine("n1")


def _assert_node_stopped(machine: Machine, timeout: float) -> None:
    until(lambda: not machine.processes("node"), timeout, "node run to end")
    for role in ("store", "guard", "agent", PROGRAM_MARKER):
        assert machine.processes(role) == [], role


def test_group_without_standby_is_stopped_gracefully_before_node_exits(single_node: Cluster) -> None:
    machine = _start_group(single_node, EXITS_ON_TERM, "10s")
    assert machine.processes(PROGRAM_MARKER)
    machine.kill("node", signal.SIGTERM)
    _assert_node_stopped(machine, 15)
    assert (machine.root / "run/asked").read_text() == "asked\n"
    assert VIP not in machine.run("ip", "addr", "show", "eth0")


def test_second_ctrl_c_does_not_wait_for_stuck_program(single_node: Cluster) -> None:
    machine = _start_group(single_node, IGNORES_TERM, "60s")
    machine.kill("node", signal.SIGINT)
    until(lambda: "handing over the groups" in machine.tail(), 10, "the hand-over to begin")
    interrupted_at = time.monotonic()
    machine.kill("node", signal.SIGINT)
    _assert_node_stopped(machine, 15)
    assert time.monotonic() - interrupted_at < 5


@proves("C11")
def test_systemd_receives_ready_and_watchdog_notifications(lab: Lab, tmp_path: Path) -> None:
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        systemd.settimeout(30)
        systemd.bind(str(tmp_path / "notify"))
        cluster = Cluster(lab, nodes=("n1",), witness=None)
        cluster.start(prefix=("env", f"NOTIFY_SOCKET={tmp_path / 'notify'}", "WATCHDOG_USEC=1500000"))
        messages = [systemd.recv(100)]
        while messages[-1] != b"READY=1":
            messages.append(systemd.recv(100))
        assert set(messages) <= {b"READY=1", b"WATCHDOG=1"}
        machine = cluster.machine("n1")
        assert all(machine.processes(role) for role in ("store", "guard", "agent"))
        assert systemd.recv(100) == b"WATCHDOG=1"


@proves("C11")
def test_agent_restart_by_operator_does_not_affect_resources(single_node: Cluster) -> None:
    machine = _start_group(single_node, EXITS_ON_TERM, "10s")
    program, (before,) = machine.processes(PROGRAM_MARKER), machine.processes("agent")
    assert has_message(single_node.hasys("node", "restart-process", "n1", "agent"), "agent.process_replaced")
    assert machine.processes(PROGRAM_MARKER) == program
    assert before not in machine.processes("agent")
    assert VIP in machine.run("ip", "addr", "show", "eth0")
    status = single_node.wait(
        lambda s: _own_processes(s).get("agent", {}).get("restarts"), 30, "the next agent's figures"
    )
    assert sorted(_own_processes(status)) == ["agent", "guard", "store", "supervisor"]
    assert all(process["pid"] and process["memory"] > 1 << 20 for process in _own_processes(status).values())


def _own_processes(status: Status) -> dict[str, Any]:
    """Return the metrics of the hasys processes on the single node, by role."""
    return {process["role"]: process for process in status["nodes"][0].get("figures", {}).get("own", ())}
