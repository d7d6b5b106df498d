"""Debian's keepalived as a systemd unit, on lab machines that also run a hasys cluster.

n1 is the MASTER for an IPv4 address. n2 is the MASTER for an IPv6 address, so each node holds one group and is the
Standby of the other. The notify script records each call, and the track script fails while /run/broken exists.
"""

import time
from collections.abc import Iterator
from contextlib import contextmanager

from hasys.lab import booted
from hasys.lab.shell import until
from tests.support.lab.adoption import create_cluster
from tests.support.lab.booted import skip_without_systemd
from tests.support.lab.environment import VIP, VIP6, lab_or_skip
from tests.support.lab.instrumented import Cluster

CONFIG_PATH = "/etc/keepalived/keepalived.conf"
PREFERRED = {VIP: "n1", VIP6: "n2"}
GROUPS = {VIP: "web", VIP6: "api"}
TIMEOUT_SECONDS = 60.0

_CONFIG = """\
global_defs {{
    router_id {node}
    script_user root
}}
vrrp_script not_broken {{
    script "/usr/bin/test ! -e /run/broken"
    interval 1
}}
vrrp_instance web {{
    state BACKUP
    nopreempt
    interface eth0
    virtual_router_id 51
    priority {web_priority}
    authentication {{
        auth_type PASS
        auth_pass s3cret
    }}
    virtual_ipaddress {{
        {vip}/24 label eth0:web
    }}
    track_script {{
        not_broken
    }}
    {notify} /etc/keepalived/notify
}}
include conf.d/*.conf
"""
_INCLUDED = """\
vrrp_instance api {{
    state BACKUP
    nopreempt
    interface eth0
    virtual_router_id 52
    priority {api_priority}
    virtual_ipaddress {{
        {vip6}/64
    }}
}}
"""
_INSTALL = """
mkdir -p /etc/keepalived/conf.d
printf %s "$0" >/etc/keepalived/keepalived.conf
printf %s "$1" >/etc/keepalived/conf.d/api.conf
printf '#!/bin/sh\\necho "$3" >>/var/log/notify.log\\n' >/etc/keepalived/notify
chmod 755 /etc/keepalived/notify
systemctl --no-reload enable keepalived
"""


class KeepalivedLab:
    """A hasys cluster without groups, on whose nodes keepalived holds two addresses."""

    def __init__(self, cluster: Cluster, notify: str = "notify") -> None:
        self.cluster, self.lab = cluster, cluster.lab
        self.machines = [cluster.machine(name) for name in cluster.nodes]
        for machine in self.machines:
            values = {
                "node": machine.name, "vip": VIP, "vip6": VIP6, "web_priority": 200 if machine.name == "n1" else 50,
                "api_priority": 200 if machine.name == "n2" else 50, "notify": notify,
            }  # fmt: skip
            machine.run("sh", "-ec", _INSTALL, _CONFIG.format(**values), _INCLUDED.format(**values))
        for machine in self.machines:
            machine.run("systemctl", "start", "--no-block", "keepalived")
        self.watch = self.lab.watch(list(PREFERRED), cluster.nodes)
        self.probes = [self.lab.probe(address) for address in PREFERRED]
        self.holders = self.wait_holders()

    def reconfigure(self, template: str) -> None:
        """Restart keepalived with another configuration, in which n1 has the higher ``{priority}``."""
        for machine, peer in zip(self.machines, reversed(self.machines), strict=True):
            priority = 150 if machine.name == "n1" else 100
            text = template.format(
                vip=VIP,
                vip6=VIP6,
                priority=priority,
                opposite=250 - priority,
                own=machine.address(),
                peer=peer.address(),
            )
            machine.run("sh", "-ec", f"systemctl stop keepalived; cat >{CONFIG_PATH}", feed=text)
        for machine in self.machines:
            machine.run("systemctl", "start", "keepalived")
        self.holders = self.wait_holders({VIP: "n1"})

    def wait_holders(self, expected: dict[str, str] | None = None) -> dict[str, str]:
        """Wait until one node answers for each address, or the ``expected`` one, and return these nodes."""
        found: dict[str, str] = {}

        def is_settled() -> bool:
            found.update({address: " ".join(self.watch.holders(address)) for address in PREFERRED})
            return set(found.values()) <= set(self.cluster.nodes) and (expected or {}).items() <= found.items()

        until(is_settled, TIMEOUT_SECONDS, f"one holder of each address: {expected or 'any'}")
        for probe in self.probes:
            probe.wait_answer(10)
        return found

    def running_on(self) -> list[str]:
        """Return the machines on which keepalived is active."""
        command = ("systemctl", "show", "--property=ActiveState", "--value", "keepalived")
        return [machine.name for machine in self.machines if machine.on and machine.run(*command).strip() == "active"]

    def notifications(self, node: str) -> list[str]:
        """Return the states with which the notify script has been called on a node."""
        return self.cluster.machine(node).run("sh", "-c", "cat /var/log/notify.log || true").split()

    def missed(self, since: float) -> float:
        """Return the longest time for which the client got no answer from an address."""
        for probe in self.probes:
            probe.wait_answer(10)
        return max(probe.outage(since).felt for probe in self.probes)

    def lost_packets(self, since: float) -> int:
        """Return the number of pings that were never answered."""
        end = time.monotonic()  # A later ping may still be in flight when the record is read.
        for probe in self.probes:
            probe.wait_answer(10)
        return sum(probe.outage(since, end).lost for probe in self.probes)


@contextmanager
def keepalived_lab(policy: str = "") -> Iterator[KeepalivedLab]:
    """Yield a lab in which keepalived holds both addresses."""
    with lab_or_skip() as lab:
        cluster = create_cluster(lab, policy=policy)
        with skip_without_systemd():
            booted.start(cluster, whole=True)
        # An adoption refuses a script for BACKUP under the policy safe.
        keepalived = KeepalivedLab(cluster, "notify_master" if policy == "safe" else "notify")
        cluster.wait_ready()
        yield keepalived
