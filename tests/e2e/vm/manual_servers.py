"""The example machines of the manual, with guests as n1 and n2, for the pages that need DRBD, IPVS or a watchdog.

The guests boot the same Debian images as the machines of tests/e2e/manual, and have the manual's addresses and device
names. The witness and all other machines are ordinary namespace machines. Without KVM, the guests run under User Mode
Linux.
"""

import re
import shlex
from collections.abc import Sequence
from pathlib import Path

from hasys.lab.shell import run
from hasys.lab.switch import NETWORKS, port_name
from tests.e2e.install.bare_machine import COMMAND_TIMEOUT_SECONDS, DEFAULT_ANSWERS, ROOT_SHELL, CommandResult
from tests.e2e.manual.images import Images
from tests.e2e.manual.reader import Reader
from tests.e2e.manual.servers import ADDRESSES, Servers
from tests.e2e.vm import uml
from tests.e2e.vm.guests import BOOT_TIMEOUT, IMAGE_DIR, NODES, SLOW_TIMEOUT, create_guest, should_use_uml
from tests.e2e.vm.servers import in_switch_netns
from tests.e2e.vm.systemd_guests import install_systemd_init
from tests.e2e.vm.vmlab import image
from tests.support.lab.instrumented import Lab

MEMORY_MIB = 1280
"""The memory of each guest. It has to hold two MariaDB servers."""
ROOT_DISK_BYTES, DATA_DISK_BYTES = 2 << 30, 512 << 20
"""The sizes of the disk that holds the changes to the image, and of the empty disk /dev/sdb."""
INIT_PROGRAM = "/vml/manual-init"
_IMAGE_MOUNT_POINT = "/image"
_SWITCH_ROOT_SCRIPT = f"""mkdir -p /state/files /state/work /server
mount -t overlay -o lowerdir={_IMAGE_MOUNT_POINT},upperdir=/state/files,workdir=/state/work root /server
cd /server
if [ ! -e /state/files/etc/hostname ]; then
  hostname >etc/hostname
  printf '127.0.0.1 localhost\\n127.0.1.1 %s\\n' "$(hostname)" >etc/hosts
  tr -d - </proc/sys/kernel/random/uuid >etc/machine-id
  # Debian's standard kernel has this default, but User Mode Linux does not.
  echo 'options softdog nowayout=0' >etc/modprobe.d/softdog.conf
  # These services would only slow the boot down.
  for unit in cron mariadb ssh; do rm -f etc/systemd/system/multi-user.target.wants/$unit.service; done
fi
set -- $(stat -c '%Hr %Lr' /dev/vdb)
mknod /dev/sdb b $1 $2
mknod /dev/sdb1 b $1 $(($2 + 1))
for tree in usr/lib/modules vml; do mkdir -p $tree; mount --bind /$tree $tree; done
for tree in dev run sys proc; do mount --rbind /$tree $tree; done
pivot_root . mnt
umount -l /mnt
# Without a limit, MariaDB reserves 8 TiB of address space, which is more than a User Mode Linux process has.
ulimit -v {64 << 20}
"""
"""Makes the manual's image the root file system, with the modules of the guest's kernel."""
_TERMINAL_SETUP = "stty rows 50 cols 160; export TERM=dumb NO_COLOR=1 PAGER=cat DEBIAN_FRONTEND=noninteractive"
_CONTROL_SEQUENCE = re.compile(r"\x1b7.*?\x1b8|\x1b\[[0-9;?]*[A-Za-z]|[^\n]*\r(?=[^\r\n])|\r")


class GuestServer:
    """A guest that substitutes for a :class:`~tests.e2e.install.bare_machine.BareMachine`."""

    def __init__(self, lab: Lab, name: str, address: str, root: Path) -> None:
        """Create the guest and start it. ``root`` is the directory with its image."""
        self.name, self._netns = name, lab.switch.netns
        self.machine = self  # Servers reads the power state from machine.on.
        disks = [lab.record.data / f"{name}-{purpose}.img" for purpose in ("root", "data")]
        for disk, size in zip(disks, (ROOT_DISK_BYTES, DATA_DISK_BYTES), strict=True):
            run("truncate", "--size", str(size), str(disk))
        run("mkfs.ext4", "-q", "-F", str(disks[0]))
        port = port_name(name, 0)
        for command in (f"tuntap add {port} mode tap", f"link set {port} master {NETWORKS[0]} up"):
            run("ip", "-n", self._netns, *command.split())
        self._console = lab.record.data / "run" / f"{name}.console"
        self._guest = create_guest(
            name, {port: f"{address}/24"}, [str(disk) for disk in disks], MEMORY_MIB, lab.record.data, INIT_PROGRAM,
            use_uml=should_use_uml(), shares=[(str(root), _IMAGE_MOUNT_POINT)],
        )  # fmt: skip
        lab.on_close(self.power_off)
        self._start()

    @property
    def on(self) -> bool:
        return self._guest.proc is not None and self._guest.proc.poll() is None

    def _start(self) -> None:
        with in_switch_netns(self._netns):
            self._guest.start()

    def wait_booted(self) -> None:
        """Wait until systemd has started all units."""
        self._guest.wait_boot(1, BOOT_TIMEOUT)
        self.run("systemctl is-system-running --wait", check=False)

    def power_on(self) -> None:
        """Boot again from the same disks."""
        self._start()
        self.wait_booted()

    def power_off(self) -> None:
        """Cut the power."""
        self._guest.stop()

    def console(self) -> str:
        """Return the messages that the kernel has printed."""
        return self._console.read_text(errors="replace")

    def run(self, command: str, *, check: bool = True) -> CommandResult:
        """Run a command in a root shell. With ``check``, raise :class:`AssertionError` if the command fails."""
        result = self._execute(command, "", COMMAND_TIMEOUT_SECONDS)
        assert not check or result.status == 0, (
            f"{self.name}# {command}\n{result.output}\n(exit status {result.status})"
        )
        return result

    def run_on_terminal(self, command: str, answers: str) -> CommandResult:
        """Run a command on a terminal on which ``answers`` has been typed in advance."""
        script = f"SHELL=/bin/bash script -qec {shlex.quote(f'{_TERMINAL_SETUP}; {command}')} /dev/null"
        result = self._execute(script, answers, SLOW_TIMEOUT)
        return CommandResult(result.status, _CONTROL_SEQUENCE.sub("", result.output).strip("\n"))

    def _execute(self, command: str, stdin: str, timeout: float) -> CommandResult:
        shell = shlex.join([*ROOT_SHELL, f"cd; {command}"])
        status, output = self._guest.sh(shell, timeout=timeout, check=False, stdin=stdin)
        return CommandResult(status, output.removesuffix("\n"))


class GuestServers(Servers):
    """The manual's machines, of which n1 and n2 are guests."""

    def __init__(self, lab: Lab, images: Images, directory: Path) -> None:
        """``directory`` is an empty directory in which the image of the guests is mounted."""
        super().__init__(lab, images)
        self._directory = directory

    def boot_guests(self, software: Sequence[str] = ()) -> None:
        """Boot n1 and n2 with hasys and the Debian packages ``software``."""
        image.ensure(IMAGE_DIR)
        uml.build(IMAGE_DIR)
        install_systemd_init(IMAGE_DIR / "root", INIT_PROGRAM, _SWITCH_ROOT_SCRIPT)
        layers = f"{_drbd_repository_layer()}:{self.images.with_hasys(software)}"
        run("mount", "-t", "overlay", "-o", f"ro,lowerdir={layers}", "overlay", str(self._directory))
        self.lab.on_close(lambda: run("umount", "--lazy", str(self._directory)))
        for name in NODES:
            self.machines[name] = GuestServer(self.lab, name, ADDRESSES[name], self._directory)
        for name in NODES:
            self[name].wait_booted()

    def create_cluster(self, software: Sequence[str] = ()) -> None:
        """Create the cluster ``shop`` with the manual's commands, but with the long leases of the profile ``wan``."""
        self.boot_guests(software)
        self.boot("w")
        guide = Reader(self, "guides/install.md", ["Create a cluster with a witness"])
        guide.values["hasys init"] = "hasys init --profile wan"
        guide.run_rest()
        guide.assert_finished()

    def type(self, machine: str, command: str, answers: str | None = None) -> CommandResult:
        """Run a command in a root shell on a terminal. In a guest, every command starts in root's home directory."""
        server = self[machine]
        if isinstance(server, GuestServer):
            return server.run_on_terminal(command, f"{answers}\n" if answers else DEFAULT_ANSWERS)
        return super().type(machine, command, answers)


def _drbd_repository_layer() -> Path:
    """Return a layer with an apt source for drbd-utils, which the mirror of the manual's images lacks."""
    layer = IMAGE_DIR / "drbd-repository"
    repository, source = layer / "srv/drbd", layer / "etc/apt/sources.list.d/drbd.list"
    if not source.exists():
        for directory in (repository, source.parent):
            directory.mkdir(parents=True, exist_ok=True)
        download = "apt-get download -qq drbd-utils && dpkg-scanpackages . >Packages"
        run("env", "-C", str(repository), "sh", "-c", download, timeout=COMMAND_TIMEOUT_SECONDS)
        source.write_text("deb [trusted=yes] file:/srv/drbd ./\n")
    return layer
