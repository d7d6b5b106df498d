"""Debian's Corosync and Pacemaker as systemd units, on lab machines that also run a hasys cluster.

Pacemaker manages one group: a file system on a shared disk, PostgreSQL with its data on that disk, a web server that is
a systemd unit, and an address. Each node has a fence device that only records its use in a file.
"""

import shutil
import xml.etree.ElementTree as ElementTree
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest

from hasys.lab import booted, database
from hasys.lab.machine import Machine
from hasys.lab.shell import LabError, until
from tests.support.lab.adoption import create_cluster
from tests.support.lab.booted import skip_without_systemd
from tests.support.lab.disks import TwoKernelDisk
from tests.support.lab.environment import VIP, lab_or_skip
from tests.support.lab.exclusive_resources import Disk, Program
from tests.support.lab.instrumented import Cluster

GROUP = "shop"
RESOURCES = ("fs", "db", "web", "ip")
MOUNT_POINT = "/srv/shop"
DATA_DIR = f"{MOUNT_POINT}/data"
WEB_UNIT = "shop-web.service"
WEB_PORT = 8080
SECRET = "only-in-the-cib"
TIMEOUT_SECONDS = 120.0

_COROSYNC_CONFIG = """\
totem {{
  version: 2
  cluster_name: shop
  crypto_cipher: none
  crypto_hash: none
  token: 5000
}}
system {{
  sched_rr: no
  priority: 0
  move_to_root_cgroup: no
}}
quorum {{
  provider: corosync_votequorum
  two_node: {two_node}
}}
logging {{
  to_stderr: yes
}}
nodelist {{
{nodes}}}
"""

_UNITS = {
    # Lab machines share the host's /dev/shm, where Corosync and Pacemaker keep their IPC buffers.
    "own-shm.service": "[Service]\nType=oneshot\nRemainAfterExit=yes\nExecStart=mount -t tmpfs tmpfs /dev/shm\n",
    "corosync.service.d/lab.conf": "[Unit]\nRequires=own-shm.service\nAfter=own-shm.service\n",
    "dbus.service.d/lab.conf": "[Service]\nOOMScoreAdjust=0\n",
    WEB_UNIT: f"[Service]\nExecStart=/usr/bin/python3 -Im http.server {WEB_PORT} -d {MOUNT_POINT}/www\n"
    "StandardError=null\nRestart=always\n",
}

_CREATE_DATA = f"""
mount "$0" {MOUNT_POINT}
mkdir {MOUNT_POINT}/www
install -d -o postgres -m 700 {DATA_DIR}
cd /
runuser -u postgres -- "$1/initdb" --no-sync -A trust -D {DATA_DIR}
echo "listen_addresses = '*'" >>{DATA_DIR}/postgresql.conf
echo "host all all 10.77.0.0/24 trust" >>{DATA_DIR}/pg_hba.conf
umount {MOUNT_POINT}
"""

_CONFIGURATION = """\
property stonith-enabled=true dc-deadtime=2s
rsc_defaults resource-stickiness=100
primitive fs ocf:heartbeat:Filesystem params device={device} directory={point} fstype=ext4 \
  op monitor interval=10s timeout=40s
primitive db ocf:heartbeat:pgsql params pgctl={programs}/pg_ctl psql={programs}/psql pgdata={data} \
  monitor_user=postgres monitor_password={secret} \
  op monitor interval=10s timeout=30s op start timeout=120s op stop timeout=120s
primitive web systemd:shop-web op monitor interval=10s timeout=60s op start timeout=100s op stop timeout=100s
primitive ip ocf:heartbeat:IPaddr2 params ip={address} cidr_netmask=24 nic=eth0 op monitor interval=10s timeout=20s
group shop fs db web ip
"""

_FENCE_DEVICE = "primitive fence-{node} stonith:fence_dummy params pcmk_host_list={node} status_file={file}\n"


def is_installed() -> bool:
    return bool(database.version()) and all(map(shutil.which, ("pacemakerd", "corosync", "crm", "fence_dummy")))


class PacemakerCluster:
    """Pacemaker without resources, on the nodes of a hasys cluster."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster, self.lab = cluster, cluster.lab
        self.machines = [cluster.machine(name) for name in cluster.nodes]

    def install(self) -> None:
        with ThreadPoolExecutor() as pool:
            list(pool.map(self._install, self.machines))

    def _install(self, machine: Machine) -> None:
        for name, text in _UNITS.items():
            file = machine.disk / "systemd/system" / name
            file.parent.mkdir(exist_ok=True)
            file.write_text(text)
        nodes = "".join(
            f"  node {{\n name: {m.name}\n nodeid: {m.spec.host}\n ring0_addr: {m.address(1)}\n }}\n"
            for m in self.machines
        )
        config = _COROSYNC_CONFIG.format(two_node=int(len(self.machines) == 2), nodes=nodes)
        machine.run("tee", "/etc/corosync/corosync.conf", feed=config)
        self.fence_file(machine.name).write_text("on")
        # Without this first CIB, a new cluster waits 20 s for a coordinator.
        machine.run("sh", "-ec", _WRITE_FIRST_CIB, feed=_FIRST_CIB)
        machine.run("mkdir", "-p", MOUNT_POINT)
        machine.run("systemctl", "enable", "--now", "corosync", "pacemaker", timeout=TIMEOUT_SECONDS)

    def fence_file(self, node: str) -> Path:
        return self.lab.record.data / f"power-of-{node}"

    def configure(self, text: str) -> None:
        """Add to the configuration, in the syntax of crmsh."""
        self._any_machine().run("crm", "--force", "configure", "load", "update", "-", feed=text, timeout=60)

    def crm(self, *arguments: str) -> None:
        self._any_machine().run("crm", "--force", *arguments, timeout=TIMEOUT_SECONDS)

    def running_on(self) -> list[str]:
        """Return the nodes that have a process of Corosync or Pacemaker."""
        return [m.name for m in self.machines if m.on and (m.processes("corosync") or m.processes("pacemakerd"))]

    def _any_machine(self) -> Machine:
        on = [machine for machine in self.machines if machine.on]
        return next((machine for machine in on if machine.processes("pacemakerd")), on[0])

    def status(self) -> ElementTree.Element:
        """Return the output of crm_mon, or an empty element if Pacemaker does not run."""
        with suppress(LabError, ElementTree.ParseError):
            return ElementTree.fromstring(self._any_machine().run("crm_mon", "--output-as=xml"))
        return ElementTree.Element("pacemaker-result")

    def configuration(self) -> str:
        """Return the configuration section of the CIB, as text."""
        return self._any_machine().run("cibadmin", "--query", "--scope", "configuration")

    def wait_online(self) -> None:
        online = "nodes/node[@online='true'][@pending='false']"
        until(lambda: len(self.status().findall(online)) == len(self.machines), TIMEOUT_SECONDS, "every Pacemaker node")

    def was_fencing_requested(self) -> bool:
        """Return whether the log of any node shows a request to fence."""
        logs = (machine.run("cat", "/var/log/pacemaker/pacemaker.log") for machine in self.machines)
        return any("Requesting fencing" in log for log in logs)


class PacemakerLab(PacemakerCluster):
    """A hasys cluster without groups, whose nodes also form a Pacemaker cluster that runs the service."""

    def __init__(self, cluster: Cluster) -> None:
        super().__init__(cluster)
        self.disk = TwoKernelDisk(self.lab.record.data / "storage", self.machines, megabytes=256)
        self.lab.on_close(self.disk.close)
        self.watch = self.lab.watch([VIP], cluster.nodes)
        self.probe = self.lab.probe(VIP)

    def start(self) -> None:
        """Start Pacemaker, and wait until it runs the service."""
        first, programs = self.machines[0], database.PROGRAMS / database.version() / "bin"
        self.install()
        first.run("sh", "-ec", _CREATE_DATA, self.disk.device, str(programs), timeout=TIMEOUT_SECONDS)
        text = _CONFIGURATION.format(
            device=self.disk.device, point=MOUNT_POINT, programs=programs, data=DATA_DIR, address=VIP, secret=SECRET
        )
        text += "".join(_FENCE_DEVICE.format(node=name, file=self.fence_file(name)) for name in self.cluster.nodes)
        self.wait_online()
        programs_in_use = (
            Program("db", frozenset({b"no environment"}), f"postgres -D {DATA_DIR}".encode()),
            Program("web", frozenset({f"{booted.UNIT}={WEB_UNIT}".encode()})),
        )
        self.lab.holders.track([Disk(self.disk.device), *programs_in_use])
        self.configure(text)
        self.wait_running()

    def service_pids(self, node: str) -> list[int]:
        """Return the main processes of the database and the web server on a node."""
        machine = self.cluster.machine(node)
        return [*machine.processes(DATA_DIR), *machine.processes("http.server")]

    def holder(self) -> str:
        """Return the node on which Pacemaker manages and runs the whole group, or "" if there is none."""
        members = self.status().findall("resources/group/resource[@role='Started'][@failed='false'][@managed='true']")
        nodes = [node.attrib["name"] for member in members for node in member.iterfind("node")]
        return nodes[0] if len(nodes) == len(RESOURCES) and len(set(nodes)) == 1 else ""

    def wait_running(self, node: str = "") -> str:
        """Wait until Pacemaker runs the group (on ``node``, if given) and is idle. Return the holder."""
        until(lambda: (holder := self.holder()) and node in ("", holder), TIMEOUT_SECONDS, "Pacemaker to run the group")
        self._any_machine().run("crm_resource", "--wait", timeout=TIMEOUT_SECONDS)
        return self.holder()


_FIRST_CIB = """\
<cib validate-with="pacemaker-3.9" admin_epoch="0" epoch="1" num_updates="0"><configuration>
<crm_config><cluster_property_set id="cib-bootstrap-options">
<nvpair id="cib-bootstrap-options-dc-deadtime" name="dc-deadtime" value="2s"/>
</cluster_property_set></crm_config><nodes/><resources/><constraints/></configuration></cib>
"""
_WRITE_FIRST_CIB = "install -o hacluster -g haclient -m 600 /dev/stdin /var/lib/pacemaker/cib/cib.xml"


@contextmanager
def pacemaker_lab(nodes: tuple[str, ...] = ("n1", "n2"), policy: str = "") -> Iterator[PacemakerLab]:
    """Yield a lab in which Pacemaker runs the service."""
    if not is_installed():
        pytest.skip("needs Pacemaker, crmsh, the fence agents and PostgreSQL: make adoption")
    with lab_or_skip() as lab:
        cluster = create_cluster(lab, nodes, policy)
        with skip_without_systemd():
            booted.start(cluster, whole=True)
        pacemaker = PacemakerLab(cluster)
        pacemaker.start()
        cluster.wait_ready()
        yield pacemaker
