"""Lab machines with their own root file system: a fresh Debian without hasys, with systemd as PID 1.

The host's files are not visible on such a machine, and everything written stays on the machine's disk. Commands run as
in a root shell and inherit nothing from the environment of this process.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from hasys.lab.shell import LabError, until
from tests.support.lab.instrumented import Lab

PATH = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
_BOOT_SCRIPT = f"""
set -e
root=$1 disk=$2 shared=$3; shift 3
mount --make-rprivate /  # pivot_root needs this.
mkdir -p "$disk/root" "$disk/work"
ip addr flush dev eth0 scope global
mount -t overlay overlay -o "lowerdir=$root,upperdir=$disk/files,workdir=$disk/work" "$disk/root"
cd "$disk/root"
for path; do
  [ -d "$disk/native$path" ] || {{ mkdir -p ".$path" "$disk/native$path"; cp -a ".$path/." "$disk/native$path"; }}
  mount --bind "$disk/native$path" ".$path"
done
mount -t proc proc proc
mount --bind /proc/sys/kernel/random/boot_id proc/sys/kernel/random/boot_id
for tree in kernel vm fs; do
  mount --rbind proc/sys/$tree proc/sys/$tree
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
[ ! -e /dev/fuse ] || mknod -m 666 dev/fuse c 10 229
[ ! -e /dev/loop-control ] || cp -a /dev/loop* dev/
[ -z "$shared" ] || cp -a "$shared" dev/sdb
pivot_root . mnt
umount -l /mnt
mount --make-rshared /  # systemd does this on a server, but not in a container.
exec env -i container=lab {PATH} /lib/systemd/systemd --show-status=no
"""
"""PID 1 of a machine.

The arguments are the shared root file system, the machine's own disk, the device for its /dev/sdb, if any, and the
directories that bypass the overlay. All machines share one kernel, so they can change their network settings but not
the other kernel settings. They also share its loop devices, so a test must let the kernel choose a free one.
"""

ROOT_SHELL = ("env", "-i", "HOME=/root", "USER=root", "LANG=C.UTF-8", "TERM=xterm", PATH, "bash", "-c")
DEFAULT_ANSWERS = "\n" * 20
"""Standard input that accepts the default at every prompt."""
BOOT_TIMEOUT_SECONDS = 60.0
"""Far more than a boot normally takes."""
COMMAND_TIMEOUT_SECONDS = 600.0
"""Long enough to install a package on a busy host."""


@dataclass(frozen=True, slots=True)
class CommandResult:
    """The exit status and combined output of a shell command."""

    status: int
    output: str


class BareMachine:
    """A freshly installed machine, as a new user has it."""

    def __init__(
        self,
        lab: Lab,
        name: str,
        host: int,
        root: Path | str,
        address: str,
        shared_device: str = "",
        native_directories: Sequence[str] = (),
    ) -> None:
        """Create and boot the machine.

        ``root`` is its root file system, or several layers separated by colons. ``address`` is the address, with prefix
        length, that was given to the Debian installer. ``shared_device`` becomes its /dev/sdb. The
        ``native_directories`` are on the host's file system instead of the overlay, which replicated directories do not
        support.
        """
        self.lab, self.name = lab, name
        self.disk = lab.record.data / name
        self._write_file("etc/hostname", f"{name}\n")
        self._write_file("etc/hosts", f"127.0.0.1 localhost\n127.0.1.1 {name}\n")
        interface = f"auto lo\niface lo inet loopback\n\nauto eth0\niface eth0 inet static\n  address {address}\n"
        self._write_file("etc/network/interfaces", interface)
        boot = ("sh", "-c", _BOOT_SCRIPT, "boot", str(root), str(self.disk), shared_device, *native_directories)
        self.machine = lab.machine(name, host, boot, pid1=True)
        self._shared_device = shared_device
        self._register_device()

    def _register_device(self) -> None:
        """Register the shared disk with the exclusivity check in tests/support/lab/holders.py.

        The device must not be registered during a boot, or the lab would try to set it up itself.
        """
        if self._shared_device:
            self.machine.devices["/dev/sdb"] = self._shared_device

    def _write_file(self, file: str, text: str) -> None:
        path = self.disk / "files" / file
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)

    def wait_booted(self, timeout: float = BOOT_TIMEOUT_SECONDS) -> None:
        """Wait until the machine has booted far enough for a user to log in."""
        try:
            until(self._is_booted, timeout, f"{self.name} to boot", every=0.2)
        except TimeoutError as e:
            raise TimeoutError(f"{e}:\n{self.machine.tail()}") from None

    def _is_booted(self) -> bool:
        try:
            return self.run("systemctl is-system-running", check=False).output.strip() in ("running", "degraded")
        except LabError:
            return False

    def run(self, command: str, *, check: bool = True, timeout: float = COMMAND_TIMEOUT_SECONDS) -> CommandResult:
        """Run a command in a root shell, pressing Enter at every prompt.

        With ``check``, raise :class:`AssertionError` if the command fails.
        """
        transcript = self.machine.run(
            *ROOT_SHELL, f'cd; ({command}) 2>&1; echo "\n$?"', feed=DEFAULT_ANSWERS, timeout=timeout
        )
        output, _, status = transcript.removesuffix("\n").rpartition("\n")
        result = CommandResult(int(status), output.removesuffix("\n"))
        assert not check or result.status == 0, (
            f"{self.name}# {command}\n{result.output}\n(exit status {result.status})"
        )
        return result

    def power_off(self) -> None:
        """Cut the machine's power."""
        self.lab.power_off(self.name)

    def power_on(self) -> None:
        """Boot again from the same disk."""
        self.machine.devices.clear()
        self.lab.power_on(self.name)
        self._register_device()
        self.wait_booted()
