"""Start real etcd servers for tests, on loopback and with mutual TLS."""

import asyncio
import base64
import json
import shutil
import subprocess
import urllib.request
from collections.abc import Mapping, Sequence
from pathlib import Path

import grpc

from hasys.config import EtcdConfig
from hasys.store.etcd.keys import delete, prefix_end
from hasys.store.etcd.state_import import create_client
from hasys.store.etcd.v3 import rpc_pb2 as pb
from hasys.util.verifying_tls import create_verifying_context
from tests.support import waiting
from tests.support.certs import CertificateFiles, issue, make_ca
from tests.support.ports import free_ports


class EtcdServer:
    """A single-member etcd cluster. Its data survives :meth:`stop`."""

    def __init__(self, directory: Path, options: Sequence[str] = (), address: str = "127.0.0.1") -> None:
        self._directory, self._options, self._address = directory / "etcd", options, address
        self._ca = make_ca("etcd")
        self._process: subprocess.Popen[bytes] | None = None
        self.port, self._peer_port = free_ports(2)
        self.endpoint = f"{address}:{self.port}"

    def issue(self, name: str) -> CertificateFiles:
        """Issue a certificate and key for a client."""
        return issue(self._ca, self._directory / "tls" / name, name, ips=(self._address,))

    async def start(self) -> None:
        """Start the server and wait until it answers."""
        files = self.issue("server")
        client, peer = f"https://{self.endpoint}", f"http://127.0.0.1:{self._peer_port}"
        argv = [
            "etcd", "--name", "one", "--data-dir", str(self._directory / "data"), "--listen-client-urls", client,
            "--advertise-client-urls", client, "--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer,
            "--initial-cluster", f"one={peer}", "--client-cert-auth", "--trusted-ca-file", str(files.ca),
            "--cert-file", str(files.certificate), "--key-file", str(files.key), "--logger", "zap",
            "--log-outputs", str(self._directory / "log"), *self._options,
        ]  # fmt: skip
        null = subprocess.DEVNULL
        self._process = await asyncio.to_thread(subprocess.Popen, argv, stdout=null, stderr=null)
        await self._header()

    def config_for(self, name: str) -> EtcdConfig:
        """Return the etcd settings that the node.yaml of the named member would contain."""
        files = self.issue(name)
        return EtcdConfig((self.endpoint,), files.ca, files.certificate, files.key, "/hasys/test/")

    async def set_quota_alarm(self, *, on: bool) -> None:
        """Raise the alarm that etcd raises when it reaches its quota, or clear it as an operator would."""
        action = pb.AlarmRequest.ACTIVATE if on else pb.AlarmRequest.DEACTIVATE
        alarm = pb.AlarmRequest(action=action, memberID=(await self._header()).member_id, alarm=pb.NOSPACE)
        await self._call("Maintenance/Alarm", alarm.SerializeToString())

    async def enable_auth(self, prefix: str, *names: str) -> None:
        """Enable authentication. Each named client, identified by its certificate, may access only the keys below
        ``prefix``.
        """
        end = prefix_end(prefix.encode()).decode()
        steps: list[tuple[str, dict[str, object]]] = [
            ("user/add", {"name": "root", "password": "x"}),
            ("user/grant", {"user": "root", "role": "root"}),
            ("role/add", {"name": "hasys"}),
            (
                "role/grant",
                {"name": "hasys", "perm": {"permType": 2, "key": _base64(prefix), "range_end": _base64(end)}},
            ),
        ]
        for name in names:
            steps += [
                ("user/add", {"name": name, "password": "x"}),
                ("user/grant", {"user": name, "role": "hasys"}),
            ]
        for step, body in [("role/add", {"name": "root"}), *steps, ("enable", {})]:
            await asyncio.to_thread(self._post_auth, step, body)

    async def add_role(self, name: str) -> None:
        """Add a role as the administrator, which changes the accounts while authentication is enabled."""
        encoded = name.encode()
        await self._call("Auth/RoleAdd", b"\x0a" + bytes([len(encoded)]) + encoded, "root")

    def _post_auth(self, step: str, body: Mapping[str, object]) -> None:
        """Call the auth API over HTTP, which etcd accepts until authentication is enabled."""
        files = self.issue("operator")
        tls = create_verifying_context(files.ca)
        tls.load_cert_chain(files.certificate, files.key)
        request = urllib.request.Request(f"https://{self.endpoint}/v3/auth/{step}", json.dumps(body).encode())
        with urllib.request.urlopen(request, context=tls, timeout=waiting.LIMIT_SECONDS) as response:
            response.read()

    async def compact(self) -> None:
        """Compact the key history up to the current revision."""
        request = pb.ResponseHeader(
            cluster_id=(await self._header()).revision
        )  # The revision is field 1 of CompactionRequest too.
        await self._call("KV/Compact", request.SerializeToString())

    async def _header(self) -> pb.ResponseHeader:
        response = await self._call("KV/Range", pb.RangeRequest(key=b"x").SerializeToString())
        return pb.RangeResponse.FromString(response).header

    async def _call(self, method: str, message: bytes, name: str = "operator") -> bytes:
        files = self.issue(name)
        credentials = grpc.ssl_channel_credentials(
            files.ca.read_bytes(), files.key.read_bytes(), files.certificate.read_bytes()
        )
        async with grpc.aio.secure_channel(self.endpoint, credentials) as channel:
            return await channel.unary_unary(f"/etcdserverpb.{method}")(
                message, timeout=waiting.LIMIT_SECONDS, wait_for_ready=True
            )

    def wipe(self) -> None:
        """Delete all stored data, as if an empty backup had been restored."""
        shutil.rmtree(self._directory / "data")

    async def stop(self) -> None:
        """Kill the server immediately, as if it had lost power."""
        if self._process is not None:
            self._process.kill()
            await asyncio.to_thread(self._process.wait)
            self._process = None


def _base64(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


async def delete_cluster_keys(config: EtcdConfig) -> None:
    """Delete the keys of one cluster, as ``etcdctl del --prefix`` does."""
    etcd, prefix = create_client(config), config.space.encode()
    await etcd.txn(pb.TxnRequest(success=[delete(prefix, prefix_end(prefix))]), timeout=waiting.LIMIT_SECONDS)
    await etcd.close()
