"""Test the migration of an Application with a counter that lives in memory, in place of a virtual machine."""

import json
import sys
from itertools import pairwise
from pathlib import Path

import pytest

from hasys.lab.cluster import address_manifest, group_manifest
from hasys.lab.shell import until
from tests.support.lab.instrumented import Cluster, Lab

pytestmark = pytest.mark.lab

TIMEOUT = 60.0
START = """
n=$(cat /run/received 2>/dev/null) && pgrep -f '^sleep 3601' >/dev/null || n=0
rm -f /run/received
(while :; do n=$((n + 1)); echo "$n $HASYS_NODE $(date +%s.%N)" >>"$0/ticks"; sleep 0.02; done) &
echo $! >/run/counter
"""
"""Continues the count only if the process that ``receive`` left behind has survived until the start."""
STATUS = 'echo >>"$0/checks"; test ! -e /run/broken && grep -q "^State:.[RSD]" /proc/$(cat /run/counter)/status'
RECEIVE = """
import os, socket, sys
if os.path.exists("/run/refuse"):
    sys.exit("error: no memory is free")
server = socket.socket(socket.AF_UNIX)
server.bind(os.environ["HASYS_MIGRATION_SOCKET"])
server.listen()
if os.fork() == 0:
    client = server.accept()[0]
    stream = client.makefile("rb")
    client.sendall(stream.read(1 << 22))
    open("/run/received", "wb").write(stream.readline())
    client.sendall(b"!")
    os.execvp("sleep", ["sleep", "3601"])
"""
SEND = """
import os, socket, sys, time
if error := os.environ.get("HASYS_MIGRATION_ERROR"):
    sys.exit(error)
def wait_at(step):
    open(f"{sys.argv[1]}/reached-{step}", "w").close()
    for _ in range(6000):
        if not os.path.exists(f"{sys.argv[1]}/hold-{step}"):
            break
        time.sleep(0.02)
tunnel = socket.socket(socket.AF_UNIX)
tunnel.connect(os.environ["HASYS_MIGRATION_SOCKET"])
memory = os.urandom(1 << 22)
tunnel.sendall(memory)
assert tunnel.recv(len(memory), socket.MSG_WAITALL) == memory
wait_at("copied")
os.kill(int(open("/run/counter").read()), 9)
tunnel.sendall(open(f"{sys.argv[1]}/ticks").readlines()[-1].split()[0].encode() + b"\\n")
assert tunnel.recv(1) == b"!"
wait_at("sent")
print("sent to", os.environ["HASYS_MIGRATION_DESTINATION"])
"""


class Counter:
    """A cluster that runs the counter."""

    def __init__(self, lab: Lab, timeout: str = "2m") -> None:
        self.cluster = Cluster(lab)
        self.directory = lab.record.data / "counter"
        self.directory.mkdir()
        spec = {
            "start": {"command": ["sh", "-c", START, str(self.directory)]},
            "status": {"command": ["sh", "-c", STATUS, str(self.directory)]},
            "migration": {
                "send": [sys.executable, "-Sc", SEND, str(self.directory)],
                "receive": [sys.executable, "-Sc", RECEIVE],
                "timeout": timeout,
            },
            "checkInterval": "100ms",
            "restart": {"startTime": "100ms", "backoff": "0s", "retries": 1},
        }
        self.cluster.start()
        self.cluster.wait_ready()
        self.cluster.apply(
            group_manifest(failover={"stopTimeout": "3m"})
            + address_manifest("10.77.0.100/24")
            + "---\napiVersion: hasys/v1\nkind: Application\nmetadata: {name: counter, group: web}\n"
            + f"spec: {json.dumps(spec)}\n"
        )
        self.old = self.cluster.wait_redundant("web")
        self.new = next(name for name in self.cluster.nodes if name != self.old)

    def ticks(self) -> list[tuple[int, str, float]]:
        lines = (self.directory / "ticks").read_text().rpartition("\n")[0].splitlines()
        return [(int(number), node, float(time)) for number, node, time in map(str.split, lines)]

    def count_boots(self) -> int:
        return sum(number == 1 for number, _, _ in self.ticks())

    def wait_running(self, node: str) -> None:
        self.cluster.wait_running("web", node, TIMEOUT)
        seen = len(self.ticks())
        until(lambda: any(name == node for _, name, _ in self.ticks()[seen:]), TIMEOUT, f"{node} to count")

    def switch_over_until(self, step: str) -> Path:
        """Begin a switchover, and return the file whose removal lets the ``send`` command continue after the step."""
        hold = self.directory / f"hold-{step}"
        hold.touch()
        self.cluster.machine("w").spawn(*self.cluster.command("switchover", "web"))
        until((self.directory / f"reached-{step}").exists, TIMEOUT, f"the step {step}")
        return hold

    def events(self, reason: str) -> list[str]:
        events = json.loads(self.cluster.hasys("events", "--reason", reason, "-o", "json"))
        return [event["cause"] for event in events]

    def wait_event(self, reason: str) -> str:
        until(lambda: self.events(reason), TIMEOUT, f"the event {reason}")
        return self.events(reason)[-1]

    def has_received(self, node: str) -> bool:
        return bool(self.cluster.machine(node).processes("3601"))


def test_switchover_keeps_the_memory_and_a_refused_migration_restarts_the_program(lab: Lab) -> None:
    counter = Counter(lab)
    hold = counter.switch_over_until("copied")
    assert "10.77.0.100" in counter.cluster.machine(counter.old).run("ip", "address")
    assert {node for _, node, _ in counter.ticks()} == {counter.old}
    hold.unlink()
    counter.wait_running(counter.new)
    assert counter.count_boots() == 1
    (pause,) = (after[2] - before[2] for before, after in pairwise(counter.ticks()) if before[1] != after[1])
    print(f"the counter paused for {pause:.2f} s")
    assert counter.wait_event("MigrationSent") == f"sent to {counter.new}"

    counter.cluster.machine(counter.old).run("touch", "/run/refuse")
    counter.cluster.hasys("switchover", "web", timeout=TIMEOUT)
    counter.wait_running(counter.old)
    assert counter.count_boots() == 2
    assert "no memory is free" in counter.wait_event("MigrationFailed")


@pytest.mark.deep
def test_program_that_has_left_is_not_restarted_and_survives_a_restart_of_both_agents(lab: Lab) -> None:
    counter = Counter(lab)
    hold = counter.switch_over_until("sent")
    checks = (counter.directory / "checks").read_text()
    for node in (counter.old, counter.new):
        machine = counter.cluster.machine(node)
        killed = machine.kill("agent")
        until(lambda: set(machine.processes("agent")) - set(killed), TIMEOUT, "a new agent")  # noqa: B023
    assert (counter.directory / "checks").read_text() == checks
    hold.unlink()
    counter.wait_running(counter.new)
    assert counter.count_boots() == 1


@pytest.mark.deep
def test_failed_program_is_not_migrated(lab: Lab) -> None:
    counter = Counter(lab)
    counter.cluster.machine(counter.old).run("touch", "/run/broken")
    counter.wait_running(counter.new)
    assert not counter.events("MigrationStarted")


@pytest.mark.deep
def test_move_continues_after_the_timeout(lab: Lab) -> None:
    counter = Counter(lab, timeout="3s")
    (counter.directory / "hold-copied").touch()
    counter.cluster.hasys("switchover", "web", timeout=TIMEOUT)
    counter.wait_running(counter.new)
    assert counter.wait_event("MigrationFailed") == "timed out after 3 s"


@pytest.mark.deep
def test_group_starts_on_the_new_node_if_the_old_one_loses_power(lab: Lab) -> None:
    counter = Counter(lab)
    counter.switch_over_until("copied")
    lab.power_off(counter.old)
    counter.wait_running(counter.new)
    assert counter.count_boots() == 2


@pytest.mark.deep
def test_received_state_is_removed_from_a_new_node_that_was_cut_off(lab: Lab) -> None:
    counter = Counter(lab)
    counter.switch_over_until("sent")
    until(lambda: counter.has_received(counter.new), TIMEOUT, "the state to arrive")
    lab.partition([counter.new], [counter.old, "w", "client"])
    counter.wait_running(counter.old)
    lab.heal()
    until(lambda: not counter.has_received(counter.new), TIMEOUT, "the received state to be removed")
    assert {node for _, node, _ in counter.ticks()} == {counter.old}
