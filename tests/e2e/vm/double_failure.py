"""A writer on a DRBD volume, and rounds in which the Active loses first its replication link and then its power."""

import socket
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

import pytest

from hasys.lab.shell import LabError, until
from tests.e2e.vm.drbd_cluster import DrbdClusterEnv, ready_nodes, wait_for_record, wait_in_sync
from tests.e2e.vm.drbd_guests import IS_DRBD_8, PORT
from tests.e2e.vm.guests import HOST, NODES, READY_TIMEOUT, SLOW_TIMEOUT, missing_prerequisite

FILE = "/srv/shop/numbers"
AGENT = "$(pgrep -f 'hasys [a]gent run')"
DROP_REPLICATION = f"""table inet cut {{ chain input {{
  type filter hook input priority 0; tcp dport {PORT} drop; tcp sport {PORT} drop;
}}; }}
"""
WRITE_AT_STOP = """apiVersion: hasys/v1
kind: Command
metadata: {name: last-write, group: shop}
spec:
  after: [data]
  run: {command: [touch, /run/started]}
  undo: {command: [sh, -c, "if test -e /run/stop.sh; then sh /run/stop.sh; fi"]}
"""
STATE_FILES = "/proc/drbd /run/debug/drbd/resources/*/connections/*/*/proc_drbd"
"""Where the connection's state is read without the delay of a program. DRBD 9 has it in debugfs."""
MOUNT_DEBUGFS = f"{IS_DRBD_8} || test -e /run/debug || mount --mkdir -t debugfs debugfs /run/debug"
CONNECTED = "cs:(Connected|Established)"
WRITER = f"""
import os, re, socket, sys, time
state_files = list(filter(os.path.exists, sys.argv[4:]))
observer = socket.create_connection((sys.argv[1], int(sys.argv[2])))
observer.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
file = os.open(sys.argv[3], os.O_WRONLY | os.O_CREAT | os.O_TRUNC)
for number in range(1, 100_000):
    is_alone = not any(re.search("{CONNECTED}", open(path).read()) for path in state_files)
    os.write(file, b"%d\\n" % number)
    os.fsync(file)
    observer.sendall(b"%d %d %f\\n" % (number, is_alone, time.monotonic()))
    time.sleep(0.02)
"""


class Writer:
    """A process outside the group that appends numbers to a file, and reports each to the host after its fsync."""

    def __init__(self, env: DrbdClusterEnv, name: str) -> None:
        self.last = 0
        """The last number that was acknowledged."""
        self.longest_pause = 0.0
        self.wrote_alone = threading.Event()
        """Set when a write that began without the peer has been acknowledged."""
        with socket.create_server((HOST, 0)) as server:
            server.settimeout(SLOW_TIMEOUT)
            self.port = server.getsockname()[1]
            command = f"python3 -IS /run/writer.py {HOST} {self.port} {FILE} {STATE_FILES}"
            env.sh(name, MOUNT_DEBUGFS)
            env.sh(name, f"cat >/run/writer.py; setsid {command} >/dev/null 2>&1 </dev/null &", stdin=WRITER)
            self._connection, _ = server.accept()
        self._reader = threading.Thread(target=self._read, daemon=True)
        self._reader.start()
        self.wait_for_progress()

    def _read(self) -> None:
        previous = 0.0
        with suppress(OSError), self._connection.makefile() as lines:
            for number, is_alone, at in map(str.split, lines):
                self.last = int(number)
                self.longest_pause, previous = max(self.longest_pause, float(at) - (previous or float(at))), float(at)
                if int(is_alone):
                    self.wrote_alone.set()

    def wait_for_progress(self) -> None:
        goal = self.last + 5
        until(lambda: self.last >= goal, SLOW_TIMEOUT, "more writes")

    def close(self) -> int:
        """Stop listening, which ends the process. Return the last number that was acknowledged."""
        with suppress(OSError):
            self._connection.shutdown(socket.SHUT_RDWR)
        self._reader.join()
        self._connection.close()
        return self.last


@contextmanager
def cluster_with_volume(directory: Path, env_class: type[DrbdClusterEnv] = DrbdClusterEnv) -> Iterator[DrbdClusterEnv]:
    """Yield a cluster whose group ``shop`` has the volume ``data``."""
    if unmet := missing_prerequisite():
        pytest.skip(unmet)
    env = env_class(directory)
    try:
        env.start_witness()
        env.power_on(*NODES)
        until(lambda: ready_nodes(env) == set(NODES), READY_TIMEOUT, "two ready nodes", every=1.0)
        env.hasys(
            "data", "volume", "create", "data", "-g", "shop", "--mount", "/srv/shop", "--disk", "/dev/vdb",
            "--allow-shared-network", timeout=SLOW_TIMEOUT,
        )  # fmt: skip
        yield env
    finally:
        env.close()


def is_mounted(env: DrbdClusterEnv, name: str) -> bool:
    return "/dev/drbd0 /srv/shop " in env.sh(name, "cat /proc/mounts")


def wait_for_redundancy(env: DrbdClusterEnv) -> tuple[str, str]:
    """Wait until either node may be lost, and return the Active and the Standby."""
    for name in NODES:
        env.speed_up_resync(name)
    env.wait_disks(NODES[0], "UpToDate/UpToDate")
    wait_in_sync(env)
    active = until(lambda: next((name for name in NODES if is_mounted(env, name)), ""), SLOW_TIMEOUT, "a mount")
    wait_for_record(env, env.other(active))
    return active, env.other(active)


def wait_until_alone(writer: Writer) -> None:
    assert writer.wrote_alone.wait(SLOW_TIMEOUT), "the Active does not continue alone"
    writer.wait_for_progress()
    writer.close()
    print(f"writes paused for {writer.longest_pause:.1f} s")


def wait_for_mount(env: DrbdClusterEnv, name: str) -> None:
    until(lambda: is_mounted(env, name), READY_TIMEOUT, f"the volume on {name}", every=0.5)


def last_stored(env: DrbdClusterEnv, name: str) -> int:
    return int(env.sh(name, f"tail -n 1 {FILE}") or 0)


def reconnect(env: DrbdClusterEnv, active: str) -> None:
    """Wait for DRBD to connect. After a split brain, give up what the other node has written but not acknowledged."""

    def states() -> set[str]:
        return {state for name in NODES for state in env.drbd_states(name)}

    until(lambda: states() & {"connection:StandAlone", "replication:Established"}, SLOW_TIMEOUT, "DRBD", every=0.5)
    if "connection:StandAlone" in states():
        env.sh(env.other(active), "drbdadm disconnect data; drbdadm connect --discard-my-data data")
        env.sh(active, "drbdadm adjust data")


@dataclass(frozen=True)
class Outcome:
    """The result of one double failure."""

    has_failed_over: bool
    lost_writes: int


def fail_twice(env: DrbdClusterEnv, *, after_write: bool, drop_packets: bool = False) -> Outcome:
    """Cut the replication link of the Active, cut its power, and look at the volume of whichever node serves next.

    :param after_write: cut the power after the first write without the peer, and not as soon as DRBD has disconnected.
    :param drop_packets: let DRBD find the failure by its timeouts.
    """
    active, standby = wait_for_redundancy(env)
    writer = Writer(env, active)
    if drop_packets:
        env.sh(active, "nft -f -", stdin=DROP_REPLICATION)
    else:  # Unlike a graceful disconnect, this marks no disk as outdated.
        env.sh(active, "drbdadm disconnect --force data >/dev/null 2>&1 </dev/null &")
    if after_write:
        assert writer.wrote_alone.wait(SLOW_TIMEOUT), "the Active does not continue alone"
    else:
        is_connected = f"grep -qsE '{CONNECTED}' {STATE_FILES}"
        env.sh(active, f"for i in $(seq 6000); do {is_connected} || exit 0; sleep 0.01; done; exit 1")
    env.guests[active].power_cut()

    def is_decided() -> bool:
        return is_mounted(env, standby) or env.refuses_failover(active)

    until(is_decided, SLOW_TIMEOUT, "a failover or its refusal", every=1.0)  # Later, a resync would hide a loss.
    acknowledged, has_failed_over = writer.close(), is_mounted(env, standby)
    env.power_on(active)
    serving = standby if has_failed_over else active
    until(lambda: is_mounted(env, serving), READY_TIMEOUT, f"the volume on {serving}", every=0.5)
    outcome = Outcome(has_failed_over, max(0, acknowledged - last_stored(env, serving)))
    print(f"{active}: {after_write=} {drop_packets=} {acknowledged=} pause={writer.longest_pause:.1f} s {outcome}")
    reconnect(env, serving)
    return outcome


def check_link_failure_during_switchover(env: DrbdClusterEnv, directory: Path) -> None:
    """Cut the replication link before a stopping program's last write. The write succeeds, and the group returns."""
    active, standby = wait_for_redundancy(env)
    (manifest := directory / "last-write.yaml").write_text(WRITE_AT_STOP)
    env.hasys("apply", "-f", str(manifest), timeout=SLOW_TIMEOUT)
    until(lambda: "started" in env.sh(active, "ls /run").split(), SLOW_TIMEOUT, "the command", every=0.5)
    script = f"rm /run/stop.sh /run/started; nft -f /run/cut.nft; echo 7 >{FILE} && sync {FILE} && touch /run/stopped"
    env.sh(active, f"cat >/run/cut.nft; echo '{script}' >/run/stop.sh", stdin=DROP_REPLICATION)
    with pytest.raises(LabError) as failure:
        env.hasys("switchover", "shop", "--to", standby, timeout=SLOW_TIMEOUT)
    print(failure.value)
    until(lambda: "started" in env.sh(active, "ls /run").split(), SLOW_TIMEOUT, "the group's return", every=0.5)
    assert "stopped" in env.sh(active, "ls /run").split()
    assert last_stored(env, active) == 7
    env.sh(active, "nft delete table inet cut")
    wait_for_redundancy(env)
    print(env.hasys("status"))
