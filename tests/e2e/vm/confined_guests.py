"""Guests with SELinux or AppArmor, in which hasys is installed in a virtual environment.

They run on User Mode Linux, or under QEMU where that does not boot. Both kernels have both security modules. The root
file system that other guests share with the host has no labels, so each of these has a labeled ext4 disk.
"""

import ctypes
import shutil
import signal
import sys
import tomllib
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from hasys.lab.lab import Lab  # noqa: TID251  # The process tracker cannot see into a guest.
from hasys.lab.machine import Spec
from hasys.lab.shell import run
from hasys.lab.switch import NETWORKS, port_name
from hasys.node.doctor.selinux import MODULE_FILE
from tests import ROOT
from tests.e2e.vm import uml
from tests.e2e.vm.guests import BOOT_TIMEOUT, IMAGE_DIR, NODES, accelerator, build_image
from tests.e2e.vm.servers import GuestMachine, in_switch_netns
from tests.e2e.vm.vmlab import image, qemu
from tests.e2e.vm.vmlab.bullseye import PYTHON, PYTHON_PREFIX

DIRECTORY = Path(f"{IMAGE_DIR}-confined")
DISK = DIRECTORY / "disk.img"
MODULE = ROOT / "packaging/selinux/hasys.cil"
RECIPE = image.Recipe(
    packages=(
        "systemd", "systemd-sysv", "udev", "dbus", "kmod", "python3", "iproute2", "nftables", "procps", "e2fsprogs",
        "util-linux", "psmisc", "attr", "selinux-policy-default", "policycoreutils", "selinux-utils", "auditd",
        "apparmor", "mariadb-server", "postgresql", "libnftables1",
    ),
)  # fmt: skip
_MEMORY_MIB = 1024
_PR_SET_PDEATHSIG = 1
_BUILD_TIMEOUT = 1200.0
_MASKED_UNITS = (
    "getty.target", "timers.target", "systemd-logind.service", "e2scrub_reap.service", "systemd-pstore.service",
    "selinux-autorelabel-mark.service", "proc-sys-fs-binfmt_misc.automount", "systemd-udev-trigger.service",
)  # fmt: skip
_FILES = {
    # This runs on the shared root. systemd loads the SELinux policy when it starts on the disk.
    "vml/disk-init": """#!/bin/sh
export PATH=/usr/sbin:/usr/bin
mount /dev/vda /mnt
for option in $(cat /proc/cmdline); do
    case $option in
        vml.name=*) echo "${option#*=}" >/mnt/etc/hostname
            printf '127.0.0.1 localhost\\n127.0.1.1 %s\\n' "${option#*=}" >/mnt/etc/hosts ;;
        vml.ip=*) number=0
            for address in $(echo "${option#*=}" | tr , ' '); do
                ip link set eth$number up
                ip addr add "$address" dev eth$number
                number=$((number + 1))
            done ;;
    esac
done
for directory in dev proc sys; do mount --move /$directory /mnt/$directory; done
cd /mnt
pivot_root . mnt
exec chroot . sh -c 'umount -l /mnt; exec /lib/systemd/systemd'
""",
    # The commands of a test run in the domain of an administrator's login.
    "etc/systemd/system/guest-agent.service": """[Service]
Environment=PATH=/usr/local/bin:/usr/sbin:/usr/bin HOME=/root
SELinuxContext=-unconfined_u:unconfined_r:unconfined_t:s0-s0:c0.c1023
ExecStart=/bin/sh -c 'python3 -SEB /vml/guest-agent.py'
KillMode=process
Restart=always
[Install]
WantedBy=multi-user.target
""",
    "etc/mysql/mariadb.conf.d/90-test.cnf": "[mariadbd]\nbind-address = 0.0.0.0\nskip-name-resolve\n"
    "innodb_log_file_size = 8M\ninnodb_buffer_pool_size_max = 256M\n",
    "etc/hosts": "",
}


def build_disk() -> None:
    """Install this checkout into the image, label every file, and write the disk that guests copy."""
    image.ensure(DIRECTORY, RECIPE)
    if not (DIRECTORY / uml.KERNEL).exists():  # The kernel and its modules are those of the other guests.
        build_image()
        run(
            "cp",
            "-an",
            str(IMAGE_DIR / "root/usr/lib/modules"),
            str(DIRECTORY / "root/usr/lib"),
            timeout=_BUILD_TIMEOUT,
        )
        (DIRECTORY / uml.KERNEL).symlink_to(IMAGE_DIR / uml.KERNEL)
    sources = [Path(__file__), MODULE, *(path for path in (ROOT / "hasys").rglob("*") if path.suffix in (".py", ".so"))]
    if not DISK.exists() or DISK.stat().st_mtime < max(path.stat().st_mtime for path in sources):
        _install_hasys(DIRECTORY / "root")
        _write_disk(DIRECTORY / "root")


def _install_hasys(root: Path) -> None:
    """Create the virtual environment /opt/hasys as pip would, and add the policy module to the policy store."""
    home = root / "opt/hasys"
    site = home / "lib" / PYTHON.name / "site-packages"
    if not (root / PYTHON.relative_to("/")).exists():
        shutil.rmtree(home, ignore_errors=True)
        dependencies = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["dependencies"]
        run(sys.executable, "-m", "pip", "install", "-q", f"--target={site}", *dependencies, timeout=_BUILD_TIMEOUT)
        run("cp", "-a", "--parents", str(PYTHON_PREFIX), str(root), timeout=_BUILD_TIMEOUT)
        run("chroot", str(root), str(PYTHON), "-m", "venv", "--without-pip", "/opt/hasys")
    run("cp", "-au", str(ROOT / "hasys"), str(site), timeout=_BUILD_TIMEOUT)
    run("chroot", str(root), str(PYTHON), "-m", "compileall", "-q", "/opt/hasys/lib", timeout=_BUILD_TIMEOUT)
    launcher = root / "usr/local/bin/hasys"
    launcher.write_text('#!/bin/sh\nexec /opt/hasys/bin/python -P -m hasys "$@"\n')
    launcher.chmod(0o755)
    module = home / MODULE_FILE
    if not module.exists() or module.read_bytes() != MODULE.read_bytes():
        run("install", "-D", "-m644", str(MODULE), f"{root}/{MODULE.name}")
        run("chroot", str(root), "semodule", "--noreload", "-i", f"/{MODULE.name}", timeout=_BUILD_TIMEOUT)
        module.parent.mkdir(parents=True, exist_ok=True)
        (root / MODULE.name).rename(module)


def _write_disk(root: Path) -> None:
    for name, text in _FILES.items():
        (root / name).write_text(text)
    (root / "vml/disk-init").chmod(0o755)
    (root / ".autorelabel").unlink(missing_ok=True)
    run("chroot", str(root), "systemctl", "enable", "guest-agent.service")
    run("chroot", str(root), "systemctl", "disable", "mariadb.service", "postgresql.service")
    run("chroot", str(root), "systemctl", "mask", *_MASKED_UNITS)
    policy = "/etc/selinux/default"
    label = f"setfiles -F -e /proc -c {policy}/policy/policy.* {policy}/contexts/files/file_contexts /"
    run("unshare", "-m", "chroot", str(root), "sh", "-ec", f"mount -t proc proc /proc; {label}", timeout=_BUILD_TIMEOUT)
    run("chroot", str(root), "setfattr", "-n", "security.selinux", "-v", "system_u:object_r:default_t:s0", "/proc")
    partial = DISK.with_suffix(".new")
    partial.unlink(missing_ok=True)
    run("mke2fs", "-q", "-t", "ext4", "-d", str(root), str(partial), "3G", timeout=_BUILD_TIMEOUT)
    partial.rename(DISK)


class _Guest(uml.Guest):
    """A guest that runs at normal priority, because these tests assert no timing."""

    def add_kernel_options(self, options: Sequence[str]) -> None:
        self._command += options

    def _prioritize(self, kernel: int) -> None:
        pass


class ConfinedMachine(GuestMachine):
    """A guest that boots from its own copy of the labeled disk."""

    def __init__(self, lab: ConfinedLab, spec: Spec) -> None:
        self.spec, self.name = spec, spec.name
        self.ports = [port_name(spec.name, n) for n in range(spec.networks)]
        self._switch = lab.switch
        disk = lab.record.data / f"{self.name}.img"
        run("cp", "--sparse=always", str(DISK), str(disk), timeout=_BUILD_TIMEOUT)
        for port, network in zip(self.ports, NETWORKS, strict=True):
            for line in (f"tuntap add {port} mode tap", f"link set {port} master {network} up"):
                run("ip", "-n", lab.switch.netns, *line.split())
        taps = {port: f"10.{77 + n}.0.{spec.host}/24" for n, port in enumerate(self.ports)}
        disks = [str(disk), self._create_disk(lab.record.data, "volume", 64 << 20)]
        run_dir, init, options = lab.record.data / "run", "/vml/disk-init", [f"security={lab.security}", "enforcing=1"]
        if uml.boots(DIRECTORY):
            self._guest = _Guest(DIRECTORY, spec.name, taps, disks, _MEMORY_MIB, run_dir, (), init, _end_with_parent)
            self._guest.add_kernel_options(options)
        else:
            self._guest = qemu.Guest(
                DIRECTORY, spec.name, run_dir, accelerator=accelerator(), taps=taps, disks=disks, memory=_MEMORY_MIB,
                init=init, preexec=_end_with_parent, kernel_options=options,
            )  # fmt: skip

    def power_on(self) -> None:
        """Start the guest without waiting for its boot."""
        with in_switch_netns(self._switch.netns):
            self._guest.start()

    def run(self, *argv: str, feed: str | None = None, timeout: float = 60.0) -> str:
        """Wait for the boot, then run a command and return its output. Raises :class:`LabError`."""
        self._guest.wait_boot(1, BOOT_TIMEOUT)
        return super().run(*argv, feed=feed, timeout=timeout)

    def sh(self, script: str, feed: str | None = None) -> str:
        """Run a shell script that stops at its first error, and return its output. Raises :class:`LabError`."""
        return self.run("sh", "-ec", script, feed=feed, timeout=2 * BOOT_TIMEOUT).strip()


class ConfinedLab(Lab):
    """A lab whose nodes are guests with a security module, which is ``selinux`` or ``apparmor``."""

    def __init__(self, security: str) -> None:
        super().__init__()
        self.security = security

    def power_on(self, name: str) -> None:
        if name in NODES:
            self.machines[name].power_on()
        else:
            super().power_on(name)

    def machine(self, name: str, host: int, boot: Sequence[str] = (), *, pid1: bool = False) -> Any:
        if name not in NODES:
            return super().machine(name, host, boot, pid1=pid1)
        guest: Any = ConfinedMachine(self, Spec(name, host))
        self.machines[name] = guest
        self.on_close(guest.reap)
        guest.power_on()
        return guest


def _end_with_parent() -> None:
    ctypes.CDLL(None).prctl(_PR_SET_PDEATHSIG, signal.SIGKILL)
