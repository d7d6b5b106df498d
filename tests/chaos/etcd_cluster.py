"""A cluster of three stores that keep their state in a three-server etcd, with one etcd server per store."""

import signal
import subprocess
from collections.abc import Iterable
from pathlib import Path

import yaml

from tests.chaos.cluster import NAMES, StoreCluster
from tests.support.certs import issue, make_ca

CLIENT_PORT, PEER_PORT = 2379, 2380


class EtcdCluster(StoreCluster):
    """A cluster in which killing or pausing a store does the same to its etcd server, as if they shared a machine."""

    def __init__(self, folder: Path) -> None:
        super().__init__(folder)
        self._etcd_ca = make_ca("etcd")
        self._servers: dict[str, subprocess.Popen[bytes]] = {}

    def _write_node(self, name: str) -> None:
        super()._write_node(name)
        files = issue(self._etcd_ca, self.directory / name / "etcd", name, ips=(self.address(name),))
        path = self.directory / name / "node.yaml"
        config = yaml.safe_load(path.read_text())
        config["etcd"] = {
            "servers": [f"{self.address(n)}:{CLIENT_PORT}" for n in NAMES],
            "ca": str(files.ca), "certificate": str(files.certificate), "key": str(files.key),
        }  # fmt: skip
        path.write_text(yaml.safe_dump(config))

    def start(self, names: Iterable[str] = NAMES) -> None:
        nodes = tuple(names)
        for name in nodes:
            if name not in self._servers or self._servers[name].poll() is not None:
                self._servers[name] = self._start_etcd(name)
        super().start(nodes)

    def _start_etcd(self, name: str) -> subprocess.Popen[bytes]:
        etcd_dir = self.directory / name / "etcd"
        client_url, peer_url = f"https://{self.address(name)}:{CLIENT_PORT}", f"http://{self.address(name)}:{PEER_PORT}"
        members = ",".join(f"{n}=http://{self.address(n)}:{PEER_PORT}" for n in NAMES)
        argv = [
            "etcd", "--name", name, "--data-dir", str(etcd_dir / "data"), "--listen-client-urls", client_url,
            "--advertise-client-urls", client_url, "--listen-peer-urls", peer_url, "--initial-advertise-peer-urls",
            peer_url, "--initial-cluster", members, "--client-cert-auth", "--trusted-ca-file", str(etcd_dir / "ca.crt"),
            "--cert-file", str(etcd_dir / "node.crt"), "--key-file", str(etcd_dir / "node.key"), "--logger", "zap",
            "--log-outputs", str(etcd_dir / "log"), "--heartbeat-interval", "50", "--election-timeout", "500",
        ]  # fmt: skip
        null = subprocess.DEVNULL
        return subprocess.Popen(argv, stdout=null, stderr=null)

    def signal(self, name: str, number: signal.Signals) -> None:
        super().signal(name, number)
        self._servers[name].send_signal(number)

    def kill(self, names: Iterable[str]) -> None:
        victims = tuple(names)
        for name in victims:
            if name in self._servers:
                self._servers[name].kill()
        super().kill(victims)
        for name in victims:
            if name in self._servers:
                self._servers[name].wait()

    def close(self) -> None:
        self.kill(NAMES)
        super().close()
