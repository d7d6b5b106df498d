"""Test that a request about a node is answered by that node, through any server, with or without a leader."""

import asyncio
import os
import select
import sys
from pathlib import Path
from unittest.mock import Mock

import pytest

from hasys.api.schema.errors import Denied, Invalid
from hasys.api.server import node_diagnostics_service
from hasys.linux.syscalls import pidfd_open
from hasys.model.errors import NotFound, Refused
from hasys.v1 import api_pb2 as api
from hasys.v1 import monitors_pb2 as mpb
from hasys.v1 import objects_pb2 as pb
from tests.support.api.cluster import Cluster
from tests.support.messages import pattern
from tests.support.store.builders import group, vip

pytestmark = pytest.mark.anyio

HELPER_SCRIPT = """
import os, sys, time
from hasys.v1 import api_pb2 as api
args = sys.argv[1:]
if args[0] == "inventory":
    response = api.InventoryResponse(node=args[args.index("--") + 1], users=["root"])
    response.paths.extend(api.PathFacts(path=path) for path in args[3:])
    sys.stdout.buffer.write(response.SerializeToString())
elif args[0] == "monitor":
    request = api.ListResponse.FromString(sys.stdin.buffer.read())
    kinds = " ".join(obj.WhichOneof("kind") for obj in request.objects)
    response = api.TryMonitorResponse(node=args[2], detail=f"{kinds}; port {request.objects[0].monitor.spec.tcp.port}")
    sys.stdout.buffer.write(response.SerializeToString())
else:
    print("first\\nhalf", end="", flush=True)
    if "--follow" in args:
        print(" done", os.getpid(), flush=True)
        time.sleep(60)
"""


@pytest.fixture(autouse=True)
def fake_helper(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Replace the helper program that inspects the machine with ``HELPER_SCRIPT``."""
    file = tmp_path / "tells.py"
    file.write_text(HELPER_SCRIPT)
    monkeypatch.setattr(node_diagnostics_service, "HELPER_COMMAND", (sys.executable, str(file)))


@pytest.mark.parametrize("server", ["n1", "n2"], ids=["the leader", "another"])
@pytest.mark.parametrize("target", ["n1", "n3"])
async def test_target_node_answers_through_any_server(cluster: Cluster, server: str, target: str) -> None:
    client = await cluster.client("admin", "admin", server, follow_leader=False)
    response = await client.inventory(target, ["/etc/fstab"])
    assert Path(response.node).parent.name == target
    assert ([path.path for path in response.paths], list(response.users)) == (["/etc/fstab"], ["root"])


async def test_node_describes_its_certificates_without_a_leader(cluster: Cluster) -> None:
    cluster.elect(None)
    client = await cluster.client("admin", "admin", "n2")
    request = api.DescribeNodeRequest(node="n3")
    response = await client.call("/hasys.v1.Nodes/Describe", request, api.DescribeNodeResponse, 20.0)
    assert (response.node, response.HasField("rolling")) == ("n3", False)
    assert min(response.certificate_ends.seconds, response.ca_ends.seconds) > 0


async def test_inventory_needs_no_leader(cluster: Cluster) -> None:
    cluster.elect(None)
    client = await cluster.client("admin", "admin", "n2")
    assert (await client.inventory("n3")).users


async def test_logs_stream_whole_lines_and_helper_exits_when_reader_leaves(cluster: Cluster) -> None:
    client = await cluster.client("admin", "admin", "n2")
    assert b"".join([chunk.text async for chunk in client.logs("n3")]) == b"first\nhalf"
    log = client.logs("n3", follow=True)
    async with asyncio.timeout(20):
        output = (await anext(log)).text
        while not output.endswith(b"\n") or b"done" not in output:
            output += (await anext(log)).text
        assert output.startswith(b"first\nhalf done ")
        pidfd = pidfd_open(int(output.split()[-1]))
        await log.aclose()  # type: ignore[attr-defined]
        exited, _, _ = await asyncio.to_thread(select.select, [pidfd], [], [], 10)
    os.close(pidfd)
    assert exited, "the program keeps running although its output is no longer read"


async def test_pipes_of_a_helper_are_closed_without_waiting_for_its_exit() -> None:
    async with node_diagnostics_service.NodesService._run_diagnostics_helper(None, "logs", "--follow") as child:
        assert await child.stdout.readline() == b"first\n"
    is_closed = child._transport.is_closing()
    await child.wait()
    assert is_closed


async def test_unanswerable_request_reports_reason(cluster: Cluster) -> None:
    client = await cluster.client()
    with pytest.raises(NotFound, match=pattern("api.node_not_found", node="'n9'")):
        await client.inventory("n9")
    with pytest.raises(
        Invalid, match=pattern("api.invalid_inventory_paths") + pattern("api.invalid_inventory_path", path="'etc'")
    ):
        await client.inventory("n1", ["etc"])
    await cluster.members["n3"].stop()
    with pytest.raises(Refused, match=pattern("api.node_not_responding", node="n3")):
        await client.inventory("n3")


async def test_error_names_node_that_runs_older_version(cluster: Cluster) -> None:
    router = cluster.members["n3"].server._router
    for table in (router._leader_handlers, router._follower_handlers):
        del table["/hasys.v1.Nodes/Inventory"]
    with pytest.raises(Refused, match=pattern("api.node_unimplemented", node="n3")):
        await (await cluster.client("admin", "admin", "n1")).inventory("n3")


async def test_node_cannot_query_other_nodes(cluster: Cluster) -> None:
    node = await cluster.client("node", "n2")
    with pytest.raises(Denied):
        await node.inventory("n1")
    with pytest.raises(Denied):
        await anext(node.logs("n1"))


async def test_helper_failure_is_reported_as_error(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(node_diagnostics_service, "HELPER_COMMAND", ("false",))
    with pytest.raises(Refused, match=pattern("api.inventory_timed_out")):
        await (await cluster.client()).inventory("n1")


async def test_try_monitor_runs_stored_or_given_spec_on_named_node(cluster: Cluster) -> None:
    admin = await cluster.client()
    stored = pb.Object()
    stored.monitor.metadata.CopyFrom(pb.Metadata(name="answers", group="web"))
    stored.monitor.spec.tcp.port = 80
    await admin.apply([group("web", "n1", "n3"), vip(), stored])
    response = await admin.try_monitor("n3", "web", "answers")
    assert Path(response.node).parent.name == "n3"
    assert response.detail == "monitor group virtual_ip monitor; port 80"
    other = mpb.MonitorSpec(tcp=mpb.TcpMonitor(port=81))
    assert (await admin.try_monitor("n3", "web", "new", other)).detail == "monitor group virtual_ip monitor; port 81"
    with pytest.raises(NotFound, match=pattern("api.member_object_not_found", name="'new'", group="'web'")):
        await admin.try_monitor("n3", "web", "new")
    with pytest.raises(Refused, match=pattern("api.monitor_test_wrong_node", group="web", node="n2")):
        await admin.try_monitor("n2", "web", "answers")
    with pytest.raises(Invalid, match=r"spec\.tcp\.port"):
        await admin.try_monitor("n3", "web", "new", mpb.MonitorSpec(tcp=mpb.TcpMonitor()))


async def test_members_on_loopback_send_no_probes(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(node_diagnostics_service, "probe_addresses", probe := Mock())
    client = await cluster.client()
    await client.apply([group(), vip()])
    request = api.ProbeAddressesRequest(node="n2", interfaces={"192.0.2.50/24": "eth0"})
    await client.call("/hasys.v1.Nodes/ProbeAddresses", request, api.ProbeAddressesResponse, 20.0)
    probe.assert_not_called()
    request.interfaces["printer"] = "eth0"
    with pytest.raises(Invalid, match=pattern("api.invalid_probe")):
        await client.call("/hasys.v1.Nodes/ProbeAddresses", request, api.ProbeAddressesResponse, 20.0)
