"""Run Debian's Patroni in a lab: two database nodes, vip-manager, and etcd on both nodes and a third machine.

The setup follows the package's README.Debian, with ``synchronous_mode`` and ``pg_rewind``. Debian's vip-manager
supports only version 2 of the etcd API, so Patroni uses that version too.
"""

import json
from collections.abc import Mapping
from functools import partial

from hasys.lab.lab import Lab
from hasys.lab.machine import Machine
from hasys.lab.shell import LabError, until

FASTEST_TIMING = {"ttl": 20, "loop_wait": 1, "retry_timeout": 3}
"""The lowest values that Patroni's documentation permits, in seconds."""

_BOOT_SCRIPT = """
set -e
disk=$0 name=$1 host=$2 members=$3 version=$4
if [ ! -e /run/mounted ]; then
  for path in etc/patroni etc/postgresql var/lib/postgresql var/log/postgresql var/lib/etcd; do
    own=$disk/$(echo $path | tr / -)
    if [ ! -e $own ]; then
      mkdir $own
      chown --reference=/$path $own
      chmod --reference=/$path $own
      [ $path != etc/patroni ] || cp -a /$path/. $own
    fi
    mount --bind $own /$path
  done
  install -d -o postgres -g postgres -m 2775 /run/postgresql /run/postgresql/$version-main.pg_stat_tmp
  ip route add default via 10.77.0.254
  touch /run/mounted
fi
service() { user=$1; shift; while :; do setpriv --reuid=$user --regid=$user --init-groups -- "$@"; sleep 0.1; done }
service etcd etcd --name $name --data-dir /var/lib/etcd/default --enable-v2 --logger zap --log-level error \
  --listen-client-urls http://0.0.0.0:2379 --advertise-client-urls http://$host:2379 \
  --listen-peer-urls http://$host:2380 --initial-advertise-peer-urls http://$host:2380 \
  --initial-cluster $members &
until [ -e /etc/patroni/enabled ]; do sleep 0.1; done
set -a
. /etc/patroni/$version-main.vip
set +a
service root vip-manager &
cd /var/lib/postgresql
export HOME=/var/lib/postgresql
service postgres patroni /etc/patroni/$version-main.yml
"""
"""Starts the services that systemd would start."""

_SETUP_SCRIPT = r"""
set -e
cd /etc/patroni
printf 'etcd:\n  hosts:\n' > dcs.yml
for host in {hosts}; do echo "  - $host:2379" >> dcs.yml; done
sed -i -e 's/^#    synchronous_mode: false/    synchronous_mode: true/' \
  -e '/^#    rewind:/,/^#      password:/s/^#//' \
  -e '/NETWORK@/{{s/^#//;s/md5/trust/}}' {timing} config.yml.in
pg_createconfig_patroni --vip={address} {version} main
{interval}
touch enabled
"""


class PatroniCluster:
    """A Patroni cluster that runs in a lab."""

    def __init__(
        self, lab: Lab, nodes: Mapping[str, int], voter: str, address: str, version: int, timing: Mapping[str, int]
    ) -> None:
        """Boot the machines and set up Patroni.

        ``nodes`` run the database, and ``voter`` runs only etcd. ``timing`` overrides Patroni's defaults, in seconds.
        """
        self._lab = lab
        self._nodes = tuple(nodes)
        self._members = {**nodes, voter: len(nodes) + 1}
        self._config = f"/etc/patroni/{version}-main.yml"
        hosts = {name: f"10.77.0.{host}" for name, host in self._members.items()}
        peers = ",".join(f"{name}=http://{host}:2380" for name, host in hosts.items())
        for name, host in self._members.items():
            boot = ("sh", "-c", _BOOT_SCRIPT, str(lab.record.data / name), name, hosts[name], peers, str(version))
            lab.machine(name, host, boot)
        for name in nodes:
            until(partial(self._is_etcd_healthy, lab.machines[name]), 30, f"etcd of {name}")
            script = _SETUP_SCRIPT.format(
                hosts=" ".join(hosts.values()),
                address=address,
                version=version,
                timing=" ".join(f"-e 's/^    {key}: .*/    {key}: {value}/'" for key, value in timing.items()),
                interval=f"echo VIP_INTERVAL=100 >> {version}-main.vip" if timing else "",
            )
            lab.machines[name].run("sh", "-c", script)
        self.stabilize()

    def stabilize(self) -> str:
        """Power on every machine, wait for a leader and a synchronous standby, and return the leader's name."""
        for name in self._members:
            if not self._lab.machines[name].on:
                self._lab.power_on(name)
        until(self._has_sync_standby, 180, "Patroni to have a leader and a synchronous standby")
        return next(m["Member"] for m in self._list_members() if m["Role"] == "Leader")

    def switchover(self) -> None:
        """Perform a planned switchover."""
        self._patronictl("switchover", "--force")

    def _has_sync_standby(self) -> bool:
        state_by_role = {m["Role"]: m["State"] for m in self._list_members()}
        return state_by_role.get("Leader") == "running" and state_by_role.get("Sync Standby") in (
            "running",
            "streaming",
        )

    def _list_members(self) -> list[dict[str, str]]:
        try:
            members: list[dict[str, str]] = json.loads(self._patronictl("list", "-f", "json"))
        except LabError, ValueError:
            return []
        return members

    def _patronictl(self, *argv: str) -> str:
        machine = next(m for n in self._nodes if (m := self._lab.machines[n]).on)
        return machine.run("patronictl", "-c", self._config, *argv, timeout=60)

    @staticmethod
    def _is_etcd_healthy(machine: Machine) -> bool:
        try:
            machine.run("etcdctl", "endpoint", "health")
        except LabError:
            return False
        return True
