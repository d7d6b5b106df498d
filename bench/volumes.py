"""Compare a replicated directory with a DRBD volume, in two guests and in the same run.

    python -m bench.volumes [--rounds 5] [--only fdatasync] [--mode WriteBack] [--json FILE]

Requires root, QEMU and the packages of ``make vm-test``. Each guest has two disks of the same kind. On the first, DRBD
8.4 replicates an ext4 file system with protocol C. The second holds the directory that hasys replicates, and a
plain one. Both replicate over the guests' only network.

One guest writes to the three in turn. The ratio is the median over all rounds, and the absolute values are the best of
any round. Without KVM the guests are emulated, which makes instructions about ten times slower but does not slow the
disks.
"""

import argparse
import json
import os
import shlex
import socket
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from statistics import median

from bench.directories import MIB, create_rate, sequential_write_rate, synced_write_rate
from bench.failover import describe_host, format_table
from bench.replication import MODES
from hasys.directories import control_protocol
from hasys.directories.paths import control_socket_path
from hasys.lab.shell import run, until
from hasys.model.in_sync_set import initial_set
from hasys.util.files import create_and_sync_file
from tests import ROOT
from tests.e2e.vm.drbd_guests import DrbdEnv
from tests.e2e.vm.guests import NET, NODES, READY_TIMEOUT, SLOW_TIMEOUT, VmEnv, missing_prerequisite
from tests.support.certs import make_ca
from tests.support.directories import environment as directories
from tests.support.directories.environment import GROUP, FakeStore, Node

DISK_MIB = 512
"""The size of each disk."""
DRBD_PATH, HASYS_PATH = "/srv/drbd", "/srv/hasys/data"
PLAIN_PATH = "/srv/hasys"
IMAGE_BYTES = 64 * MIB
RUN_DIR = Path("/run/copies")
REPLICATION_PORT, AGENT_PORT = 7500, 7501
"""The ports of a guest. Other replicas connect to the first, and the simulated agent to the second."""
LISTENER_SCRIPT = """
import sys, anyio
from pathlib import Path
from hasys.directories.replication_listener import ReplicationListener
anyio.run(ReplicationListener(Path(sys.argv[1])).serve, [sys.argv[2]], int(sys.argv[3]))
"""


def image_write_rate(directory: str, size: int, step: int, count: int, flush_interval: int) -> float:
    """Write to an allocated disk image as QEMU does with the cache ``writeback``, and return the writes per second."""
    path, block = Path(directory, "image"), os.urandom(size)
    if not path.exists():
        create_and_sync_file(path, os.urandom(MIB) * (IMAGE_BYTES // MIB))
    with path.open("r+b") as image:
        started = time.perf_counter()
        for number in range(count):
            os.pwrite(image.fileno(), block, number * step % (IMAGE_BYTES - size))
            if (number + 1) % flush_interval == 0:
                os.fdatasync(image.fileno())
        return count / (time.perf_counter() - started)


WORKLOADS: dict[str, tuple[str, Callable[[str], float]]] = {
    "4 KiB, each with fdatasync": ("/s", lambda d: synced_write_rate(d, 1, 150)),
    "4 KiB, each with fdatasync, 8 writers": ("/s", lambda d: synced_write_rate(d, 8, 100)),
    "new small files, without fsync": ("/s", lambda d: create_rate(d, 300)),
    "128 KiB, fsync after 32 MiB": ("MB/s", lambda d: sequential_write_rate(d, 128 << 10, 32 * MIB, synced=True) / 1e6),
    "1 MiB, fsync after 32 MiB": ("MB/s", lambda d: sequential_write_rate(d, MIB, 32 * MIB, synced=True) / 1e6),
    "image, commit": ("/s", lambda d: image_write_rate(d, 4 << 10, 68 << 10, 150, 1)),
    "image, checkpoint": ("/s", lambda d: image_write_rate(d, 16 << 10, 272 << 10, 192, 64)),
    "image, stream": ("/s", lambda d: image_write_rate(d, MIB, MIB, 32, 32)),
}


class VolumeGuests(DrbdEnv):
    """Two guests, each with a backing disk for DRBD and a disk for a replicated directory."""

    def _create_disks(self, name: str) -> list[str]:
        disks = VmEnv._create_disks(self, name)
        for product in ("drbd", "hasys"):
            disk = self.directory / f"{name}-{product}.img"
            with disk.open("wb") as file:
                file.truncate(DISK_MIB << 20)
            disks.append(str(disk))
        run("mkfs.ext4", "-q", "-F", "-E", "lazy_itable_init=0", disks[-1])
        return disks

    def set_up_volume(self) -> None:
        """Create the DRBD volume on both nodes, skipping the initial sync, and mount it on n1."""
        for name in NODES:
            self.create_resource(name)
        self.wait_disks("n1", "Inconsistent/Inconsistent")
        self.sh("n1", "drbdadm new-current-uuid --clear-bitmap r0/0 2>&1")
        self.wait_disks("n1", "UpToDate/UpToDate")
        mkfs = "mkfs.ext4 -q -E lazy_itable_init=0 /dev/drbd0"
        self.sh("n1", f"drbdadm primary r0 && {mkfs} && mkdir -p {DRBD_PATH} && mount /dev/drbd0 {DRBD_PATH}")

    def set_up_directory(self, mode: str = "WriteThrough") -> None:
        """Start the replicated directory on both nodes with n1 as the primary, and wait until both are in sync."""
        store, ca = FakeStore(), make_ca()
        nodes = [GuestNode(self, name, self.directory / "cluster" / name, store, ca) for name in NODES]
        store.replica_set = initial_set(dict.fromkeys(NODES), NODES[0])
        for node in nodes:
            assert node.settings is not None
            node.settings = replace(node.settings, write_back=("data",) if mode == "WriteBack" else ())
            node.start()
        nodes[0].promote()
        until(
            lambda: dict(store.replica_set.members) == {node.name: node.state.life for node in nodes},
            READY_TIMEOUT,
            "two copies",
        )


class GuestNode(Node):
    """A replica whose worker runs in a guest, while its simulated agent runs in this process."""

    def __init__(self, guests: VolumeGuests, name: str, directory: Path, store: FakeStore, issuer: object) -> None:
        super().__init__(name, directory, store, issuer, REPLICATION_PORT)  # type: ignore[arg-type]
        self._guests = guests
        peers = {
            other: control_protocol.Peer((f"{NET}.{n}",), REPLICATION_PORT)
            for n, other in enumerate(NODES, 1)
            if other != name
        }
        self._address = f"{NET}.{NODES.index(name) + 1}"
        ca, certificate, key = (
            f"/cluster/{file.relative_to(directory.parent)}"
            for file in (self._tls_files.ca, self._tls_files.certificate, self._tls_files.key)
        )
        replicated = (control_protocol.Directory("data", HASYS_PATH),)
        self.settings = control_protocol.Settings(
            "cluster/shop", GROUP, name, replicated, peers, ca, certificate, key, str(RUN_DIR / "lib"),
            loss_timeout=SLOW_TIMEOUT, slow_timeout=SLOW_TIMEOUT,
        )  # fmt: skip

    def launch(self) -> None:
        self._guests.sh(
            self.name, f"modprobe fuse; mkdir -p /srv/hasys {RUN_DIR}; mount /dev/vdc /srv/hasys; mkdir -p {HASYS_PATH}"
        )
        socket_path = control_socket_path(RUN_DIR, GROUP)
        for argv in (
            [sys.executable, "-m", "hasys.directories", "--run-dir", str(RUN_DIR), "--group", GROUP],
            [sys.executable, "-c", LISTENER_SCRIPT, str(RUN_DIR), self._address, str(REPLICATION_PORT)],
            ["socat", f"TCP-LISTEN:{AGENT_PORT},reuseaddr", f"UNIX-CONNECT:{socket_path}"],
        ):
            if argv[0] == "socat":
                self._guests.sh(self.name, f"until test -S {socket_path}; do sleep 0.5; done")
            self._guests.sh(self.name, f"cd {ROOT}; setsid {shlex.join(argv)} >>/run/told 2>&1 </dev/null &")
        self.connect_agent()

    def connect_agent(self) -> None:
        sockets: list[socket.socket] = []

        def try_connect() -> bool:
            with suppress(OSError):
                sockets.append(socket.create_connection((self._address, AGENT_PORT), timeout=SLOW_TIMEOUT))
            return bool(sockets)

        until(try_connect, SLOW_TIMEOUT, f"the worker of {self.name}", every=0.5)
        sockets[0].settimeout(None)
        self._socket = sockets[0]
        threading.Thread(target=self._listen, args=(sockets[0],), daemon=True).start()
        assert self.settings is not None
        self.send(self.settings)


def run_workloads(rounds: int, only: str) -> dict[str, list[dict[str, float]]]:
    """Run the workloads inside a guest and return the results of each round."""
    targets = {"hasys": HASYS_PATH, "DRBD": DRBD_PATH, "plain": PLAIN_PATH}
    return {
        workload: [{name: measure(path) for name, path in targets.items()} for _ in range(rounds)]
        for workload, (_, measure) in WORKLOADS.items()
        if only in workload
    }


def main(arguments: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--only", default="", help="loads whose name has this")
    parser.add_argument("--mode", choices=MODES, default="WriteThrough")
    parser.add_argument("--json", type=Path)
    parser.add_argument("--inside", action="store_true", help=argparse.SUPPRESS)
    args = parser.parse_args(arguments)
    if args.inside:
        print(json.dumps(run_workloads(args.rounds, args.only)))
        return 0
    if missing_requirement := missing_prerequisite():
        sys.exit(missing_requirement)
    directories.TIMEOUT_SECONDS = READY_TIMEOUT
    with tempfile.TemporaryDirectory() as directory:
        guests = VolumeGuests(Path(directory))
        try:
            for name in NODES:
                guests.guests[name].start()
            for name in NODES:
                guests.wait_boot(name)
            guests.set_up_directory(args.mode)
            guests.set_up_volume()
            command = (
                f"cd {ROOT} && {sys.executable} -m bench.volumes --inside --rounds {args.rounds} --only '{args.only}'"
            )
            output = str(guests.guests["n1"].sh(command, timeout=1800))
        finally:
            guests.close()
    rows, results = [], json.loads(output.splitlines()[-1])
    for workload, rounds in results.items():
        best = {name: max(sample[name] for sample in rounds) for name in rounds[0]}
        ratio = median(sample["hasys"] / sample["DRBD"] for sample in rounds)
        rows.append((workload, WORKLOADS[workload][0], *(f"{rate:,.1f}" for rate in best.values()), f"{ratio:.2f}"))
    print(describe_host())
    print(format_table(("writes", "unit", "hasys", "DRBD", "plain", "hasys/DRBD"), rows))
    if args.json:
        args.json.write_text(json.dumps(results, indent=2))
    return 0


if __name__ == "__main__":
    sys.exit(main())
