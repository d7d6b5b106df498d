"""A hasys cluster that keeps its state in etcd. Each machine runs an etcd server next to the hasys store.

The etcd servers communicate over a third network, as docs/advanced/etcd.md recommends.
"""

import json
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from typing import Any

from hasys.lab.shell import LabError, until
from tests.support.certs import CertificateFiles, issue, make_ca
from tests.support.lab.instrumented import Cluster, Lab

CLIENT_PORT, PEER_PORT = 2379, 2380
QUOTA_BYTES = 32 * 1024 * 1024
MEMBER_NETWORKS, ETCD_NETWORK = (1, 0), 2
"""The indexes of the lab networks."""


class EtcdLab(Lab):
    """A lab whose machines start their etcd server, if they have one, when they are powered on."""

    def __init__(self) -> None:
        super().__init__()
        self.switch.networks = (*self.switch.networks, "etcd")
        self.servers: dict[str, tuple[str, ...]] = {}
        """The command line of the etcd server on each machine."""

    def power_on(self, name: str) -> None:
        super().power_on(name)
        if name in self.servers:
            self.machines[name].spawn(*self.servers[name])


class EtcdCluster(Cluster):
    """Three members and three etcd servers that use the default settings of etcd."""

    lab: EtcdLab

    def __init__(self, lab: EtcdLab, *, networks: Sequence[int] = MEMBER_NETWORKS, witness: str | None = "w") -> None:
        """Create the cluster. The members reach etcd over ``networks``.

        Without a witness, the third machine runs only etcd.
        """
        access = configure_servers(lab, networks)
        endpoints = [arg for endpoint in access["servers"] for arg in ("--etcd", endpoint)]
        tls = ("--etcd-ca", access["ca"], "--etcd-cert", access["certificate"], "--etcd-key", access["key"])
        if witness is None:
            lab.machine("w", 3)
        super().__init__(lab, witness=witness, profile="wan", options=["--store", "etcd", *endpoints, *tls])
        self._tls = ("--cacert", access["ca"], "--cert", access["certificate"], "--key", access["key"])

    def etcdctl(self, *argv: str, at: str = "w", feed: str | None = None) -> str:
        """Run etcdctl against the server on the machine ``at``."""
        machine = self.machine(at)
        endpoint = f"https://{machine.address(ETCD_NETWORK)}:{CLIENT_PORT}"
        return machine.run("etcdctl", "--endpoints", endpoint, *self._tls, *argv, feed=feed, timeout=30)

    def replace_server(self, name: str) -> None:
        """Replace a server that has lost its data with a new member, as in etcd's "Runtime reconfiguration" guide."""
        machine, argv = self.machine(name), self.lab.servers[name]
        listed = json.loads(self.etcdctl("member", "list", "--write-out=json"))["members"]
        (old,) = (member for member in listed if member.get("name") == name)
        for step in (("remove", f"{old['ID']:x}"), ("add", name, f"--peer-urls={','.join(old['peerURLs'])}")):
            until(partial(self._try_member_change, step), 20, "etcd to take a change of its members", every=0.5)
        machine.run("rm", "-rf", argv[argv.index("--data-dir") + 1])
        self.lab.servers[name] = (*argv, "--initial-cluster-state", "existing")
        machine.spawn(*self.lab.servers[name])

    def _try_member_change(self, step: Sequence[str]) -> bool:
        """Return whether etcd accepted the change.

        It refuses until its members have been connected for five seconds.
        """
        try:
            self.etcdctl("member", *step)
        except LabError as e:
            if "unhealthy cluster" not in str(e):
                raise
            return False
        return True


def configure_servers(lab: EtcdLab, networks: Sequence[int] = MEMBER_NETWORKS) -> dict[str, Any]:
    """Configure an etcd server for each machine, and return the ``etcd`` section of node.yaml."""
    addresses = {name: [f"10.{net}.0.{host}" for net in (77, 78, 79)] for host, name in enumerate(("n1", "n2", "w"), 1)}
    ca, data = make_ca("etcd"), lab.record.data
    for name, ips in addresses.items():
        files = issue(ca, data / "etcd-tls" / name, name, ips=tuple(ips))
        lab.servers[name] = _server_command(name, addresses, files, data / f"etcd-{name}")
    client = issue(ca, data / "etcd-tls" / "hasys", "hasys")
    return {
        "servers": [f"{ips[net]}:{CLIENT_PORT}" for net in networks for ips in addresses.values()],
        "ca": str(client.ca), "certificate": str(client.certificate), "key": str(client.key),
    }  # fmt: skip


def _server_command(name: str, addresses: dict[str, list[str]], files: CertificateFiles, data: Path) -> tuple[str, ...]:
    """Return the command line of a server. It sets ``--pre-vote``, which is the default since etcd 3.5."""
    members = ",".join(f"{other}=https://{ips[ETCD_NETWORK]}:{PEER_PORT}" for other, ips in addresses.items())
    client = ",".join(f"https://{address}:{CLIENT_PORT}" for address in addresses[name])
    peer = f"https://{addresses[name][ETCD_NETWORK]}:{PEER_PORT}"
    tls = [
        f"--{prefix}{option}={file}"
        for prefix in ("", "peer-")
        for option, file in (("cert-file", files.certificate), ("key-file", files.key), ("trusted-ca-file", files.ca))
    ]
    return (
        "etcd", "--name", name, "--data-dir", str(data), "--listen-client-urls", client, "--advertise-client-urls",
        client, "--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer, "--initial-cluster", members,
        "--client-cert-auth", "--peer-client-cert-auth", "--auto-compaction-retention", "1h", "--pre-vote", "--logger",
        "zap", f"--quota-backend-bytes={QUOTA_BYTES}", "--log-outputs", f"{data}.log", *tls,
    )  # fmt: skip
