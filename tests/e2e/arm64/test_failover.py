"""Test that two ARM64 nodes fail over with a virtual IP and a replicated directory.

The nodes run the files of the package under emulation. The witness and the client run on the host.
Emulation is so slow that the test uses a long lease and asserts no timing.
"""

import ctypes
import itertools
import json
import os
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

import pytest
import yaml

from hasys.lab.cluster import hasys_command
from hasys.lab.shell import run, until
from tests import ROOT
from tests.e2e.arm64 import guests
from tests.e2e.vm.guests import HOST, NET, NODES, VIP, restore_netns
from tests.e2e.vm.vmlab.qemu import Guest
from tests.proofs import proves

pytestmark = [pytest.mark.long, pytest.mark.timeout(7200)]

TIMEOUT_SECONDS = 1800.0
PORT = 7000
WRITES = 100
TIMING = {
    "ttl": "60s", "heartbeat": "3s", "keepalive": "6s", "leaderFallback": "20s", "electionMin": "22s",
    "electionMax": "30s", "rtt": "3s", "fsync": "1s", "fenceBudget": "5s", "agentGrace": "120s",
}  # fmt: skip
"""With the heartbeats and election timeouts of the ``wan`` profile, guests on a busy host cannot keep a leader."""
PATIENT_HASYS = (sys.executable, "-m", "tests.e2e.vm.patient")
PYTHON = "/usr/lib/hasys/runtime/bin/python"
MANIFEST = f"""apiVersion: hasys/v1
kind: Group
metadata: {{name: journal}}
spec: {{nodes: [{{name: n1, priority: 100}}, {{name: n2, priority: 50}}]}}
---
apiVersion: hasys/v1
kind: ReplicatedDirectory
metadata: {{name: data, group: journal}}
spec: {{path: /state/shared, firstCopy: n1}}
---
apiVersion: hasys/v1
kind: Application
metadata: {{name: server, group: journal}}
spec:
  after: [data]
  run:
    command: [{PYTHON}, -IS, journal_server.py, /state/shared/journal, "{PORT}"]
    workingDirectory: /harness/tests/e2e/arm64
---
apiVersion: hasys/v1
kind: VirtualIP
metadata: {{name: address, group: journal}}
spec: {{address: {VIP}/24, interface: eth0}}
"""
_CLONE_NEWNET, _PR_SET_PDEATHSIG = 0x40000000, 1
_LIBC = ctypes.CDLL(None, use_errno=True)
_STARTED = time.monotonic()


def _log(text: str) -> None:
    print(f"[{time.monotonic() - _STARTED:.0f} s] {text}", flush=True)


def _detach() -> None:
    """Start a session, as for all guests, and die with the test."""
    os.setsid()
    _LIBC.prctl(_PR_SET_PDEATHSIG, signal.SIGKILL)


@pytest.fixture
def image() -> Path:
    directory = Path(os.environ.get("HASYS_PACKAGES", ROOT / "dist"))
    packages = sorted(directory.glob("hasys_*_arm64.deb"))
    if len(packages) != 1:
        pytest.skip(f"{directory} lacks the ARM64 package: make arm64")
    return guests.ensure_image(packages)


@contextmanager
def _private_network() -> Iterator[None]:
    """Move this thread into a new network namespace with a bridge and a tap device for each guest."""
    original = os.open("/proc/thread-self/ns/net", os.O_RDONLY | os.O_CLOEXEC)
    if _LIBC.unshare(_CLONE_NEWNET):
        raise OSError(ctypes.get_errno(), "unshare")
    try:
        commands = ["link set lo up", "link add br0 up type bridge", f"addr add {HOST}/24 dev br0"]
        for name in NODES:
            commands += [f"tuntap add tap-{name} mode tap", f"link set tap-{name} master br0 up"]
        run("ip", "-batch", "-", feed="\n".join(commands))
        yield
    finally:
        restore_netns(original)


@pytest.fixture
def nodes(image: Path, tmp_path: Path) -> Iterator[Mapping[str, Guest]]:
    """Start the cluster. Its settings are in ``tmp_path / "cluster"``."""
    cluster = tmp_path / "cluster"
    cluster.mkdir()
    with _private_network(), ExitStack() as stack:
        started = {}
        for number, name in enumerate(NODES, 1):
            run("mkfs.ext4", "-q", disk := str(tmp_path / f"{name}.img"), "512M")
            started[name] = guests.create_guest(
                image, name, tmp_path, taps={f"tap-{name}": f"{NET}.{number}/24"}, disks=[disk],
                shares=[(str(cluster), "/cluster"), (str(ROOT / "tests"), "/harness/tests")], memory=1024,
                preexec=_detach,
            )  # fmt: skip
            stack.callback(started[name].stop)
            started[name].start()
        run(
            *hasys_command(), "init", "--cluster", "arm", "--save-to", str(cluster), "--profile", "wan",
            "--node", f"n1={NET}.1", "--node", f"n2={NET}.2", "--witness", f"w={HOST}", timeout=TIMEOUT_SECONDS,
        )  # fmt: skip
        for settings in cluster.glob("*/node.yaml"):
            settings.write_text(yaml.safe_dump({**yaml.safe_load(settings.read_text()), "timing": TIMING}))
        with (cluster / "w/node.yaml").open("a") as file:
            file.write(f"runDir: {tmp_path}/w\n")
        witness = subprocess.Popen(
            [*PATIENT_HASYS, "store", "run", "--config", str(cluster / "w/node.yaml")],
            stdout=stack.enter_context((tmp_path / "w.log").open("wb")), stderr=subprocess.STDOUT,
            preexec_fn=_detach,
        )  # fmt: skip
        stack.enter_context(witness)
        stack.callback(witness.kill)
        for guest in started.values():
            _start_node(guest)
        yield started


def _start_node(guest: Guest) -> None:
    guest.wait_boot(1, TIMEOUT_SECONDS)
    name = guest.name
    script = f"""set -e
        mkdir /state/shared; cp -r /cluster/{name} /state; chmod 600 /state/{name}/*
        modprobe fuse
        cd /harness
        setsid {PYTHON} -m tests.e2e.vm.node /state/{name}/node.yaml '{" " * 200}' patient \
            >/dev/console 2>&1 </dev/null &
        uname -m
    """
    assert guest.sh(script, TIMEOUT_SECONDS).split() == ["aarch64"]
    _log(f"{name} has booted")


def _uses_fast_path(guest: Guest) -> bool:
    """Return whether the directory worker has loaded the extension. Nothing in a guest disables it."""
    command = "grep -l _native.abi3.so /proc/$(pgrep -of 'hasys[.]directories')/maps"
    return bool(guest.sh(command, TIMEOUT_SECONDS, check=False)[0] == 0)


def _connect() -> socket.socket | None:
    try:
        connection = socket.create_connection((VIP, PORT), timeout=5)
    except OSError:
        return None
    connection.settimeout(120)
    return connection


def _append(connection: socket.socket, numbers: Iterator[int], acknowledged: list[int]) -> list[int]:
    """Append the numbers until the connection ends, and return the numbers that the journal already contained."""
    with connection.makefile("rb") as replies:
        earlier = [int(line) for line in replies.read(int(replies.readline())).split()]
        with suppress(OSError):
            for number in numbers:
                connection.sendall(line := b"%d\n" % number)
                if replies.readline() != line:
                    break
                acknowledged.append(number)
    return earlier


@proves("K6")
def test_power_loss_loses_no_acknowledged_write(nodes: Mapping[str, Guest], tmp_path: Path) -> None:
    def hasys(*args: str) -> str:
        command = [*PATIENT_HASYS, "--context", str(tmp_path / "cluster/client/client.yaml"), *args]
        result = subprocess.run(command, input=MANIFEST, capture_output=True, text=True, check=False)
        return "" if result.returncode else result.stdout

    def find_redundant_active() -> str:
        (group,) = json.loads(hasys("status", "-o", "json") or "{}").get("groups") or [{}]
        _log(f"{group.get('phase')} on {group.get('active')}; redundant: {group.get('redundant')}")
        return str(group["active"]) if group.get("phase") == "Running" and group["redundant"] else ""

    until(lambda: hasys("apply", "-f", "-"), TIMEOUT_SECONDS, "the manifest to be accepted", every=10)
    _log("applied the manifest")
    active = nodes[until(find_redundant_active, TIMEOUT_SECONDS, "the group to be redundant", every=10)]
    (standby,) = (guest for guest in nodes.values() if guest is not active)
    assert _uses_fast_path(active)
    assert _uses_fast_path(standby)

    acknowledged: list[int] = []
    with ThreadPoolExecutor(1) as pool, until(_connect, TIMEOUT_SECONDS, "the server", every=1) as connection:
        writer = pool.submit(_append, connection, itertools.count(), acknowledged)
        try:
            until(lambda: len(acknowledged) >= WRITES or writer.done(), TIMEOUT_SECONDS, f"{WRITES} writes")
            assert not writer.done()
            active.power_cut()
            _log(f"cut the power of {active.name}")
            successor = until(_connect, TIMEOUT_SECONDS, "the server on the other node", every=1)
        finally:
            with suppress(OSError):
                connection.shutdown(socket.SHUT_RDWR)
    later: list[int] = []
    with successor:
        journal = _append(successor, iter([-1]), later)
    _log(f"{standby.name} serves {len(journal)} lines; {len(acknowledged)} were acknowledged")
    assert journal[: len(acknowledged)] == acknowledged
    assert later == [-1]
