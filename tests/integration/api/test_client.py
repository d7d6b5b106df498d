"""Test the API client: server selection, failover between servers, safe retries and error reporting."""

import asyncio
import socket
from contextlib import aclosing
from dataclasses import replace
from pathlib import Path
from typing import Any

import anyio
import pytest

from hasys.api.client import Client, Context, connection, from_node_config, load_context
from hasys.api.client.connection import LONG_KEEPALIVE_SECONDS
from hasys.api.schema.errors import TooLarge
from hasys.api.schema.kinds import Ref
from hasys.api.server.status_service import StatusService
from hasys.model.errors import ConfigRefused, TimedOut, Unavailable, Unknown, Unreached
from hasys.v1 import api_pb2
from hasys.v1 import objects_pb2 as pb
from hasys.v1.api_pb2 import WatchResponse
from tests.proofs import proves
from tests.support.api.cluster import Cluster
from tests.support.api.relay import running_relay
from tests.support.messages import pattern
from tests.support.ports import free_port
from tests.support.store.builders import group

pytestmark = pytest.mark.anyio


def hang_proposals(engine: Any) -> asyncio.Event:
    """Make all further proposals to ``engine`` hang. Return an event that is set when one starts."""
    proposed = asyncio.Event()

    async def hang_forever(command: bytes, *, timeout: float) -> object:
        proposed.set()
        await asyncio.Event().wait()
        raise AssertionError

    engine.propose = hang_forever
    return proposed


@proves("bounds")
async def test_oversized_request_is_rejected_before_sending_and_error_names_limit(cluster: Cluster) -> None:
    client = await cluster.client()
    big = group("web")
    big.group.metadata.labels["x"] = "y" * (5 << 20)
    with pytest.raises(TooLarge, match="^" + pattern("api_client.request_too_large", size="5.0", limit=4) + "$"):
        await client.apply([big])
    assert not (await client.list("Group")).objects


async def test_client_skips_server_that_is_down(cluster: Cluster) -> None:
    client = await cluster.client()
    await cluster.members["n1"].stop()
    cluster.elect("n2")
    assert len((await client.list("Node")).objects) == 3


async def test_client_does_not_wait_for_unresponsive_server(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    """The socket listens but is never served, so the connection opens and receives nothing."""
    monkeypatch.setattr("hasys.api.client.connection.CONNECT_TIMEOUT", 60.0)
    with socket.socket() as listener:
        listener.bind(("127.0.0.1", 0))
        listener.listen(8)
        files = cluster.authority.issue("admin", "admin")
        context = cluster.context(files)
        servers = (f"127.0.0.1:{listener.getsockname()[1]}", *context.servers)
        async with Client(Context("demo", servers, context.ca, context.certificate, context.key)) as client:
            assert len((await client.list("Node")).objects) == 3


@pytest.mark.parametrize("name", ["grpc_proxy", "https_proxy", "http_proxy"])
async def test_client_ignores_proxy_environment_variables(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch, name: str
) -> None:
    """On hosts that reach the internet through a proxy, /etc/environment sets the proxy for every program."""
    monkeypatch.setenv(name, f"http://127.0.0.1:{free_port()}")
    assert len((await (await cluster.client()).list("Node", timeout=3)).objects) == 3


async def test_unreached_error_names_addresses_tried(cluster: Cluster) -> None:
    files = cluster.authority.issue("admin", "admin")
    target = f"127.0.0.1:{free_port()}"
    async with Client(Context("demo", (target,), files.ca, files.certificate, files.key)) as client:
        with pytest.raises(Unreached, match=target):
            await client.list("Node", timeout=0.3)


async def test_client_fails_long_before_timeout_when_no_server_is_reachable(cluster: Cluster) -> None:
    files = cluster.authority.issue("admin", "admin")
    target = f"127.0.0.1:{free_port()}"
    context = Context("demo", (target,), files.ca, files.certificate, files.key)
    async with Client(context) as client, asyncio.timeout(20.0):
        with pytest.raises(Unreached):
            await client.list("Node", timeout=60.0)
        with pytest.raises(Unreached):
            await anext(client.watch())


async def test_node_process_retries_connection_until_call_timeout(cluster: Cluster) -> None:
    """The store of the node may still be starting."""
    files = cluster.authority.issue("admin", "admin")
    target = f"127.0.0.1:{free_port()}"
    context = Context("demo", (target,), files.ca, files.certificate, files.key, patience=None)
    started_at = asyncio.get_running_loop().time()
    async with Client(context) as client:
        with pytest.raises(Unreached):
            await client.list("Node", timeout=1.5)
    assert asyncio.get_running_loop().time() - started_at >= 1.4


async def test_watch_gives_up_on_first_response_after_context_timeout(cluster: Cluster) -> None:
    files = cluster.authority.issue("admin", "admin")
    target = f"127.0.0.1:{free_port()}"
    context = Context("demo", (target,), files.ca, files.certificate, files.key, patience=0.1)
    async with Client(context) as client:
        with pytest.raises(Unavailable):
            await anext(client.watch())


async def test_write_fails_with_reason_when_there_is_no_leader(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("hasys.api.server.forwarding.ELECTION_WAIT_SECONDS", 0.0)
    client = await cluster.client()
    cluster.elect(None)
    with pytest.raises((Unavailable, TimedOut), match=pattern("api.no_leader")):
        await client.apply([group()], timeout=0.5)
    assert cluster.machine.group("web") is None


async def test_call_waits_for_election_to_finish(cluster: Cluster) -> None:
    client = await cluster.client()
    cluster.elect(None)
    asyncio.get_running_loop().call_later(0.05, cluster.elect, "n3")
    response = await client.apply([group()])
    assert response.results[0].action == "created"


async def test_client_switches_to_leader_named_by_follower(cluster: Cluster) -> None:
    client = await cluster.client("admin", "admin", "n2", "n1")
    await client.list("Node")
    assert client.preferred.target.startswith("127.0.0.1:")


async def test_agent_client_stays_with_local_server(cluster: Cluster) -> None:
    client = await cluster.client("node", "n2", "n2", "n1", follow_leader=False)
    await client.list("Node")
    assert client.preferred.target.startswith("127.0.0.2:")


async def test_agent_watch_returns_to_local_server_when_it_restarts(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    opened: list[str] = []
    original = connection.ServerConnection.stream

    def stream(server: connection.ServerConnection, path: str, response: Any) -> Any:
        opened.append(server.target)
        return original(server, path, response)

    async def until_served_by(target: str) -> None:
        async with asyncio.timeout(10):
            while not opened or opened[-1] != target:  # noqa: ASYNC110
                await asyncio.sleep(0.01)

    monkeypatch.setattr(connection.ServerConnection, "stream", stream)
    client = await cluster.client("node", "n2", "n2", "n3", follow_leader=False)
    own, other = client.context.servers
    watch = client.watch(["Group"])
    await anext(watch)  # no groups exist yet
    first_group = asyncio.ensure_future(anext(watch))
    await until_served_by(own)
    await cluster.members["n2"].stop()
    await until_served_by(other)
    await cluster.members["n2"].start()
    await until_served_by(own)
    await (await cluster.client()).apply([group()])
    response = await asyncio.wait_for(first_group, 5)
    assert [change.object.group.metadata.name for change in response.changes] == ["web"]


async def test_agent_watch_returns_to_local_server_once_it_knows_a_leader(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The server used in the meantime could be the next node to fail, and detecting that would take seconds."""
    monkeypatch.setattr(connection, "PENALTY_SECONDS", 60.0)
    monkeypatch.setattr("hasys.api.server.forwarding.ELECTION_WAIT_SECONDS", 0.01)
    served: list[str] = []
    original = connection.ServerConnection.stream

    def stream(server: connection.ServerConnection, path: str, response: Any) -> Any:
        served.append(server.target)
        return original(server, path, response)

    monkeypatch.setattr(connection.ServerConnection, "stream", stream)
    cluster.members["n2"].engine.elect(None)
    client = await cluster.client("node", "n2", "n2", "n3", follow_leader=False)
    own, other = client.context.servers
    watch = client.watch(["Group"])
    await anext(watch)  # no groups exist yet
    assert served[-1] == other
    first_group = asyncio.ensure_future(anext(watch))
    cluster.members["n2"].engine.elect("n1")
    async with asyncio.timeout(10):
        while served[-1] != own:  # noqa: ASYNC110
            await asyncio.sleep(0.01)
        await (await cluster.client()).apply([group()])
        assert [change.object.group.metadata.name for change in (await first_group).changes] == ["web"]


async def test_repeated_request_id_creates_one_operation(cluster: Cluster) -> None:
    client = await cluster.client()
    await client.apply([group()])
    request = api_pb2.CreateOperationRequest(
        spec=pb.OperationSpec(type=pb.OperationSpec.Pause, group="web"), request_id="same"
    )
    path = "/hasys.v1.Operations/Create"
    first = await client.call(path, request, pb.Operation, 2.0)
    second = await client.call(path, request, pb.Operation, 2.0)
    assert first.metadata.name == second.metadata.name
    list_request = api_pb2.ListOperationsRequest(group="web")
    response = await client.call("/hasys.v1.Operations/List", list_request, api_pb2.ListOperationsResponse, 2.0)
    assert len(response.operations) == 1


async def test_retried_delete_succeeds_when_lost_first_attempt_committed(cluster: Cluster) -> None:
    client = await cluster.client()
    await client.apply([group()])
    engine = cluster.members["n1"].engine
    original = engine.propose
    stopping: list[asyncio.Task[None]] = []

    async def commit_then_break(command: bytes, *, timeout: float) -> object:
        await original(command, timeout=timeout)
        cluster.elect("n2")
        stopping.append(asyncio.ensure_future(cluster.members["n1"].stop()))
        return await asyncio.Event().wait()

    engine.propose = commit_then_break  # type: ignore[method-assign, assignment]
    await client.delete(Ref("Group", "", "web"))
    assert cluster.machine.group("web") is None
    await asyncio.gather(*stopping)


async def test_timeout_error_warns_that_write_may_still_complete(cluster: Cluster) -> None:
    client = await cluster.client()
    await client.list("Node")
    hang_proposals(cluster.members["n1"].engine)
    with pytest.raises(TimedOut, match=pattern("api_client.deadline_exceeded")):
        await client.apply([group()], timeout=0.2)


async def test_anyio_timeout_cancels_only_the_call(cluster: Cluster) -> None:
    """The client must re-raise the original cancellation, or the scope treats it as that of an outer scope."""
    client = await cluster.client()
    await client.list("Node")
    hang_proposals(cluster.members["n1"].engine)
    with anyio.move_on_after(0.2) as scope:
        await client.apply([group()])
    assert scope.cancelled_caught
    assert len((await client.list("Node")).objects) == 3


async def test_call_is_retried_when_its_connection_is_retired(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(connection, "RETIRE_GRACE_SECONDS", 0.05)
    client = await cluster.client()
    await client.list("Node")
    engine = cluster.members["n1"].engine
    original, proposed = engine.propose, hang_proposals(engine)
    applied = asyncio.ensure_future(client.apply([group()]))
    await proposed.wait()
    engine.propose = original  # type: ignore[method-assign]
    client.preferred.retire()
    await applied
    assert cluster.machine.group("web") is not None


async def test_watch_resumes_when_its_connection_is_retired(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    """A connection is closed some time after the client certificate is renewed or the membership changes."""
    monkeypatch.setattr(connection, "RETIRE_GRACE_SECONDS", 0.05)
    client = await cluster.client()
    objects, status = client.watch(["Group"]), client.watch_status()
    await anext(objects)
    await anext(status)
    served_by = next(server for server in client.servers if server.channel is not None)
    served_by.retire()
    await asyncio.gather(*served_by.closing)
    await client.apply([group()])
    async with asyncio.timeout(5):
        assert [c.object.group.metadata.name for c in (await anext(objects)).changes] == ["web"]
        for _ in range(3):  # more than were already buffered
            await anext(status)


async def test_status_watch_restarts_when_idle_on_live_connection(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    sample, hung = StatusService._cached_or_fresh_sample, []

    async def hang_once(self: StatusService) -> Any:
        if not hung:
            hung.append(True)
            await asyncio.Event().wait()
        return await sample(self)

    monkeypatch.setattr(StatusService, "_cached_or_fresh_sample", hang_once)
    monkeypatch.setattr("hasys.api.client.STATUS_IDLE_SECONDS", 0.5)
    async with asyncio.timeout(20), aclosing((await cluster.client()).watch_status()) as status:
        await anext(status)
    assert hung


async def test_close_cancels_open_watches(cluster: Cluster) -> None:
    client = await cluster.client()
    watch = client.watch(["Group"])
    await anext(watch)
    pending = asyncio.ensure_future(anext(watch))
    await asyncio.sleep(0)
    await client.close()
    with pytest.raises(asyncio.CancelledError):
        await asyncio.wait_for(pending, 5)


async def test_close_fails_pending_calls_with_unknown_outcome(cluster: Cluster) -> None:
    client = await cluster.client()
    proposed = hang_proposals(cluster.members["n1"].engine)
    applied = asyncio.ensure_future(client.apply([group()]))
    await proposed.wait()
    await client.close()
    with pytest.raises(Unknown):
        await asyncio.wait_for(applied, 5)


async def test_watch_reports_only_differences_after_relist(cluster: Cluster) -> None:
    client = await cluster.client("admin", "admin", "n2", "n3")
    await client.apply([group("stays"), group("goes")])
    stream = client.watch(["Group"])
    first = await anext(stream)
    assert [change.type for change in first.changes] == [WatchResponse.ADDED, WatchResponse.ADDED, WatchResponse.SYNCED]
    await client.delete(Ref("Group", "", "goes"))
    await client.apply([group("new")])
    cluster.machine.restore(cluster.machine.revision, cluster.machine.snapshot())  # discards the watch history
    changes: list[tuple[int, str]] = []
    while len(changes) < 2:
        changes += [
            (change.type, change.object.group.metadata.name)
            for change in (await anext(stream)).changes
            if change.type != WatchResponse.SYNCED
        ]
    assert sorted(changes) == [(WatchResponse.ADDED, "new"), (WatchResponse.DELETED, "goes")]


def test_client_yaml_paths_are_relative_to_the_file(tmp_path: Path) -> None:
    file = tmp_path / "client.yaml"
    file.write_text("cluster: demo\nservers: ['10.0.0.1:7411']\ntls: {ca: ca.crt, certificate: a.crt, key: a.key}\n")
    context = load_context(tmp_path)
    assert context.servers == ("10.0.0.1:7411",)
    assert context.key == tmp_path / "a.key"


@pytest.mark.parametrize(
    ("text", "field"),
    [("servers: []", "servers"), ("- 1", "servers"), ("servers: [a:1]\ntls: 5", "tls"), ("a: [", "YAML")],
)
def test_invalid_client_yaml_is_rejected_with_file_and_field(tmp_path: Path, text: str, field: str) -> None:
    file = tmp_path / "client.yaml"
    file.write_text(text)
    with pytest.raises(ConfigRefused, match=field) as raised:
        load_context(file)
    assert str(file) in str(raised.value)


async def test_node_processes_try_local_server_first(cluster: Cluster) -> None:
    config = cluster.members["n2"].server._config
    context = from_node_config(config)
    assert context.servers[0].startswith("127.0.0.2:")
    assert not context.follow_leader


async def test_next_call_prefers_another_server_after_timeout(cluster: Cluster) -> None:
    files = cluster.authority.issue("admin", "admin")
    async with running_relay(cluster.context(files, "n1").servers[0]) as frozen:
        servers = (frozen.target, *cluster.context(files, "n2").servers)
        async with Client(Context("demo", servers, files.ca, files.certificate, files.key)) as client:
            await client.list("Node")
            frozen.flowing.clear()
            with pytest.raises(TimedOut):
                await client.list("Node", timeout=0.1)
            order = client.order(asyncio.get_running_loop().time())
            assert [server.target for server in order] == [servers[1], servers[0]]


async def test_penalized_servers_are_retried_oldest_failure_first(cluster: Cluster) -> None:
    files = cluster.authority.issue("admin", "admin")
    async with Client(cluster.context(files, "n1", "n2", "n3")) as client:
        first, second, third = client.servers
        first.penalized_until, second.penalized_until, third.penalized_until = 12.0, 11.0, 9.0
        assert client.order(10.0) == [third, second, first]


async def test_replaced_servers_are_no_longer_used(cluster: Cluster) -> None:
    files = cluster.authority.issue("n1", "node")
    own = cluster.context(files, "n1")
    async with Client(replace(own, follow_leader=False)) as client:
        await client.list("Node")
        await cluster.members["n1"].stop()
        cluster.elect("n2")
        client.set_servers(cluster.context(files, "n3", "n2").servers)
        assert len((await client.list("Node")).objects) == 3
        assert client.preferred.target == cluster.context(files, "n3").servers[0]


@pytest.mark.slow
@pytest.mark.parametrize("lasting", [False, True])
async def test_call_fails_over_from_frozen_server(cluster: Cluster, *, lasting: bool) -> None:
    """A client detects the frozen server within 1.6 s; a long-lived client takes a few seconds."""
    files = cluster.authority.issue("admin", "admin")
    async with running_relay(cluster.context(files, "n1").servers[0]) as frozen:
        servers = (frozen.target, *cluster.context(files, "n2").servers)
        context = Context("demo", servers, files.ca, files.certificate, files.key)
        async with Client(context, lasting=lasting) as client:
            await client.list("Node")
            frozen.flowing.clear()
            assert (
                len((await client.list("Node", timeout=LONG_KEEPALIVE_SECONDS + 4.0 if lasting else 4.0)).objects) == 3
            )


@pytest.mark.parametrize(("spread", "milliseconds"), [(0, 600), (2, 600), (12, 3600)])
async def test_keepalive_timeout_grows_in_large_clusters(cluster: Cluster, spread: int, milliseconds: int) -> None:
    async with Client(cluster.context(cluster.authority.issue("admin", "admin"), "n1")) as client:
        client.spread = spread
        options = dict(connection._channel_options(long_lived=True, timeout_scale=client.servers[0].timeout_scale()))
        assert options["grpc.http2.ping_timeout_ms"] == milliseconds
