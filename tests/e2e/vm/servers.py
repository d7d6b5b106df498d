"""A lab (hasys.lab) whose nodes are guests, with systemd, DRBD, and disks that survive a power cut.

The witness, the client and all other machines are ordinary namespace machines.
"""

import os
import re
import shlex
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from hasys.lab import cluster
from hasys.lab.feed import Status
from hasys.lab.lab import Lab  # noqa: TID251  # The process tracker cannot see into a guest.
from hasys.lab.machine import Spec
from hasys.lab.shell import LabError, enter_netns, run
from hasys.lab.switch import NETWORKS, port_name
from tests.e2e.vm.guests import BOOT_TIMEOUT, IMAGE_DIR, NODES, build_image, create_guest, restore_netns, should_use_uml
from tests.e2e.vm.systemd_guests import INIT_PROGRAM, install_systemd_init
from tests.e2e.vm.vmlab import qemu

STATE_DISK_BYTES = 1 << 30
"""The size of the disk that holds the persistent state of a server. Little of it is written."""
VOLUME_BYTES = 400 << 20
"""The size of the empty disk /dev/vdb. A new MariaDB needs 150 MB."""
MEMORY_MIB = 768
"""The memory of each guest."""
MARIADB_CONFIG = """[mariadbd]
innodb_buffer_pool_size_max = 256M
"""
"""By default, MariaDB reserves 8 TiB of address space, which is more than a User Mode Linux process has."""


def install_packages(packages: Sequence[str]) -> None:
    """Install packages into the root file system that the guests will boot from, without enabling their services."""
    build_image()
    root = IMAGE_DIR / "root"
    dpkg_info = root / "var/lib/dpkg/info"
    missing = [
        package
        for package in packages
        if not list(dpkg_info.glob(f"{package}.list")) and not list(dpkg_info.glob(f"{package}:*.list"))
    ]
    if not missing:
        return
    for path in ("resolv.conf", "apt/apt.conf.d"):
        run("cp", "-aL", "--remove-destination", f"/etc/{path}", str((root / "etc" / path).parent))
    units_before = set((root / "etc/systemd/system").rglob("*"))
    install = f"apt-get -qq update && apt-get -qq install -y --no-install-recommends {' '.join(missing)}"
    run("chroot", str(root), "env", "DEBIAN_FRONTEND=noninteractive", "sh", "-c", f"{install} && apt-get clean",
        timeout=600)  # fmt: skip
    if (settings := root / "etc/mysql/mariadb.conf.d").is_dir():
        (settings / "90-addresses.cnf").write_text(MARIADB_CONFIG)
    for link in set((root / "etc/systemd/system").rglob("*")) - units_before:
        if link.is_symlink():
            link.unlink()


class GuestMachine:
    """A guest that substitutes for a :class:`hasys.lab.machine.Machine`."""

    def __init__(self, lab: GuestLab, spec: Spec) -> None:
        self.spec, self.name = spec, spec.name
        self.ports = [port_name(spec.name, n) for n in range(spec.networks)]
        self._switch = lab.switch
        self._config_dir = lab.record.data / "cluster"
        disks = [
            self._create_disk(lab.record.data, "own", STATE_DISK_BYTES),
            self._create_disk(lab.record.data, "volume", lab.volume),
        ]
        run("mkfs.ext4", "-q", "-F", disks[0])
        for port, network in zip(self.ports, NETWORKS, strict=True):
            for line in (f"tuntap add {port} mode tap", f"link set {port} master {network} up"):
                run("ip", "-n", lab.switch.netns, *line.split())
        taps = {port: f"10.{77 + n}.0.{spec.host}/24" for n, port in enumerate(self.ports)}
        use_uml = should_use_uml()
        self._guest = create_guest(spec.name, taps, disks, MEMORY_MIB, lab.record.data, INIT_PROGRAM, use_uml=use_uml)

    def _create_disk(self, data: Path, purpose: str, size: int) -> str:
        image = data / f"{self.name}-{purpose}.img"
        with image.open("wb") as file:
            file.truncate(size)
        return str(image)

    @property
    def on(self) -> bool:
        return self._guest.proc is not None and self._guest.proc.poll() is None

    def mac(self, network: int = 0) -> str:
        return qemu.mac(self.name, network)

    def power_on(self) -> None:
        """Boot the guest, and wait until systemd has started all units."""
        with in_switch_netns(self._switch.netns):
            self._guest.start()
        self._guest.wait_boot(1, BOOT_TIMEOUT)
        self._guest.sh("systemctl is-system-running --wait", timeout=BOOT_TIMEOUT, check=False)
        self.run("sh", "-c", f"mkdir -p {self._config_dir} && cp -an /cluster/. {self._config_dir}")

    def power_off(self) -> None:
        self._guest.power_cut()

    def reap(self) -> None:
        """Stop the guest when the lab is closed."""
        self._guest.stop()

    def cable(self, plugged: bool) -> None:
        self._switch.carrier(self.ports, up=plugged)

    def run(self, *argv: str, feed: str | None = None, timeout: float = 60.0) -> str:
        """Run a command in the guest and return its output. Raises :class:`LabError`."""
        code, output = self._guest.sh(shlex.join(argv), timeout=timeout, check=False, stdin=feed or "")
        if code:
            raise LabError(f"{self.name}: {shlex.join(argv)[:300]}: exit {code}: {output.strip()[-3000:]}")
        return str(output)

    def kill(self, role: str) -> None:
        """Kill every process of a program, or whose title starts with ``role``.

        Raises :class:`LabError` if none runs.
        """
        name = re.escape(role)
        self.run("pkill", "-KILL", "-f", f"^{name}" if " " in role else f"^([^ ]*/)?{name}( |$)")

    def tail(self, lines: int = 20) -> str:
        return str(self._guest.sh(f"journalctl -q --no-pager -n {lines}", check=False)[1]) if self.on else "it is off"


class GuestLab(Lab):
    """A lab whose nodes are guests."""

    def __init__(self, volume: int = VOLUME_BYTES) -> None:
        """``volume`` is the size of each server's empty disk, in bytes."""
        install_systemd_init(IMAGE_DIR / "root")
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
        self.machines[name] = server = GuestMachine(self, Spec(name, host))
        self.on_close(server.reap)
        server.power_on()
        return server


class GuestCluster(cluster.Cluster):  # noqa: TID251  # The process tracker cannot see into a guest.
    """A cluster that allows its nodes the boot time of a guest."""

    def wait_ready(self, timeout: float = BOOT_TIMEOUT) -> Status:
        return super().wait_ready(max(timeout, BOOT_TIMEOUT))


@contextmanager
def in_switch_netns(netns: str) -> Iterator[None]:
    """Enter a network namespace for the duration of the block, so that new processes start in it."""
    original_netns = os.open("/proc/thread-self/ns/net", os.O_RDONLY | os.O_CLOEXEC)
    enter_netns(netns)
    try:
        yield
    finally:
        restore_netns(original_netns)
