"""A replicated directory beside a volume of DRBD: two guests, one run (root, QEMU, the packages of ``make vm-test``).

    python -m bench.volumes [--rounds 5] [--only fdatasync] [--json FILE]

Both guests have two disks of the same kind. On one DRBD 8.4 keeps an ext4 the same, by protocol C; on the other one
lies the directory that hasys keeps the same. Both go over the guests' one network. One guest writes to them in turn:
the ratio is the median of the rounds, the figures are the best of them. Without KVM the guests are emulated, which
makes each instruction about ten times slower, but not the disks.
"""

from __future__ import annotations

import argparse
import json
import shlex
import socket
import sys
import tempfile
import threading
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path
from statistics import median

from bench.directories import MIB, commits, write
from bench.failover import machine_line, table
from hasys.directories import talk
from hasys.lab.shell import run, until
from hasys.model.copyset import formed
from tests.certs import make_ca
from tests.directories import stage as directories
from tests.directories.stage import GROUP, Node, Store
from tests.vm.guests import NET, NODES, READY, ROOT, SLOW, Stage, missing
from tests.vm.test_drbd import Replicated

DISK = 512
"""MiB of each disk."""
DRBD, HASYS = "/srv/drbd", "/srv/hasys/data"
RUN = Path("/run/copies")
COPIES, AGENT = 7500, 7501
"""Ports of a guest: where other copies connect to, and who speaks to its worker as an agent does."""
DOOR = """
import sys, anyio
from pathlib import Path
from hasys.directories.door import Doorman
anyio.run(Doorman(Path(sys.argv[1])).serve, [sys.argv[2]], int(sys.argv[3]))
"""
LOADS: dict[str, tuple[str, Callable[[str], float]]] = {
    "4 KiB, each with fdatasync": ("/s", lambda d: commits(d, 1, 150)),
    "128 KiB, fsync after 32 MiB": ("MB/s", lambda d: write(d, 128 << 10, 32 * MIB, synced=True) / 1e6),
    "1 MiB, fsync after 32 MiB": ("MB/s", lambda d: write(d, MIB, 32 * MIB, synced=True) / 1e6),
}


class Guests(Replicated):
    """Each with a disk below DRBD, and one for a replicated directory."""

    def _disks(self, name: str) -> list[str]:
        disks = Stage._disks(self, name)
        for what in ("drbd", "hasys"):
            disk = self.folder / f"{name}-{what}.img"
            with disk.open("wb") as file:
                file.truncate(DISK << 20)
            disks.append(str(disk))
        run("mkfs.ext4", "-q", "-F", "-E", "lazy_itable_init=0", disks[-1])
        return disks

    def whole_volume(self) -> None:
        """On both nodes, equal without a first copy; mounted on n1."""
        for name in NODES:
            self.create(name)
        self.wait_disks("n1", "Inconsistent/Inconsistent")
        self.sh("n1", "drbdadm new-current-uuid --clear-bitmap r0/0 2>&1")
        self.wait_disks("n1", "UpToDate/UpToDate")
        made = "mkfs.ext4 -q -E lazy_itable_init=0 /dev/drbd0"
        self.sh("n1", f"drbdadm primary r0 && {made} && mkdir -p {DRBD} && mount /dev/drbd0 {DRBD}")

    def whole_directory(self) -> None:
        """On both nodes, in step; n1 writes."""
        store, authority = Store(), make_ca()
        nodes = [There(self, name, self.folder / "cluster" / name, store, authority) for name in NODES]
        store.copies = formed(dict.fromkeys(NODES), NODES[0])
        for node in nodes:
            node.start()
        nodes[0].write()
        until(
            lambda: dict(store.copies.members) == {node.name: node.state.life for node in nodes}, READY, "two copies"
        )  # fmt: skip


class There(Node):
    """A copy in a guest: its worker runs there, its agent here."""

    def __init__(self, guests: Guests, name: str, folder: Path, store: Store, authority: object) -> None:
        super().__init__(name, folder, store, authority, COPIES)  # type: ignore[arg-type]
        self._guests = guests
        peers = {other: talk.Peer((f"{NET}.{n}",), COPIES) for n, other in enumerate(NODES, 1) if other != name}
        self._address = f"{NET}.{NODES.index(name) + 1}"
        ca, certificate, key = (
            f"/cluster/{file.relative_to(folder.parent)}"
            for file in (self._files.ca, self._files.certificate, self._files.key)
        )
        own = (talk.Directory("data", HASYS),)
        self.settings = talk.Settings(
            "cluster/shop", GROUP, name, own, peers, ca, certificate, key, str(RUN / "lib"),
            loss_timeout=SLOW, slow_timeout=SLOW,
        )  # fmt: skip

    def launch(self) -> None:
        self._guests.sh(
            self.name, f"modprobe fuse; mkdir -p /srv/hasys {RUN}; mount /dev/vdc /srv/hasys; mkdir -p {HASYS}"
        )
        talking = talk.talk_socket(RUN, GROUP)
        for words in (
            [sys.executable, "-m", "hasys.directories", "--run-dir", str(RUN), "--group", GROUP],
            [sys.executable, "-c", DOOR, str(RUN), self._address, str(COPIES)],
            ["socat", f"TCP-LISTEN:{AGENT},reuseaddr", f"UNIX-CONNECT:{talking}"],
        ):
            if words[0] == "socat":
                self._guests.sh(self.name, f"until test -S {talking}; do sleep 0.5; done")
            self._guests.sh(self.name, f"cd {ROOT}; setsid {shlex.join(words)} >>/run/told 2>&1 </dev/null &")
        self.connect()

    def connect(self) -> None:
        found: list[socket.socket] = []

        def reached() -> bool:
            with suppress(OSError):
                found.append(socket.create_connection((self._address, AGENT), timeout=SLOW))
            return bool(found)

        until(reached, SLOW, f"the worker of {self.name}", every=0.5)
        found[0].settimeout(None)
        self._socket = found[0]
        threading.Thread(target=self._listen, args=(found[0],), daemon=True).start()
        assert self.settings is not None
        self.say(self.settings)


def inside(rounds: int, only: str) -> dict[str, list[dict[str, float]]]:
    """In a guest: what each load comes to, round by round."""
    places = {"hasys": HASYS, "DRBD": DRBD}
    return {
        load: [{name: one(place) for name, place in places.items()} for _ in range(rounds)]
        for load, (_, one) in LOADS.items()
        if only in load
    }


def main(arguments: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--only", default="", help="loads whose name has this")
    parser.add_argument("--json", type=Path)
    parser.add_argument("--inside", action="store_true", help=argparse.SUPPRESS)
    args = parser.parse_args(arguments)
    if args.inside:
        print(json.dumps(inside(args.rounds, args.only)))
        return 0
    if lack := missing():
        sys.exit(lack)
    directories.PATIENCE = READY
    with tempfile.TemporaryDirectory() as folder:
        guests = Guests(Path(folder))
        try:
            for name in NODES:
                guests.guests[name].start()
            for name in NODES:
                guests.wait_boot(name)
            guests.whole_directory()
            guests.whole_volume()
            ask = f"cd {ROOT} && {sys.executable} -m bench.volumes --inside --rounds {args.rounds} --only '{args.only}'"
            said = str(guests.guests["n1"].sh(ask, timeout=1800))
        finally:
            guests.close()
    rows, found = [], json.loads(said.splitlines()[-1])
    for load, rounds in found.items():
        best = {name: max(one[name] for one in rounds) for name in rounds[0]}
        ratio = median(one["hasys"] / one["DRBD"] for one in rounds)
        rows.append((load, LOADS[load][0], f"{best['hasys']:,.1f}", f"{best['DRBD']:,.1f}", f"{ratio:.2f}"))
    print(machine_line())
    print(table(("writes", "unit", "hasys", "DRBD", "hasys/DRBD"), rows))
    if args.json:
        args.json.write_text(json.dumps(found, indent=2))
    return 0


if __name__ == "__main__":
    sys.exit(main())
