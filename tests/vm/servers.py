"""Servers of a lab (hasys.lab) that are guests: with systemd, DRBD, and disks that outlive a power cut.

Witness, client and everybody else of the lab are machines of namespaces, as ever.
"""

from __future__ import annotations

import os
import re
import shlex
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from hasys.lab import cluster
from hasys.lab.feed import Status
from hasys.lab.lab import Lab  # noqa: TID251  what judges processes sees none of a guest
from hasys.lab.machine import Spec
from hasys.lab.shell import LabError, enter_netns, run
from hasys.lab.switch import NETWORKS, port_name
from tests.vm.booted import FIRST, prepare
from tests.vm.guests import BOOT, BUILT, NODES, accelerator, built, leave_netns, new_guest

ROOM = 1 << 30
"""Bytes of the disk with all that a server keeps; few are written."""
VOLUME = 400 << 20
"""Bytes of the empty disk, /dev/vdb: a new MariaDB has 150 MB."""
MEMORY = 768
"""MiB."""
FEW_ADDRESSES = """[mariadbd]
innodb_buffer_pool_size_max = 256M
"""
"""By default MariaDB reserves 8 TiB of them, and a process of User Mode Linux has less."""


def furnish(packages: Sequence[str]) -> None:
    """As ``apt install`` on each server, before there is one: into the tree that they boot from. Nothing of it runs by
    itself."""
    built()
    root = BUILT / "root"
    done = root / "var/lib/dpkg/info"
    missing = [one for one in packages if not list(done.glob(f"{one}.list")) and not list(done.glob(f"{one}:*.list"))]
    if not missing:
        return
    for place in ("resolv.conf", "apt/apt.conf.d"):
        run("cp", "-aL", "--remove-destination", f"/etc/{place}", str((root / "etc" / place).parent))
    before = set((root / "etc/systemd/system").rglob("*"))
    install = f"apt-get -qq update && apt-get -qq install -y --no-install-recommends {' '.join(missing)}"
    run("chroot", str(root), "env", "DEBIAN_FRONTEND=noninteractive", "sh", "-c", f"{install} && apt-get clean",
        timeout=600)  # fmt: skip
    if (settings := root / "etc/mysql/mariadb.conf.d").is_dir():
        (settings / "90-addresses.cnf").write_text(FEW_ADDRESSES)
    for link in set((root / "etc/systemd/system").rglob("*")) - before:
        if link.is_symlink():
            link.unlink()


class Server:
    """A guest in the place of a :class:`hasys.lab.machine.Machine`."""

    def __init__(self, lab: Servers, spec: Spec) -> None:
        self.spec, self.name = spec, spec.name
        self.ports = [port_name(spec.name, n) for n in range(spec.networks)]
        self._switch = lab.switch
        self._folder = lab.record.data / "cluster"
        disks = [self._disk(lab.record.data, "own", ROOM), self._disk(lab.record.data, "volume", lab.volume)]
        run("mkfs.ext4", "-q", "-F", disks[0])
        for port, network in zip(self.ports, NETWORKS, strict=True):
            for line in (f"tuntap add {port} mode tap", f"link set {port} master {network} up"):
                run("ip", "-n", lab.switch.netns, *line.split())
        wires = {port: f"10.{77 + n}.0.{spec.host}/24" for n, port in enumerate(self.ports)}
        light = accelerator() != "kvm"
        self._guest = new_guest(spec.name, wires, disks, MEMORY, lab.record.data, FIRST, light=light)

    def _disk(self, data: Path, use: str, size: int) -> str:
        image = data / f"{self.name}-{use}.img"
        with image.open("wb") as file:
            file.truncate(size)
        return str(image)

    @property
    def on(self) -> bool:
        return self._guest.proc is not None and self._guest.proc.poll() is None

    def power_on(self) -> None:
        """Returns when systemd has started everything."""
        with _within(self._switch.netns):
            self._guest.start()
        self._guest.wait_boot(1, BOOT)
        self._guest.sh("systemctl is-system-running --wait", timeout=BOOT, check=False)
        self.run("sh", "-c", f"mkdir -p {self._folder} && cp -an /cluster/. {self._folder}")

    def power_off(self) -> None:
        self._guest.power_cut()

    def reap(self) -> None:
        """The lab is over."""
        self._guest.stop()

    def cable(self, plugged: bool) -> None:
        self._switch.carrier(self.ports, up=plugged)

    def run(self, *argv: str, feed: str | None = None, timeout: float = 60.0) -> str:
        """Raises :class:`LabError`."""
        code, said = self._guest.sh(shlex.join(argv), timeout=timeout, check=False, stdin=feed or "")
        if code:
            raise LabError(f"{self.name}: {shlex.join(argv)[:300]}: exit {code}: {said.strip()[-3000:]}")
        return str(said)

    def kill(self, role: str) -> None:
        """Every process of a program, or with a title that begins so. Raises :class:`LabError` if none runs."""
        name = re.escape(role)
        self.run("pkill", "-KILL", "-f", f"^{name}" if " " in role else f"^([^ ]*/)?{name}( |$)")

    def tail(self, lines: int = 20) -> str:
        return str(self._guest.sh(f"journalctl -q --no-pager -n {lines}", check=False)[1]) if self.on else "it is off"


class Servers(Lab):
    """A lab whose nodes are guests."""

    def __init__(self, volume: int = VOLUME) -> None:
        """``volume`` is the size of each server's empty disk, in bytes."""
        prepare(BUILT / "root")
        super().__init__()
        self.volume = volume

    def power_on(self, name: str) -> None:
        if name in NODES:  # A guest has no network namespace whose addresses could be followed.
            self.machines[name].power_on()
        else:
            super().power_on(name)

    def machine(self, name: str, host: int, boot: Sequence[str] = (), *, pid1: bool = False) -> Any:
        if name not in NODES:
            return super().machine(name, host, boot, pid1=pid1)
        self.machines[name] = server = Server(self, Spec(name, host))
        self.on_close(server.reap)
        server.power_on()
        return server


class Cluster(cluster.Cluster):  # noqa: TID251  as above
    """Its nodes take their time to boot."""

    def wait_ready(self, timeout: float = BOOT) -> Status:
        return super().wait_ready(max(timeout, BOOT))


@contextmanager
def _within(netns: str) -> Iterator[None]:
    """What starts meanwhile is in that network namespace."""
    before = os.open("/proc/thread-self/ns/net", os.O_RDONLY | os.O_CLOEXEC)
    enter_netns(netns)
    try:
        yield
    finally:
        leave_netns(before)
