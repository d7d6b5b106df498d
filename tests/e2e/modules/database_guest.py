"""A running Linux guest with PostgreSQL and QEMU's guest agent, on the first of two servers, where libvirt puts it.

The second server has only libvirt and the bridge. A client commits numbers on one connection for as long as it lasts.
"""

import hashlib
import json
import re
import shutil
import tempfile
from pathlib import Path

from hasys.lab import booted
from hasys.lab.machine import Machine
from hasys.lab.played import PROGRESS
from hasys.lab.shell import run, until
from tests.e2e.modules import linux_guest
from tests.e2e.modules.linux_guest import ADDRESS, LIBVIRT_SETUP
from tests.support.lab.adoption import create_cluster
from tests.support.lab.instrumented import Lab

NAME = "erp"
UUID = "0b6a3c1e-52d4-4a0f-8d57-7c1f3e9a2b64"
IMAGES = "/var/lib/libvirt/images"
PACKAGES = (*linux_guest.PACKAGES, "postgresql-15", "ovmf", "swtpm", "swtpm-tools")
UEFI = (
    "<loader readonly='yes' type='pflash'>/usr/share/OVMF/OVMF_CODE_4M.fd</loader>"
    "<nvram template='/usr/share/OVMF/OVMF_VARS_4M.fd'/>"
)
TPM = "<tpm model='tpm-tis'><backend type='emulator' version='2.0'/></tpm>"
_CACHE = Path("/var/tmp/hasys-database-guest")
_POSTGRES = "/usr/lib/postgresql/15/bin"
_DRIVERS = f"{linux_guest.DRIVERS} virtio_console efivarfs"

_INITRD = f"""#!/bin/busybox sh
/bin/busybox mkdir -p /dev /new
/bin/busybox mount -t devtmpfs dev /dev
for driver in {_DRIVERS}; do /bin/busybox insmod /$driver.ko; done
/bin/busybox mount -t ext4 /dev/vda /new && exec /bin/busybox switch_root /new /init
"""

_INIT = f"""#!/bin/sh
mount -t proc proc /proc; mount -t sysfs sys /sys; mount -t devtmpfs dev /dev; mount -t tmpfs run /run
mkdir /dev/shm; mount -t tmpfs shm /dev/shm
mount -t efivarfs efi /sys/firmware/efi/efivars
acpid
ip link set lo up; ip address add {ADDRESS}/24 dev eth0; ip link set eth0 up
rm -f /data/postmaster.pid
su postgres -c '{_POSTGRES}/postgres -D /data' >/run/postgres.log 2>&1 &
qemu-ga --daemonize --path /dev/vport?p1 --statedir /run --pidfile /run/qemu-ga.pid --logfile /run/qemu-ga.log
exec nc -ll -p 7001 -e sh
"""

_IMAGE = f"""
mkdir -p root && cd root
mkdir -p bin sbin dev proc sys run tmp data etc/acpi/PWRF var/log usr/bin usr/sbin usr/share/postgresql/15/timezonesets
ln -s /run var/run
cp /bin/busybox bin/ && chroot . /bin/busybox --install -s /bin
cp ../agent/usr/sbin/qemu-ga sbin/
cp /usr/share/postgresql/15/timezonesets/Default usr/share/postgresql/15/timezonesets/
libraries=$(ldd {_POSTGRES}/postgres sbin/qemu-ga | grep -o '/[^ :]* (' | tr -d ' (' | sort -u)
cp -L --parents {_POSTGRES}/postgres $libraries .
mkdir -p usr/lib/postgresql/15/lib usr/share/zoneinfo
grep -E '^(root|postgres):' /etc/passwd | sed 's,:[^:]*:/bin/bash$,:/:/bin/sh,' >etc/passwd
grep -E '^(root|postgres):' /etc/group >etc/group
printf '#!/bin/sh\\nkill -INT $(head -n 1 /data/postmaster.pid); sleep 1; sync; poweroff -f\\n' >sbin/shutdown
cp sbin/shutdown etc/acpi/PWRF/00000080
install ../init init; chmod +x sbin/shutdown etc/acpi/PWRF/00000080; chmod 1777 tmp
chown postgres: data
runuser -u postgres -- {_POSTGRES}/initdb --no-locale --auth=trust --wal-segsize=1 --no-sync -D "$PWD/data" >/dev/null
echo 'CREATE TABLE ledger (n int PRIMARY KEY)' |
  runuser -u postgres -- {_POSTGRES}/postgres --single -D "$PWD/data" postgres
printf "listen_addresses = '*'\\nunix_socket_directories = ''\\nshared_buffers = 8MB\\n" >data/postgresql.conf
printf 'max_connections = 20\\njit = off\\nrecovery_init_sync_method = syncfs\\n' >>data/postgresql.conf
echo 'host all all all trust' >data/pg_hba.conf
cd .. && mkfs.ext4 -q -d root -E lazy_itable_init=0,lazy_journal_init=0 disk.raw 256M
qemu-img convert -O qcow2 disk.raw {_CACHE}/disk.qcow2
"""

_BRIDGE = """
cat >/etc/bridge.sh <<'end'
address=$(ip -4 -o address show eth0 | awk '{print $4}')
ip link add br0 up type bridge
ip link set br0 address "$(cat /sys/class/net/eth0/address)"
ip address add "$address" dev br0
ip link set eth0 master br0
ip address del "$address" dev eth0
end
cat >/etc/systemd/system/bridge.service <<'end'
[Unit]
DefaultDependencies=no
Before=sysinit.target network.target
[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart=sh -e /etc/bridge.sh
[Install]
WantedBy=multi-user.target
end
systemctl enable --now bridge.service
"""

DEFINITION = f"""
<domain type='qemu'>
  <name>{NAME}</name>
  <uuid>{UUID}</uuid>
  <memory unit='MiB'>256</memory>
  <os>
    <type arch='x86_64' machine='pc'>hvm</type>
    <kernel>{IMAGES}/vmlinuz</kernel>
    <initrd>{IMAGES}/initrd</initrd>
    <cmdline>quiet mitigations=off cryptomgr.notests no_timer_check</cmdline>
  </os>
  <features><acpi/><apic/></features>
  <devices>
    <disk type='file' device='disk'>
      <driver name='qemu' type='qcow2'/>
      <source file='{IMAGES}/{NAME}.qcow2'/>
      <target dev='vda' bus='virtio'/>
    </disk>
    <interface type='bridge'>
      <mac address='52:54:00:00:00:96'/>
      <source bridge='br0'/>
      <model type='virtio'/>
      <rom enabled='no'/>
    </interface>
    <channel type='unix'><target type='virtio' name='org.qemu.guest_agent.0'/></channel>
    <controller type='usb' model='none'/>
    <memballoon model='none'/>
  </devices>
</domain>
"""

_CONNECT = (
    f"host={ADDRESS} user=postgres connect_timeout=5 keepalives_idle=2 keepalives_interval=2 keepalives_count=100"
)
_WRITER = f"""
for connection in $(seq 2000); do
  for n in $(seq $((connection * 100000)) $((connection * 100000 + 20000))); do
    echo "INSERT INTO ledger VALUES ($n) RETURNING n; \\\\! sleep 0.2"
  done | psql -qAtX -v ON_ERROR_STOP=1 '{_CONNECT}' >>"$0" 2>/dev/null
  sleep 0.5
done
"""
"""Appends each committed number to a file. All but its last five digits are the number of the connection."""

_SHELL = f"""
import socket, sys
with socket.create_connection(("{ADDRESS}", 7001), 30) as guest:
    guest.sendall(sys.argv[1].encode() + b"\\nexit\\n")
    print(guest.makefile().read())
"""


class DatabaseGuest:
    """Two servers under the policy ``gateway``, the guest, and its client. The guest is not protected yet."""

    def __init__(self, lab: Lab, definition: str = DEFINITION, policy: str = "gateway") -> None:
        _ensure_image()
        self.lab, self.cluster = lab, create_cluster(lab, policy=policy)
        self._ledger = lab.record.data / "ledger"
        self._ledger.touch()
        lab.record.data.chmod(0o711)
        files = shutil.copytree(_CACHE, lab.record.data / "guest")
        booted.start(self.cluster, whole=True)
        self.first, self.second = (self.cluster.machine(name) for name in self.cluster.nodes)
        for machine in (self.first, self.second):
            for directory in (IMAGES, "/var/lib/libvirt/swtpm"):
                booted.disk_at(machine, directory)
            machine.run("sh", "-ec", _BRIDGE + LIBVIRT_SETUP, timeout=PROGRESS)
        script = f"cp {files}/vmlinuz {files}/initrd {IMAGES}; cp {files}/disk.qcow2 {IMAGES}/{NAME}.qcow2"
        self.first.run("sh", "-ec", script, timeout=PROGRESS)
        self.first.run("virsh", "define", "/dev/stdin", feed=definition, timeout=PROGRESS)
        self.first.run("virsh", f"autostart {NAME}; start {NAME}", timeout=PROGRESS)
        lab.sync_disks()
        self.cluster.wait_ready()
        lab.client.spawn("sh", "-c", _WRITER, str(self._ledger))
        self.wait_served()

    def hasys(self, machine: Machine, *arguments: str) -> str:
        """Run hasys as the administrator of a server, and return all that it prints. Raises :class:`LabError`."""
        script = 'output=$("$@" 2>&1) && echo "$output" || { echo "$output" >&2; exit 1; }'
        return machine.run("sh", "-c", script, "sh", *self.cluster.command(*arguments), timeout=900)

    def shell(self, command: str) -> str:
        """Run a command as root in the guest."""
        return self.lab.client.run("python3", "-c", _SHELL, command, timeout=60).strip()

    def boot_id(self) -> str:
        return self.shell("cat /proc/sys/kernel/random/boot_id")

    def acknowledged(self) -> list[int]:
        return [int(line) for line in self._ledger.read_text().split("\n")[:-1]]

    def connection(self) -> int:
        """Return the number of the connection on which the client has last committed."""
        return self.acknowledged()[-1] // 100_000

    def stored(self) -> set[int]:
        return set(map(int, self.lab.client.run("psql", "-AtX", _CONNECT, "-c", "TABLE ledger", timeout=60).split()))

    def lost(self) -> set[int]:
        return set(self.acknowledged()) - self.stored()

    def wait_served(self, timeout: float = 2 * PROGRESS) -> None:
        before = len(self.acknowledged())
        until(lambda: len(self.acknowledged()) > before + 2, timeout, "the database to commit", every=0.2)

    def wait_redundant(self) -> Machine:
        """Wait until the guest's group could fail over, and return the Active."""
        return self.cluster.machine(self.cluster.wait_redundant(NAME, 2 * PROGRESS))

    def events(self, reason: str) -> list[str]:
        return [item["message"] for item in json.loads(self.cluster.hasys("events", "--reason", reason, "-o", "json"))]


def _ensure_image() -> None:
    """Build the kernel, the initramfs and the disk from Debian's packages, unless the cache has them."""
    stamp, recipe = _CACHE / "recipe", hashlib.sha256((_INITRD + _INIT + _IMAGE).encode()).hexdigest()
    if stamp.exists() and stamp.read_text() == recipe:
        return
    _CACHE.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory() as name:
        Path(name).chmod(0o755)
        package = re.findall(r"linux-image-\d\S+", run("apt-cache", "depends", "linux-image-cloud-amd64"))[0]
        unpack = "dpkg-deb -x linux*.deb kernel; dpkg-deb -x qemu*.deb agent"
        run("sh", "-ec", f"cd {name}; apt-get download -qq {package} qemu-guest-agent; {unpack}", timeout=600)
        kernel, initrd = Path(name, "kernel"), Path(name, "initrd")
        (initrd / "bin").mkdir(parents=True)
        shutil.copy("/bin/busybox", initrd / "bin")
        for driver in _DRIVERS.split():
            shutil.copy(next(kernel.rglob(f"{driver}.ko")), initrd)
        (initrd / "init").write_text(_INITRD)
        (initrd / "init").chmod(0o755)
        shutil.copy(next(kernel.glob("boot/vmlinuz-*")), _CACHE / "vmlinuz")
        run("sh", "-ec", f"cd {initrd}; find . | busybox cpio -o -H newc >{_CACHE}/initrd")
        Path(name, "init").write_text(_INIT)
        run("sh", "-ec", f"cd {name}; {_IMAGE}", timeout=600)
    stamp.write_text(recipe)
