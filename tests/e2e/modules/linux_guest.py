"""A small Linux guest under the kvm module, on a bridge, with a client that keeps one TCP connection open.

The guest stores each number that it receives on its qcow2 disk, and then returns the number.
"""

import json
import re
import shutil
import tempfile
from dataclasses import replace
from itertools import pairwise
from pathlib import Path

from hasys.lab.machine import Machine
from hasys.lab.played import PROGRESS, Play
from hasys.lab.shell import run
from hasys.modules.builtin import builtin_modules
from hasys.modules.test_spec import parse_tests
from tests.support.lab.instrumented import Cluster

ADDRESS = "10.77.0.150"
GUEST_PROCESS = "qemu-system-x86_64"
MODULE = builtin_modules()["kvm"]
(_MODULE_TEST,) = parse_tests(MODULE)
PACKAGES = (*_MODULE_TEST.packages, "qemu-utils", "busybox-static")
LIBVIRT_SETUP = _MODULE_TEST.server[_MODULE_TEST.server.index("# If /dev/kvm") :].partition("virsh define")[0]
"""The commands that start libvirt on a server of the lab."""
_CACHE = Path("/var/tmp/hasys-kvm-guest")
DRIVERS = (
    "virtio_ring virtio virtio_pci_legacy_dev virtio_pci_modern_dev virtio_pci virtio_blk failover net_failover "
    "virtio_net evdev button"
)

_INIT = f"""#!/bin/busybox sh
/bin/busybox mkdir -p /proc /dev /etc/acpi/PWRF /var/run /var/log
/bin/busybox mount -t proc proc /proc
/bin/busybox mount -t devtmpfs dev /dev
/bin/busybox --install -s /bin
for driver in {DRIVERS}; do insmod /$driver.ko; done
printf '#!/bin/sh\\npoweroff -f\\n' >/etc/acpi/PWRF/00000080
cat >/serve <<'end'
#!/bin/sh
while read -r request; do
  case $request in
    boot) cat /proc/sys/kernel/random/boot_id ;;
    all) dd if=/dev/vda bs=64k count=1 iflag=direct status=none | tr -d '\\0' | tr '\\n' ' '; echo ;;
    *) echo "$request" | dd of=/dev/vda bs=8 seek="$request" conv=fsync status=none && echo "$request" ;;
  esac
done
end
chmod +x /serve /etc/acpi/PWRF/00000080
acpid
ip address add {ADDRESS}/24 dev eth0
ip link set eth0 up
exec nc -ll -p 7001 -e /serve
"""

_SERVER = """
cp {cache}/vmlinuz {cache}/initrd /srv/machines/
qemu-img create -q -f qcow2 /srv/machines/notes.img 64M
address=$(ip -4 -o address show eth0 | awk '{print $4}')
ip link add br0 up type bridge
ip link set br0 address "$(cat /sys/class/net/eth0/address)"
ip address add "$address" dev br0
ip link set eth0 master br0
ip address del "$address" dev eth0
cat >/root/notes.xml <<end
<domain type='qemu'>
  <name>notes</name>
  <memory unit='MiB'>160</memory>
  <os>
    <type arch='x86_64' machine='pc'>hvm</type>
    <kernel>/srv/machines/vmlinuz</kernel>
    <initrd>/srv/machines/initrd</initrd>
    <cmdline>quiet mitigations=off cryptomgr.notests no_timer_check</cmdline>
  </os>
  <features><acpi/><apic/></features>
  <devices>
    <disk type='file' device='disk'>
      <driver name='qemu' type='qcow2'/>
      <source file='/srv/machines/notes.img'/>
      <target dev='vda' bus='virtio'/>
    </disk>
    <interface type='bridge'>
      <mac address='52:54:00:00:00:96'/>
      <source bridge='br0'/>
      <model type='virtio'/>
      <rom enabled='no'/>
    </interface>
    <controller type='usb' model='none'/>
    <memballoon model='none'/>
  </devices>
</domain>
end
"""

_REQUEST = f"""
import socket, sys
with socket.create_connection(("{ADDRESS}", 7001), 10) as guest:
    guest.sendall(sys.argv[1].encode() + b"\\n")
    print(guest.makefile().readline())
"""

_WRITER = f"""
import socket, sys, time
number = 0
for attempt in range(100_000):
    try:
        with socket.create_connection(("{ADDRESS}", 7001), 2) as guest, open(sys.argv[1], "a", buffering=1) as log:
            print("connected", file=open(sys.argv[2], "a"), flush=True)
            guest.settimeout(None)
            guest.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
            guest.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, 2)
            guest.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, 2)
            guest.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPCNT, 100)
            replies = guest.makefile()
            while number < 8000:
                number += 1
                guest.sendall(b"%d\\n" % number)
                if replies.readline().strip() != str(number):
                    break
                print(number, time.clock_gettime(time.CLOCK_BOOTTIME), file=log)
                time.sleep(0.1)
    except OSError:
        time.sleep(0.2)
"""


class LinuxGuest(Play):
    """The test of the kvm module with a Linux guest. :meth:`prepare` defines the guest but does not start it."""

    def __init__(self, cluster: Cluster, source: str = MODULE.name, **answers: str) -> None:
        _ensure_boot_files()
        server = f"{_SERVER}{LIBVIRT_SETUP}".replace("{cache}", str(cluster.lab.record.data / "guest"))
        server += "virsh define /root/notes.xml"
        shutil.copytree(_CACHE, cluster.lab.record.data / "guest")
        module_test = replace(_MODULE_TEST, server=server, set={**_MODULE_TEST.set, **answers})
        super().__init__(cluster, MODULE, source, module_test)
        self._connection_log = cluster.lab.record.data / "connections"

    def begin(self) -> None:
        self.cluster.lab.client.spawn("python3", "-c", _WRITER, str(self._ack_log), str(self._connection_log))
        self.served()
        self.whole()

    def there(self) -> set[int]:
        return {int(word) for word in self._request("all").split()}

    @property
    def standby(self) -> Machine:
        return next(self.cluster.machine(name) for name in self.cluster.nodes if name != self.active)

    def identity(self) -> tuple[str, int]:
        """Return the guest's boot ID, and the number of TCP connections that the client has needed so far."""
        return self._request("boot"), len(self._connection_log.read_text().splitlines())

    def lost_writes(self) -> set[int]:
        return set(self.acknowledged()) - self.there()

    def events(self, reason: str) -> list[str]:
        """Return the messages of the events with this reason, oldest first."""
        events = json.loads(self.cluster.hasys("events", "--reason", reason, "-o", "json"))
        return [event["message"] for event in events]

    def move(self, *command: str) -> float:
        """Run a command that moves the group, and return the longest time in seconds without a reply to ping."""
        probe = self.cluster.lab.probe(ADDRESS, period=0.02)
        probe.wait_answer(PROGRESS)
        self.cluster.hasys(*command, timeout=PROGRESS)
        self.served()
        self.whole()
        probe.wait_answer(PROGRESS)
        replies = sorted(request.received for request in probe.questions() if request.received)
        return max(later - earlier for earlier, later in pairwise(replies))

    def _request(self, line: str) -> str:
        return self.cluster.lab.client.run("python3", "-c", _REQUEST, line).strip()


def _ensure_boot_files() -> None:
    """Download Debian's cloud kernel and build the initramfs, unless the cache has them for this init script."""
    if (_CACHE / "init").exists() and (_CACHE / "init").read_text() == _INIT:
        return
    _CACHE.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory() as name:
        package = re.findall(r"linux-image-\d\S+", run("apt-cache", "depends", "linux-image-cloud-amd64"))[0]
        run("sh", "-ec", f"cd {name}; apt-get download -qq {package}; dpkg-deb -x *.deb kernel", timeout=600)
        kernel, root = Path(name, "kernel"), Path(name, "root")
        (root / "bin").mkdir(parents=True)
        shutil.copy("/bin/busybox", root / "bin")
        for driver in DRIVERS.split():
            shutil.copy(next(kernel.rglob(f"{driver}.ko")), root)
        (root / "init").write_text(_INIT)
        (root / "init").chmod(0o755)
        shutil.copy(next(kernel.glob("boot/vmlinuz-*")), _CACHE / "vmlinuz")
        run("sh", "-ec", f"cd {root}; find . | busybox cpio -o -H newc >{_CACHE}/initrd")
        shutil.copy(root / "init", _CACHE)
