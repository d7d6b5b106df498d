"""Run Debian's Pacemaker and Corosync in a lab, with two nodes for the address and a third that only votes.

Corosync uses both networks as two knet links. There is no fence device, because hasys has none in this benchmark
either. A node that loses quorum stops its resources (``no-quorum-policy=stop``), but nothing enforces that. All other
settings are the defaults, except ``token``.
"""

import shutil
import xml.etree.ElementTree as ElementTree
from collections.abc import Mapping
from functools import partial

from hasys.lab.lab import Lab
from hasys.lab.machine import Machine
from hasys.lab.shell import LabError, until

ROLE = "pacemakerd"
"""The name of Pacemaker's main process."""

_CONFIG = """\
totem {{
  version: 2
  cluster_name: bench
  transport: knet
  crypto_cipher: none
  crypto_hash: none
  {token}
}}
quorum {{
  provider: corosync_votequorum
}}
logging {{
  to_stderr: yes
}}
nodelist {{
{nodes}
}}
"""

_NODE_CONFIG = (
    "  node {{\n name: {name}\n nodeid: {host}\n ring0_addr: 10.77.0.{host}\n ring1_addr: 10.78.0.{host}\n }}"
)

_BOOT_SCRIPT = """
set -e
if [ ! -e /run/mounted ]; then
  mount -t tmpfs tmpfs /dev/shm
  for part in cib cores pengine blackbox; do mkdir -p "$0/pacemaker/$part"; done
  mkdir -p "$0/corosync" "$0/log/pacemaker"
  chown -R hacluster:haclient "$0/pacemaker" "$0/log/pacemaker"
  mount --bind "$0/pacemaker" /var/lib/pacemaker
  mount --bind "$0/corosync" /var/lib/corosync
  mount --bind "$0/log" /var/log
  mkdir -p /run/crm /run/resource-agents /run/corosync
  chown hacluster:haclient /run/crm
  touch /run/mounted
fi
corosync -f -c "$1" &
exec pacemakerd
"""

_RESOURCE_XML = """\
<primitive id="vip" class="ocf" provider="heartbeat" type="IPaddr2">
  <instance_attributes id="vip-a">
    <nvpair id="vip-ip" name="ip" value="{address}"/><nvpair id="vip-mask" name="cidr_netmask" value="{prefix}"/>
    <nvpair id="vip-nic" name="nic" value="eth0"/>
  </instance_attributes>
  <meta_attributes id="vip-m"><nvpair id="vip-s" name="resource-stickiness" value="100"/></meta_attributes>
  <operations><op id="vip-mon" name="monitor" interval="10s"/></operations>
</primitive>"""


def missing_requirement() -> str | None:
    """Return a message that names a program missing from this machine, or None if all are installed."""
    for program in ("corosync", "pacemakerd", "crm_resource", "cibadmin"):
        if shutil.which(program) is None:
            return f"needs {program}: apt install pacemaker corosync pacemaker-cli-utils resource-agents"
    return None


class PacemakerCluster:
    """A Pacemaker cluster that runs in a lab."""

    def __init__(self, lab: Lab, nodes: Mapping[str, int], voter: str, address: str, token: int | None) -> None:
        """Boot the machines and configure the address resource.

        ``nodes`` may run ``address``, which includes the prefix length. ``voter`` only votes. ``token`` is Corosync's
        token timeout in milliseconds, or None for the default.
        """
        self._lab = lab
        self._nodes = tuple(nodes)
        self._members = {**nodes, voter: len(nodes) + 1}
        config = lab.record.data / "corosync.conf"
        node_list = "\n".join(_NODE_CONFIG.format(name=n, host=h) for n, h in self._members.items())
        config.write_text(_CONFIG.format(token=f"token: {token}" if token else "", nodes=node_list), encoding="ascii")
        for name, host in self._members.items():
            disk = lab.record.data / name
            lab.machine(name, host, ("sh", "-c", _BOOT_SCRIPT, str(disk), str(config)))
        until(lambda: len(self._online_nodes()) == len(self._members), 90, "every Pacemaker node to be online")
        first = lab.machines[self._nodes[0]]
        for option, value in (("stonith-enabled", "false"), ("no-quorum-policy", "stop")):
            first.run("crm_attribute", "-t", "crm_config", "-n", option, "-v", value)
        ip, _, prefix = address.partition("/")
        first.run("cibadmin", "-o", "resources", "-C", "-X", _RESOURCE_XML.format(address=ip, prefix=prefix))
        first.run("cibadmin", "-o", "constraints", "-C", "-X", _ban_constraint(voter))

    def stabilize(self) -> None:
        """Power on every node, clear any move constraint, and wait until all are online and the address is started."""
        for name in self._members:
            if not self._lab.machines[name].on:
                self._lab.power_on(name)
        until(lambda: len(self._online_nodes()) == len(self._members), 90, "every Pacemaker node to be online")
        self._any_running_machine().run("crm_resource", "--clear", "-r", "vip")
        until(partial(self._is_stable), 60, "Pacemaker to come to rest")

    def move(self, away_from: str) -> None:
        """Request a planned move of the address to the other node."""
        target = next(n for n in self._nodes if n != away_from)
        self._lab.machines[target].run("crm_resource", "--move", "-r", "vip", "-N", target)

    def _any_running_machine(self) -> Machine:
        return next(m for n in self._members if (m := self._lab.machines[n]).on)

    def _status(self) -> ElementTree.Element | None:
        try:
            return ElementTree.fromstring(
                self._any_running_machine().run("crm_mon", "-1", "--output-as=xml", timeout=20)
            )
        except LabError, ElementTree.ParseError:
            return None

    def _online_nodes(self) -> list[str]:
        status = self._status()
        if status is None:
            return []
        return [n.attrib["name"] for n in status.iterfind("./nodes/node") if n.attrib["online"] == "true"]

    def _is_stable(self) -> bool:
        dc = next((m for n in self._members if (m := self._lab.machines[n]).on), None)
        status = self._status()
        if dc is None or status is None:
            return False
        started = [
            r
            for r in status.iterfind("./resources/resource")
            if r.attrib["role"] == "Started" and r.attrib["failed"] == "false"
        ]
        return len(started) == 1 and len(started[0].findall("node")) == 1


def _ban_constraint(voter: str) -> str:
    """Return the XML constraint that keeps the address off ``voter``."""
    return f'<rsc_location id="vote-only" rsc="vip" node="{voter}" score="-INFINITY" resource-discovery="never"/>'
