"""Machines of the lab with a file system of their own: a Debian that has never seen hasys, with systemd as process 1.

Nothing of this computer's files is to be seen there, and what is written stays on the machine's disk. What a person
types runs as in a shell of root, with nothing of this process's environment.
"""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path

from hasys.lab.shell import LabError, until
from tests.lab.watched import Lab

PATH = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
_BOOT_SCRIPT = f"""
set -e
root=$1 disk=$2 shared=$3
mkdir -p "$disk/root" "$disk/work"
ip addr flush dev eth0 scope global
mount -t overlay overlay -o "lowerdir=$root,upperdir=$disk/files,workdir=$disk/work" "$disk/root"
cd "$disk/root"
mount -t proc proc proc
for tree in kernel vm fs; do
  mount --bind proc/sys/$tree proc/sys/$tree
  mount -o remount,bind,ro proc/sys/$tree
done
[ ! -e proc/sysrq-trigger ] || mount --bind /dev/null proc/sysrq-trigger
mount --rbind /sys sys
mount -o remount,bind,ro sys
mount -t tmpfs -o mode=755 tmpfs run
mount -t tmpfs -o mode=755 tmpfs dev
mkdir dev/pts dev/shm
mount -t devpts -o newinstance,ptmxmode=0666,mode=620,gid=5 devpts dev/pts
ln -s pts/ptmx dev/ptmx
ln -s /proc/self/fd dev/fd
ln -s /proc/self/fd/0 dev/stdin
ln -s /proc/self/fd/1 dev/stdout
ln -s /proc/self/fd/2 dev/stderr
for device in null zero full random urandom tty; do cp -a /dev/$device dev/$device; done
[ -z "$shared" ] || cp -a "$shared" dev/sdb
pivot_root . mnt
umount -l /mnt
exec env -i container=lab {PATH} /lib/systemd/systemd --show-status=no
"""
"""PID 1 of a machine. Arguments: the root that all share, the machine's own disk, and the device that is its /dev/sdb,
if any. The settings of the one kernel below all machines are not theirs to change, its network's are."""

ROOT_SHELL = ("env", "-i", "HOME=/root", "USER=root", "LANG=C.UTF-8", "TERM=xterm", PATH, "bash", "-c")
DEFAULT_ANSWERS = "\n" * 20
"""Whoever types takes what each question proposes."""
BOOT_TIMEOUT_SECONDS = 60.0
"""Seconds; far above what it takes."""
COMMAND_TIMEOUT_SECONDS = 600.0
"""Seconds for what somebody types: installing on a busy computer."""


@dataclass(frozen=True, slots=True)
class CommandResult:
    """What came of a line that somebody typed."""

    status: int
    output: str


class BareMachine:
    """One machine that a new user has before them."""

    def __init__(self, lab: Lab, name: str, host: int, root: Path | str, address: str, shared_device: str = "") -> None:
        """``root``: what it finds on its disk; several layers with a colon in between. ``address``: what its installer
        was told, with the prefix. ``shared_device``: the device that is its /dev/sdb."""
        self.lab, self.name = lab, name
        self.disk = lab.record.data / name
        self._write_file("etc/hostname", f"{name}\n")
        self._write_file("etc/hosts", f"127.0.0.1 localhost\n127.0.1.1 {name}\n")
        interface = f"auto lo\niface lo inet loopback\n\nauto eth0\niface eth0 inet static\n  address {address}\n"
        self._write_file("etc/network/interfaces", interface)
        boot = ("sh", "-c", _BOOT_SCRIPT, "boot", str(root), str(self.disk), shared_device)
        self.machine = lab.machine(name, host, boot, pid1=True)
        self._shared_device = shared_device
        self._register_device()

    def _register_device(self) -> None:
        """Tell who looks that no two use it (hasys/lab/holders.py); at a boot the lab must not put it in its place."""
        if self._shared_device:
            self.machine.devices["/dev/sdb"] = self._shared_device

    def _write_file(self, file: str, text: str) -> None:
        path = self.disk / "files" / file
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)

    def wait_booted(self) -> None:
        """Until a person could log in."""
        try:
            until(self._is_booted, BOOT_TIMEOUT_SECONDS, f"{self.name} to boot", every=0.2)
        except TimeoutError as e:
            raise TimeoutError(f"{e}:\n{self.machine.tail()}") from None

    def _is_booted(self) -> bool:
        try:
            return self.run("systemctl is-system-running", check=False).output.strip() in ("running", "degraded")
        except LabError:
            return False

    def run(self, command: str, *, check: bool = True) -> CommandResult:
        """Type a line at the prompt of root, and Enter at its questions. Raises :class:`AssertionError` if it fails."""
        transcript = self.machine.run(
            *ROOT_SHELL, f'cd; ({command}) 2>&1; echo "\n$?"', feed=DEFAULT_ANSWERS, timeout=COMMAND_TIMEOUT_SECONDS
        )
        output, _, status = transcript.removesuffix("\n").rpartition("\n")
        result = CommandResult(int(status), output.removesuffix("\n"))
        assert not check or result.status == 0, (
            f"{self.name}# {command}\n{result.output}\n(exit status {result.status})"
        )
        return result

    def power_off(self) -> None:
        """Pull the plug."""
        self.lab.power_off(self.name)

    def power_on(self) -> None:
        """Boot again from the same disk."""
        self.machine.devices.clear()
        self.lab.power_on(self.name)
        self._register_device()
        self.wait_booted()
