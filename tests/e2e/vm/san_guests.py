"""Guests on a SAN: the kernel's iSCSI target in s3, and open-iscsi and multipath-tools with two paths in n1 and n2.

The LUN has a volume group with one logical volume for each file system. A pair has a second LUN for its arbiter.
"""

import json
import re
import sys
from compileall import compile_dir
from functools import cache
from itertools import count
from pathlib import Path
from typing import Any

from hasys.lab.shell import run, until
from tests import ROOT
from tests.e2e.vm.guests import BOOT_TIMEOUT, IMAGE_DIR, NET, NODES, SLOW_TIMEOUT, VmEnv, prepare_guest_process
from tests.e2e.vm.vmlab import image, qemu

DIRECTORY = Path(f"{IMAGE_DIR}-san")
RECIPE = image.Recipe(
    packages=(*image.PACKAGES, "targetcli-fb", "open-iscsi", "multipath-tools", "sg3-utils"),
    modules=(*image.MODULES, "drivers/target", "drivers/scsi", "drivers/uio", "fs/configfs", "block"),
)
TARGET = "s3"
PATHS = (1, 2)
"""Path N uses the interface ethN and the network 10.99.N.0/24."""
FILE_SYSTEMS = ("xfs", "ext4")
LUN_MIB = 400
BLOCK_BYTES = 4096
REFUSED_WRITE = re.compile(r"(?:critical nexus|reservation conflict) error.*WRITE")
_IQN = "iqn.2026-01.com.example"
_SERIAL = "0" * 24
"""With the number of a LUN appended, its serial number. It is fixed, so that a LUN is the same after a restart."""

_EXPORT_LUNS = f"""set -e
modprobe -a iscsi_target_mod target_core_iblock
mountpoint -q /sys/kernel/config || mount -t configfs configfs /sys/kernel/config
mkdir -p /run/dbus /state/pr
for directory in /etc/target /var/target /etc/rtslib-fb-target; do
    mkdir -p $directory
    ln -sfn /state/pr $directory/pr
done
setsid dbus-daemon --system --fork >/dev/null 2>&1
{{
    echo set global auto_add_default_portal=false auto_save_on_exit=false
    number=0
    for disk in /dev/vd[b-z]; do
        echo /backstores/block create lun$number $disk wwn={_SERIAL}$number
        number=$((number + 1))
    done
    echo /iscsi create {_IQN}:san
    echo /iscsi/{_IQN}:san create 2
    for path in 1 2; do
        group=/iscsi/{_IQN}:san/tpg$((path < groups ? path : groups))
        echo $group/portals create 10.99.$path.3
        for lun in $(seq 0 $((number - 1))); do
            echo $group/luns create /backstores/block/lun$lun
        done
        echo $group/acls create {_IQN}:n1
        echo $group/acls create {_IQN}:n2
        echo $group enable
    done
    echo exit
}} | targetcli
"""
"""The shell variable ``groups`` is the number of portal groups. A repeated command has no effect."""
_START_INITIATOR = f"""set -e
modprobe -a iscsi_tcp sd_mod scsi_dh_alua dm_multipath dm_service_time xfs
setsid /lib/systemd/systemd-udevd --daemon >/dev/null 2>&1
echo InitiatorName={_IQN}:$(hostname) >/etc/iscsi/initiatorname.iscsi
cat >/etc/multipath.conf <<END
defaults {{
    find_multipaths greedy
    polling_interval 2
}}
overrides {{
    path_grouping_policy multibus
    path_selector "round-robin 0"
    no_path_retry queue
}}
multipaths {{
    multipath {{
        wwid 36001405{_SERIAL}0
        alias data
    }}
    multipath {{
        wwid 36001405{_SERIAL}1
        alias arbiter
    }}
}}
blacklist {{
    devnode "^vd"
}}
END
setsid iscsid >/dev/null 2>&1
setsid multipathd -d >/run/multipathd.log 2>&1 </dev/null &
"""
"""With ``no_path_retry queue``, which many vendors recommend, I/O waits without limit while no path works.

With ``multibus`` and ``round-robin``, a path gets writes as soon as it is in the map. A guest forgets its known LUNs at
a boot, so without ``greedy``, LVM would activate the volumes on the first path instead of the map.
"""
_VOLUME_MIB = {"xfs": 320, "ext4": 64}


@cache
def _accelerator() -> str:
    return qemu.probe(DIRECTORY)


class SanEnv(VmEnv):
    """The nodes n1 and n2 and their storage. No hasys node runs until a test starts one."""

    PRELOADED_MODULES = ("tests.e2e.vm.san",)
    LONG_TIMEOUTS = True
    PORTAL_GROUPS = 2
    """With two, each path has a port of its own, as with the controllers of an array. targetcli creates one."""
    FILE_SYSTEMS: tuple[str, ...] = FILE_SYSTEMS
    LUNS: tuple[str, ...] = ("data",)
    """The names of the multipath maps."""

    def __init__(self, directory: Path) -> None:
        self.lun = directory / "data.img"
        self.epochs = count(1)
        super().__init__(directory)
        self.guests[TARGET] = self._create_guest(TARGET, 3)

    def _build_image(self) -> None:
        image.ensure(DIRECTORY, RECIPE)
        compile_dir(ROOT / "hasys", quiet=2)

    def _create_network(self) -> None:
        super()._create_network()
        run("ip", "tuntap", "add", f"tap-{TARGET}", "mode", "tap")
        for path in PATHS:
            run("ip", "link", "add", f"br{path}", "up", "type", "bridge")
            for name in (*NODES, TARGET):
                run("ip", "tuntap", "add", f"san{path}-{name}", "mode", "tap")
                run("ip", "link", "set", f"san{path}-{name}", "master", f"br{path}", "up")

    def _create_guest(self, name: str, number: int) -> qemu.Guest:
        taps = {f"tap-{name}": f"{NET}.{number}/24"}
        taps |= {f"san{path}-{name}": f"10.99.{path}.{number}/24" for path in PATHS}
        base = str(Path(sys.base_prefix).resolve())
        shares = [(str(ROOT), str(ROOT)), (str(self.directory / "cluster"), "/cluster")]
        shares += [] if base.startswith("/usr") else [(base, base)]
        return qemu.Guest(
            DIRECTORY, name, self.directory / "run", accelerator=_accelerator(), taps=taps, shares=shares,
            disks=self._create_disks(name), memory=self.GUEST_MEMORY_MIB, preexec=prepare_guest_process,
        )  # fmt: skip

    def _create_disks(self, name: str) -> list[str]:
        if name != TARGET:
            return super()._create_disks(name)
        luns = [self.directory / f"{lun}.img" for lun in self.LUNS]
        for lun in luns:
            with lun.open("wb") as file:
                file.truncate(LUN_MIB << 20)
        return [*super()._create_disks(name), *map(str, luns)]

    def boot(self) -> None:
        """Boot all guests, connect the nodes to the LUN, and create the logical volumes."""
        for guest in self.guests.values():
            guest.start()
        for name in NODES:
            self._start_initiator(name)
        self._export_luns()
        for name in NODES:
            self.log_in(name, *PATHS)
        for name in NODES:
            self.wait_paths(name, len(PATHS))
        self.sh("n1", "vgcreate -q san /dev/mapper/data")
        for fs in self.FILE_SYSTEMS:
            self.sh("n1", f"lvcreate -qy -L {_VOLUME_MIB[fs]}M -n {fs} san")
        self.sh("n2", "vgchange -q -ay san")

    def _export_luns(self) -> None:
        self.guests[TARGET].wait_boot(1, BOOT_TIMEOUT)
        self.sh(TARGET, f"groups={self.PORTAL_GROUPS}; {_EXPORT_LUNS}")

    def restart_storage(self, *, keeps_reservations: bool) -> None:
        """Cut the power of the storage and boot it. Linux's target keeps its reservations in files."""
        self.sh(TARGET, "sync" if keeps_reservations else "rm /state/pr/*; sync")
        self.guests[TARGET].power_cut()
        self.guests[TARGET].start()
        self._export_luns()

    def _start_initiator(self, name: str) -> None:
        self.wait_boot(name)
        self.sh(name, _START_INITIATOR)
        if self.PRELOADED_MODULES:
            self.start_step_server(name)

    def log_in(self, name: str, *paths: int) -> None:
        for path in paths:
            node = f"iscsiadm -m node -T {_IQN}:san -p 10.99.{path}.3"
            self.sh(name, f"{node} -o new && {node} --login")

    def log_out(self, name: str, path: int) -> None:
        self.sh(name, f"iscsiadm -m node -T {_IQN}:san -p 10.99.{path}.3 --logout")

    def power_cycle(self, name: str) -> None:
        """Cut the power of a node and boot it. Its sessions get other IDs, because it logs in in the other order."""
        self.guests[name].power_cut()
        self.guests[name].start()
        self.boot_counts[name] = 0
        self.connect_after_boot(name)

    def connect_after_boot(self, name: str) -> None:
        self._start_initiator(name)
        self.log_in(name, *reversed(PATHS))
        self.wait_paths(name, len(PATHS))
        self.sh(name, "vgchange -q -ay san")

    def set_reservation_support(self, *, is_supported: bool) -> None:
        self.sh(TARGET, f"echo {is_supported:d} | tee /sys/kernel/config/target/core/*/lun0/attrib/emulate_pr")

    def _first_path(self, name: str) -> str:
        return "/dev/" + self.sh(name, "ls /sys/block/$(basename $(realpath /dev/mapper/data))/slaves").split()[0]

    def read_keys(self, name: str) -> list[str]:
        """Return the key of each registered path, as sg_persist(8) sees them from a node."""
        path = self._first_path(name)
        return re.findall(r"^ +(0x\w+)$", self.sh(name, f"sg_turs {path}; sg_persist -n -i -k {path}"), re.MULTILINE)

    def clear_reservation(self, name: str) -> None:
        """Remove all keys with the commands of the manual."""
        if self.read_keys(name):
            path = self._first_path(name)
            self.sh(name, f"sg_persist -o -I -S 1 {path} && sg_persist -o -C -K 1 {path}")

    def count_refused_writes(self, name: str) -> int:
        """Return the number of writes that the kernel has logged as refused since the last call."""
        return len(REFUSED_WRITE.findall(self.sh(name, "dmesg -c")))

    def create_file_system(self, name: str, fs: str) -> None:
        self.clear_reservation(name)
        options = "-f" if fs == "xfs" else "-F -E lazy_itable_init=0,lazy_journal_init=0"
        self.sh(name, f"blockdev --flushbufs /dev/san/{fs}; mkfs.{fs} -q {options} /dev/san/{fs}")

    def set_paths(self, name: str, *paths: int, up: bool) -> None:
        """Pull or plug the cables of a node's paths at the switch, so that the node sees only silence."""
        for path in paths:
            run("ip", "link", "set", f"san{path}-{name}", *(("master", f"br{path}") if up else ("nomaster",)))

    def wait_paths(self, name: str, count: int) -> None:
        """Wait until multipathd on a node uses exactly this many paths to each LUN."""

        def count_paths() -> int:
            return self.sh(name, "multipathd show paths raw format '%t %T %o' || true").count("active ready running")

        until(lambda: count_paths() == count * len(self.LUNS), SLOW_TIMEOUT, f"{count} paths on {name}", every=1.0)

    def is_queueing(self, name: str) -> bool:
        return "queue_if_no_path" in self.sh(name, "dmsetup table --target multipath")

    def step(self, name: str, *args: str) -> Any:
        """Run a step of tests/e2e/vm/san.py on a node, and return its result."""
        output, status = self.run_step(name, "san", *args)
        assert status == 0, output
        return json.loads(output.splitlines()[-1])

    def driver_status(self, name: str, fs: str) -> dict[str, Any]:
        """Return the state, the message and the events of the driver that runs on a node."""
        status: dict[str, Any] = json.loads(self.sh(name, f"tail -n 1 /run/san-{fs}.log"))
        return status

    def blocks_changed_since(self, contents: bytes) -> int:
        """Return the number of blocks in which the LUN differs from its earlier contents."""
        with self.lun.open("rb") as file:
            offsets = range(0, len(contents), BLOCK_BYTES)
            return sum(file.read(BLOCK_BYTES) != contents[offset : offset + BLOCK_BYTES] for offset in offsets)
