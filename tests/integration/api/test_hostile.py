"""Test that the server rejects invalid certificates, spoofed identities, garbage and oversized messages.

None of them may change the stored state.
"""

import asyncio
import contextlib
import datetime
from pathlib import Path
from typing import Any

import grpc
import pytest

from hasys.api.client import Client
from hasys.api.client.caller_certificate_identity import Authenticator, parse_subject
from hasys.api.client.tls import CHANNEL_OPTIONS, MAX_MESSAGE_BYTES, TlsIdentity
from hasys.api.schema.errors import Denied, TooLarge
from hasys.model.errors import Unavailable
from hasys.v1 import api_pb2
from hasys.v1 import objects_pb2 as pb
from tests.proofs import proves
from tests.support.api.cluster import Cluster, running_cluster
from tests.support.api.pki import CertificateAuthority, TlsFiles
from tests.support.messages import pattern
from tests.support.store.builders import group

pytestmark = pytest.mark.anyio


async def raw_apply(
    cluster: Cluster, files: TlsFiles, server: str, request: api_pb2.ApplyRequest, **metadata: str
) -> grpc.StatusCode:
    """Call Apply over a plain gRPC channel, bypassing the hasys client, and return the status code."""
    target = cluster.context(files, server).servers[0]
    credentials = TlsIdentity(files.ca, files.certificate, files.key).client_credentials()
    options = [*CHANNEL_OPTIONS, ("grpc.max_send_message_length", -1)]
    async with grpc.aio.secure_channel(target, credentials, options=options) as channel:
        call: Any = channel.unary_unary(
            "/hasys.v1.Resources/Apply",
            api_pb2.ApplyRequest.SerializeToString,
            api_pb2.ApplyResponse.FromString,
        )
        pairs = tuple((key.replace("_", "-"), value) for key, value in metadata.items())
        try:
            await call(request, timeout=2.0, metadata=pairs)
        except grpc.aio.AioRpcError as e:
            return e.code()
        return grpc.StatusCode.OK


@proves("S4", "T8")
@pytest.mark.parametrize("server", ["n1", "n2"])
async def test_node_cannot_impersonate_admin(cluster: Cluster, server: str) -> None:
    """Only a voting member may forward calls, so any other node certificate gains nothing from the header."""
    request = api_pb2.ApplyRequest(objects=[group()])
    observer = cluster.authority.issue("n9", "node")
    code = await raw_apply(cluster, observer, server, request, hasys_forwarded="admin/root")
    assert code is grpc.StatusCode.PERMISSION_DENIED
    assert cluster.machine.group("web") is None


@proves("T8")
async def test_admin_cannot_impersonate_another_admin(cluster: Cluster) -> None:
    files = cluster.authority.issue("alice", "admin")
    request = api_pb2.ApplyRequest(objects=[group()])
    assert (
        await raw_apply(cluster, files, "n1", request, hasys_forwarded="admin/bob") is grpc.StatusCode.PERMISSION_DENIED
    )


@proves("S4", "row-30", "T1")
async def test_certificate_from_foreign_ca_is_rejected_by_tls(cluster: Cluster, tmp_path: Path) -> None:
    foreign = CertificateAuthority(tmp_path / "foreign").issue("admin", "admin")
    mixed = TlsFiles(cluster.authority.ca, foreign.certificate, foreign.key)
    async with Client(cluster.context(mixed)) as client:
        with pytest.raises(Unavailable):
            await client.list("Node", timeout=0.5)


@proves("T1")
async def test_expired_certificate_is_rejected_by_tls(cluster: Cluster) -> None:
    expired = cluster.authority.issue("admin", "admin", lifetime=-datetime.timedelta(hours=1))
    async with Client(cluster.context(expired)) as client:
        with pytest.raises(Unavailable):
            await client.list("Node", timeout=0.5)


@proves("T2")
async def test_certificate_with_other_cluster_id_is_denied(cluster: Cluster) -> None:
    other = cluster.authority.issue("admin", "admin", cluster_id="other")
    async with Client(cluster.context(other)) as client:
        with pytest.raises(Denied, match=pattern("authentication.other_cluster")):
            await client.list("Node")


@proves("T2")
async def test_certificate_without_role_is_denied(cluster: Cluster) -> None:
    client = await cluster.client("guest", "bob")
    with pytest.raises(Denied, match="no role"):
        await client.list("Node")


@proves("S4", "bounds", "T10")
async def test_oversized_message_is_rejected_before_it_is_read(cluster: Cluster) -> None:
    files = cluster.authority.issue("admin", "admin")
    big = group()
    big.group.metadata.labels["x"] = "y" * (MAX_MESSAGE_BYTES + 1)
    for server in ("n1", "n2"):
        code = await raw_apply(cluster, files, server, api_pb2.ApplyRequest(objects=[big]))
        assert code is grpc.StatusCode.RESOURCE_EXHAUSTED
    assert cluster.machine.group("web") is None


@proves("S4", "T10")
@pytest.mark.parametrize(
    "garbage", [b"\x00" * 65536, b"GET / HTTP/1.1\r\n\r\n", b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", b""]
)
async def test_server_survives_garbage_on_its_port(cluster: Cluster, garbage: bytes) -> None:
    host, _, port = cluster.context(cluster.authority.issue("admin", "admin"), "n1").servers[0].rpartition(":")
    reader, writer = await asyncio.open_connection(host, int(port))
    writer.write(garbage)
    if not garbage:
        writer.write_eof()
    with contextlib.suppress(ConnectionError):
        await asyncio.wait_for(reader.read(4096), timeout=5.0)
    writer.close()
    client = await cluster.client()
    assert len((await client.list("Node")).objects) == 3


@proves("bounds")
async def test_concurrent_calls_are_limited_and_ended_call_frees_its_slot(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("hasys.api.server.grpc_server.MAX_CONCURRENT_CALLS", 3)
    async with running_cluster(tmp_path, ("n1",)) as cluster:
        client = await cluster.client()
        watches = [client.watch(["Group"]) for _ in range(3)]
        for watch in watches:
            await anext(watch)
        with pytest.raises(TooLarge, match="oncurrent"):
            await client.list("Node")
        await watches[0].aclose()  # type: ignore[attr-defined]
        # The server receives the cancellation before the next call, but frees the slot only when the handler exits.
        async with asyncio.timeout(5):
            while not await _has_free_slot(client):  # noqa: ASYNC110
                await asyncio.sleep(0)


async def _has_free_slot(client: Client) -> bool:
    try:
        return len((await client.list("Node")).objects) == 1
    except TooLarge as e:
        if "oncurrent" not in str(e):
            raise
        return False


@proves("T10")
async def test_unknown_method_and_undecodable_request_are_rejected(cluster: Cluster) -> None:
    files = cluster.authority.issue("admin", "admin")
    target = cluster.context(files, "n1").servers[0]
    credentials = TlsIdentity(files.ca, files.certificate, files.key).client_credentials()
    async with grpc.aio.secure_channel(target, credentials, options=list(CHANNEL_OPTIONS)) as channel:
        codes = []
        for path, data in (("/hasys.v1.Resources/Nothing", b""), ("/hasys.v1.Resources/Apply", b"\xff\xff\xff\xff")):
            call: Any = channel.unary_unary(path, None, None)
            with pytest.raises(grpc.aio.AioRpcError) as raised:
                await call(data, timeout=2.0)
            codes.append(raised.value.code())
    assert codes[0] is grpc.StatusCode.UNIMPLEMENTED
    assert codes[1] in (grpc.StatusCode.INTERNAL, grpc.StatusCode.UNKNOWN, grpc.StatusCode.INVALID_ARGUMENT)


async def test_empty_object_rejects_whole_request(cluster: Cluster) -> None:
    files = cluster.authority.issue("admin", "admin")
    request = api_pb2.ApplyRequest(objects=[group(), pb.Object()])
    assert await raw_apply(cluster, files, "n1", request) is grpc.StatusCode.INVALID_ARGUMENT
    assert cluster.machine.group("web") is None


async def test_health_and_reflection_services_respond(cluster: Cluster) -> None:
    from grpc_health.v1 import health_pb2, health_pb2_grpc
    from grpc_reflection.v1alpha import reflection_pb2, reflection_pb2_grpc

    files = cluster.authority.issue("admin", "admin")
    target = cluster.context(files, "n2").servers[0]
    credentials = TlsIdentity(files.ca, files.certificate, files.key).client_credentials()
    async with grpc.aio.secure_channel(target, credentials, options=list(CHANNEL_OPTIONS)) as channel:
        health: Any = health_pb2_grpc.HealthStub(channel)
        response = await health.Check(health_pb2.HealthCheckRequest(service="hasys.v1.Resources"))
        assert response.status == health_pb2.HealthCheckResponse.SERVING
        reflection: Any = reflection_pb2_grpc.ServerReflectionStub(channel)
        requests = iter([reflection_pb2.ServerReflectionRequest(list_services="")])
        names = []
        async for item in reflection.ServerReflectionInfo(requests):
            names += [service.name for service in item.list_services_response.service]
        assert {"hasys.v1.Resources", "hasys.v1.Operations", "hasys.v1.Status"} <= set(names)


# ---------------------------------------------------------------- Certificate subjects


@proves("T2")
@pytest.mark.parametrize(
    ("subject", "expected"),
    [
        (b"CN=n1,OU=node,O=hasys:abc", {"CN": "n1", "OU": "node", "O": "hasys:abc"}),
        (rb"CN=a\,b,OU=node,O=hasys:abc", {"CN": "a,b", "OU": "node", "O": "hasys:abc"}),
        (rb"CN=a\,OU=admin,OU=node,O=hasys:abc", {}),
        (b"CN=a,OU=admin,OU=node,O=hasys:abc", {}),
        (b"CN=a+OU=admin,O=hasys:abc", {}),
        (b'CN="a",OU=admin', {}),
        (b"", {}),
        (b"garbage", {}),
        (b"\xff\xfe", {}),
    ],
)
def test_subject_is_parsed_strictly(subject: bytes, expected: dict[str, str]) -> None:
    assert dict(parse_subject(subject)) == expected


@proves("T8")
def test_forwarded_identity_is_trusted_only_from_voters() -> None:
    authenticator = Authenticator("abc", {"n1": True, "n4": False})
    voter, observer = b"CN=n1,OU=node,O=hasys:abc", b"CN=n4,OU=node,O=hasys:abc"
    forwarded = authenticator.authenticate(voter, "admin/alice")
    assert (forwarded.actor, forwarded.forwarded) == ("alice", True)
    with pytest.raises(Denied):
        authenticator.authenticate(observer, "admin/alice")
    with pytest.raises(Denied):
        authenticator.authenticate(voter, "root")
    with pytest.raises(Denied):
        authenticator.authenticate(None)
