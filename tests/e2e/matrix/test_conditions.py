"""Rows of the failover matrix about load, disks, foreign traffic and timing changes.

Invariant S1 (never two holders) is asserted by the ``scenario`` fixture or at the end of the test.
"""

import json
import os
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest

from hasys.config import API_PORT, LEASE_PORT, RAFT_PORT
from hasys.lab.cluster import CommandFailed, group_manifest, group_of, hasys_command
from hasys.lab.instruments import Watch
from hasys.lab.shell import run, until
from tests import ROOT
from tests.e2e.matrix.disks import FlakyDisks, small_disk
from tests.proofs import proves
from tests.support.lab.environment import (
    GROUP,
    LEASE_EXPIRY_SECONDS,
    MANIFEST,
    MAX_OUTAGE_SECONDS,
    USE_ETCD,
    VIP,
    FailoverEnv,
    Scenario,
    create_failover_env,
    pause,
)
from tests.support.lab.etcd_cluster import EtcdCluster, EtcdLab
from tests.support.lab.instrumented import Cluster, Lab, RootDiskLab
from tests.support.messages import english, pattern

pytestmark = pytest.mark.lab

BLOCK_BYTES = 4096
"""The allocation unit of the file system."""


@pytest.fixture(scope="module")
def env() -> Iterator[FailoverEnv]:
    """Yield a cluster whose journals feel the load on the disk."""
    yield from create_failover_env(lab_class=RootDiskLab)


# ---------------------------------------------------------------- row 23
CPU_LOAD_SCRIPT = "while True: pass"
MEMORY_LOAD_SCRIPT = "import time; b = bytearray(200_000_000); time.sleep(3600)"
FSYNC_LOAD_SCRIPT = """
import os
f = os.open("{file}", os.O_CREAT | os.O_WRONLY)
while True:
    os.pwrite(f, os.urandom(262144), 0)
    os.fsync(f)
"""


@proves("row-23")
@pytest.mark.long
def test_row_23_a_saturated_active_keeps_its_role(scenario: Scenario) -> None:
    """The load is eight busy processes per core, memory pressure and continuous fsync calls, for 30 seconds."""
    machine = scenario.env.machine(scenario.active)
    scratch = machine.record.data / "scratch"
    loads = [
        *[CPU_LOAD_SCRIPT] * (8 * (os.cpu_count() or 1)),
        MEMORY_LOAD_SCRIPT,
        FSYNC_LOAD_SCRIPT.format(file=scratch),
    ]
    fault_time = time.monotonic()
    started = [machine.spawn(sys.executable, "-c", load) for load in loads]
    try:
        pause(30)
        assert all(process.poll() is None for process in started)
        for name in scenario.env.cluster.nodes:
            if name != scenario.active:
                assert scenario.env.watch.last_answer(VIP, name, fault_time) is None
        assert scenario.move_events() == []
    finally:
        machine.kill_all("-c")
        scratch.unlink()
    scenario.env.cluster.wait_running(GROUP, active=scenario.active)


# ---------------------------------------------------------------- rows 25, 29, 33: disks
@pytest.fixture
def cluster(lab: Lab) -> Cluster:
    """Return a cluster whose nodes and witness are not powered on yet."""
    return Cluster(lab)


def start_cluster(cluster: Cluster) -> Watch:
    """Power on all members, wait until the group is redundant, and return a watch on its address."""
    cluster.start()
    cluster.wait_ready()
    cluster.apply(MANIFEST)
    cluster.wait_redundant(GROUP)
    return cluster.lab.watch([VIP], cluster.nodes)


@pytest.fixture
def flaky_disks(cluster: Cluster) -> Iterator[FlakyDisks]:
    disks = FlakyDisks(cluster)
    yield disks
    disks.resume()
    disks.close()


def last_acknowledged(output: Path) -> int:
    """Return the last sequence number that was acknowledged to the writer, or 0 if there is none."""
    lines = output.read_text().split("\n")
    return int(lines[-2]) if len(lines) > 1 else 0


@proves("row-25")
@pytest.mark.long
def test_row_25_power_loss_of_all_members_during_writes_loses_no_acknowledged_write(
    cluster: Cluster, flaky_disks: FlakyDisks
) -> None:
    watch = start_cluster(cluster)
    start, output = time.monotonic(), cluster.folder / "acknowledged"
    with output.open("wb") as file:
        command = ("env", "-C", str(ROOT), sys.executable, "-m", "tests.e2e.matrix.writer")
        argv = [*command, str(cluster.client_settings), *cluster.nodes]
        writer = cluster.lab.client.spawn(*argv, output=file.fileno())
    until(lambda: last_acknowledged(output) >= 50, 30, "fifty acknowledged writes")
    for seed in (1, 2):
        before = last_acknowledged(output)
        flaky_disks.command("off")
        for name in cluster.members:
            cluster.lab.power_off(name)
        flaky_disks.command(f"on {seed}")
        for name in cluster.members:
            cluster.lab.power_on(name)
        cluster.wait_redundant(GROUP)
        resource = json.loads(cluster.hasys("config", "get", "delay", "ledger", "-g", "g", "-o", "json"))
        assert int(resource["metadata"]["labels"]["seq"]) >= before
        # The lambda is called within this iteration.
        until(lambda: last_acknowledged(output) > before + 20, 30, "new writes")  # noqa: B023
    assert writer.poll() is None
    watch.assert_never_two(start)
    assert len(watch.holders(VIP)) == 1


@proves("row-33")
@pytest.mark.long
def test_row_33_leader_with_a_hung_disk_steps_down_without_a_failover(cluster: Cluster) -> None:
    """Only the journal is on that disk. The leader's fsync neither completes nor fails."""
    leader = "w"
    disks = FlakyDisks(cluster)
    try:
        for name in cluster.nodes:  # Only the leader's disk is to hang.
            (cluster.folder / name / "data").unlink()
        watch = start_cluster(cluster)
        start = time.monotonic()
        cluster.make_leader(leader, GROUP)
        active = cluster.wait_redundant(GROUP)
        epoch = cluster.group(GROUP)["epoch"]
        disks.hang()
        fault_time = time.monotonic()
        cluster.hasys(
            "maintenance", "on", "--evacuate", "n1" if active == "n2" else "n2"
        )  # A write makes the leader notice its disk.
        cluster.wait(lambda s: s["cluster"]["leader"] not in ("", leader), 15, "another leader")
        pause(2)
        assert cluster.group(GROUP)["epoch"] == epoch
        assert watch.holders(VIP) == [active]
        assert watch.last_answer(VIP, "n1" if active == "n2" else "n2", fault_time) is None
        watch.assert_never_two(start)
    finally:
        disks.resume()
        disks.close()


def fill_disk(file: Path) -> None:
    """Write to a file until the disk is full."""
    with file.open("wb", buffering=0) as ballast, suppress(OSError):
        while ballast.write(bytes(BLOCK_BYTES)):
            pass


def labeled_group(text: str) -> str:
    """Return the group's manifest with a label, which does not affect anything that runs."""
    return group_manifest(GROUP).replace(f"{{name: {GROUP}}}", f"{{name: {GROUP}, labels: {{text: {text}}}}}")


@proves("row-29")
@pytest.mark.long
def test_row_29_node_with_a_full_disk_hands_over_gracefully_and_reports_the_cause(cluster: Cluster) -> None:
    """The node's store exits. Its guard still reaches the other stores, so its groups stop gracefully."""
    with small_disk(cluster, "n1") as directory:
        watch = start_cluster(cluster)
        start = time.monotonic()
        epoch = cluster.group(GROUP)["epoch"]
        fill_disk(directory / "ballast")
        cluster.apply(labeled_group("x" * 3 * BLOCK_BYTES))  # Exceeds the space left in the log's last block.
        full = cluster.wait(
            lambda s: "No space left on device" in _node_status(s, "n1")["message"], 20, "n1 to say why"
        )
        assert full["cluster"]["leader"] != "n1"
        assert full["cluster"]["quorum"]
        assert _node_status(full, "n1")["state"] == "NotReady"
        cluster.wait_running(GROUP, "n2")
        (directory / "ballast").unlink()
        cluster.wait(lambda s: not _node_status(s, "n1")["message"], 20, "n1 to be healthy again")
        cluster.wait_redundant(GROUP)
        assert (watch.holders(VIP), cluster.group(GROUP)["epoch"]) == (["n2"], epoch + 1)
        watch.assert_never_two(start)


def _node_status(status: object, name: str) -> dict[str, str]:
    assert isinstance(status, dict)
    node: dict[str, str] = next(n for n in status["nodes"] if n["name"] == name)
    return node


# ---------------------------------------------------------------- row 30
GARBAGE_SCRIPT = """
import os, random, socket, sys, time
rng = random.Random(7)
tcp, udp = ([tuple(a.rsplit(":", 1)) for a in arg.split(",")] for arg in sys.argv[1:])
greetings = (b"\\x16\\x03\\x01", b"", b"GET / HTTP/1.1\\r\\n\\r\\n")
until, sent = time.monotonic() + 4, 0
u = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
while time.monotonic() < until:
    for host, port in udp:
        u.sendto(rng.randbytes(rng.randint(0, 1400)), (host, int(port)))
    for host, port in tcp:
        with socket.socket() as s:
            s.settimeout(1)
            s.connect((host, int(port)))
            try:
                s.sendall(rng.choice(greetings) + rng.randbytes(rng.randint(0, 4000)))
            except OSError:
                continue
            sent += 1
    time.sleep(0.01)
print(sent)
"""


@proves("row-30")
@pytest.mark.long
def test_row_30_garbage_and_foreign_clients_are_refused_and_counted_on_every_port(
    scenario: Scenario, tmp_path: Path
) -> None:
    cluster, fault_time = scenario.env.cluster, time.monotonic()
    hosts = [cluster.machine(name).address() for name in cluster.members]
    tcp = ",".join(f"{host}:{port}" for host in hosts for port in (API_PORT, RAFT_PORT))
    udp = ",".join(f"{host}:{LEASE_PORT}" for host in hosts)
    sent = cluster.lab.client.run(sys.executable, "-c", GARBAGE_SCRIPT, tcp, udp)
    assert int(sent) > 50
    foreign = tmp_path / "foreign"
    addresses = [f"{name}={host}" for name, host in zip(cluster.members, hosts, strict=True)]
    run(*hasys_command(), "init", "--cluster", "demo", "--node", addresses[0], "--node", addresses[1], "--witness",
        addresses[2], "--save-to", str(foreign))  # fmt: skip
    command = [*hasys_command(), "--context", str(foreign / "client" / "client.yaml"), "switchover", GROUP]
    result = subprocess.run(cluster.lab.client.command(*command), capture_output=True, text=True, check=False)
    assert result.returncode in (1, 3), result.stdout
    assert "certificate" in result.stderr
    scenario.assert_unmoved(fault_time)
    for name in cluster.members:
        assert "refused" in cluster.machine(name).log.read_text()


# ---------------------------------------------------------------- row 38
@pytest.mark.deep
@proves("row-38")
def test_row_38_flushed_ruleset_is_restored_at_once_and_only_the_active_answers(scenario: Scenario) -> None:
    fault_time = time.monotonic()
    for name in scenario.env.cluster.nodes:
        machine = scenario.env.machine(name)
        machine.run("nft", "flush", "ruleset")
        until(lambda: "hook ingress" in machine.run("nft", "list", "ruleset"), 2, "the gate to be back")  # noqa: B023
    scenario.assert_unmoved(fault_time)


# ---------------------------------------------------------------- row 40
def timing_profile(name: str) -> str:
    return f"apiVersion: hasys/v1\nkind: Cluster\nmetadata: {{name: demo}}\nspec: {{profile: {name}}}\n"


@pytest.mark.deep
@proves("A17", "row-40")
@pytest.mark.parametrize("profile", [pytest.param("fast", marks=pytest.mark.long), "wan"])
def test_row_40_live_timing_change_during_a_leader_change_causes_no_failover(scenario: Scenario, profile: str) -> None:
    cluster, fault_time = scenario.env.cluster, time.monotonic()
    before, manifest = cluster.status()["cluster"], timing_profile(profile)
    if USE_ETCD and profile == "fast":
        with pytest.raises(CommandFailed, match=pattern("validation.ttl_too_short_for_etcd")):
            cluster.apply(manifest)
        return
    try:
        cluster.apply(manifest.replace("wan}", "wan, timing: {ttl: 6s}}") if USE_ETCD else manifest)
        cluster.depose(cluster.status()["cluster"]["leader"], 20, freeze=USE_ETCD)
        cluster.wait(lambda s: s["cluster"]["profile"] == profile, 10, "the new profile")
        cluster.wait(lambda s: s["cluster"]["failoverBound"] not in ("", before["failoverBound"]), 10, "its timing")
        pause(3)
        scenario.assert_unmoved(fault_time)
    finally:
        cluster.apply(timing_profile(before["profile"]))
        cluster.wait(lambda s: s["cluster"]["profile"] == before["profile"], 20, "the profile from before")
    pause(6)  # Let grants with the longer TTL expire before the next test injects a fault.
    scenario.assert_unmoved(fault_time)


# ---------------------------------------------------------------- rows 17, 39: majorities
@pytest.mark.deep
@proves("row-17")
def test_row_17_active_fences_itself_without_quorum_and_serves_when_it_returns(
    scenario: Scenario,
) -> None:
    scenario.env.lab.power_off("w")
    scenario.env.lab.power_off(scenario.standby)
    fault_time = time.monotonic()  # The cluster had a majority until now.
    scenario.env.wait_holder(None, timeout=LEASE_EXPIRY_SECONDS)
    pause(LEASE_EXPIRY_SECONDS)
    assert scenario.env.watch.last_answer(VIP, scenario.active, fault_time + LEASE_EXPIRY_SECONDS) is None
    scenario.env.lab.power_on("w")
    scenario.env.wait_holder(scenario.active)
    scenario.wait_for_event(
        "RestartOnNode", english("placement.fenced_by_guard", node=scenario.active), node=scenario.active
    )


@proves("row-36")
@pytest.mark.long
def test_row_36_voter_restarted_while_the_leading_active_is_cut_off_grants_no_sooner(scenario: Scenario) -> None:
    """A voter that restarts at that moment must not grant the group before the Active's lease has expired."""
    scenario.env.make_leader(scenario.active)
    witness = scenario.env.machine("w")
    scenario.env.machine(scenario.active).drop()
    witness.kill("store")
    if isinstance(scenario.env.lab, EtcdLab):
        witness.kill("etcd")
        witness.spawn(*scenario.env.lab.servers["w"])
    scenario.env.wait_holder(scenario.standby, 3 * MAX_OUTAGE_SECONDS)


@proves("row-39")
@pytest.mark.long
def test_row_39_wiped_voter_does_not_count_toward_quorum_and_no_write_is_lost(scenario: Scenario) -> None:
    """Another voter is down when the wiped one returns. The last acknowledged write must survive."""
    cluster, lab = scenario.env.cluster, scenario.env.lab
    data = [cluster.folder / scenario.standby / "data", lab.record.data / f"etcd-{scenario.standby}"]
    lab.power_off(scenario.standby)
    cluster.hasys(
        "maintenance", "on", "--failover-only", GROUP, "--reason", "the last word before"
    )  # Acknowledged by the Active and the witness.
    lab.power_off("w")
    scenario.env.wait_holder(None, timeout=LEASE_EXPIRY_SECONDS + 1)
    run("rm", "-rf", *map(str, data))
    lab.power_on(scenario.standby)
    pause(5)
    assert scenario.env.watch.holders(VIP) == []
    with pytest.raises(CommandFailed):
        cluster.hasys("maintenance", "off", "--failover-only", GROUP, "--timeout", "2s")
    lab.power_on("w")
    cluster.wait(lambda s: s["cluster"]["quorum"], 20, "a majority")
    assert group_of(cluster.status(), GROUP)["paused"]
    cluster.hasys("maintenance", "off", "--failover-only", GROUP)
    if isinstance(cluster, EtcdCluster):
        cluster.replace_server(scenario.standby)
    assert cluster.wait_redundant(GROUP) == scenario.active
