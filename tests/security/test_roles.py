"""Tests for the calls that a certificate with a lower role may not make, on the leader or through a follower."""

import inspect
import re

import pytest

from hasys.api.schema.errors import Denied
from hasys.api.schema.kinds import Ref
from hasys.api.server import maintenance_service
from hasys.v1 import objects_pb2 as pb
from tests.proofs import proves
from tests.support.api.cluster import Cluster
from tests.support.messages import english, pattern
from tests.support.store.builders import group

pytestmark = pytest.mark.anyio


@proves("T3")
@pytest.mark.parametrize("server", ["n1", "n2"])
@pytest.mark.parametrize("name", ["n2", "n3"])
async def test_member_certificate_cannot_change_or_delete_objects(api_cluster: Cluster, server: str, name: str) -> None:
    """This includes a witness (n3 here). It has a node certificate, so it may only read and report for itself."""
    client = await api_cluster.client("node", name, server)
    with pytest.raises(
        Denied, match=pattern("authorization.admin_required", action=re.compile(pattern("permission.apply") + ".*"))
    ):
        await client.apply([group()])
    with pytest.raises(
        Denied, match=pattern("authorization.admin_required", action=re.compile(pattern("permission.delete") + ".*"))
    ):
        await client.delete(Ref("Node", "", "n1"))
    with pytest.raises(
        Denied, match=pattern("authorization.other_node", action=english("permission.report"), node="'n1'")
    ):
        await client.report("n1", events=[pb.Event(reason="Started")])
    assert api_cluster.machine.group("web") is None


@proves("T3")
@pytest.mark.parametrize("server", ["n1", "n2"])
async def test_member_certificate_cannot_create_operation_for_another_node(api_cluster: Cluster, server: str) -> None:
    client = await api_cluster.client("node", "n3", server)
    for kind in (pb.OperationSpec.Drain, pb.OperationSpec.FenceConfirm, pb.OperationSpec.Failover):
        spec = pb.OperationSpec(type=kind, node="n1", group="web")
        with pytest.raises(Denied):
            await client.create_operation(spec)
    assert api_cluster.machine.list("Operation") == []


@proves("T5")
def test_every_maintenance_rpc_except_list_members_requires_administrator() -> None:
    for name, method in inspect.getmembers(maintenance_service.MaintenanceService, inspect.iscoroutinefunction):
        if not name.startswith("_") and name != "list_members":  # Any caller may list the members.
            assert re.search(r"require_admin\(", inspect.getsource(method)), name


@proves("T4")
async def test_member_certificate_cannot_issue_operator_confirmations(api_cluster: Cluster) -> None:
    """Only an operator can know that a node is off or which replica is authoritative, even for the calling node."""
    client = await api_cluster.client("node", "n3", "n1")
    for kind in (pb.OperationSpec.FenceConfirm, pb.OperationSpec.Resolve):
        with pytest.raises(Denied, match=pattern("authorization.operation_administrator_only")):
            await client.create_operation(pb.OperationSpec(type=kind, node="n3", group="web", reason="x"))
    forced = pb.OperationSpec(type=pb.OperationSpec.Failover, node="n3", group="web", force=True)
    with pytest.raises(Denied, match=pattern("authorization.operation_administrator_only")):
        await client.create_operation(forced)


@proves("T6")
async def test_member_certificate_cannot_run_commands_even_on_its_own_node(api_cluster: Cluster) -> None:
    client = await api_cluster.client("node", "n3", "n1")
    for node in ("n1", "n3"):
        with pytest.raises(Denied, match=pattern("permission.run_commands")):
            await client.create_operation(pb.OperationSpec(type=pb.OperationSpec.Run, node=node, command=["true"]))
        restart = pb.OperationSpec(type=pb.OperationSpec.RestartProcess, node=node, role="guard")
        with pytest.raises(Denied, match=pattern("permission.restart_processes")):
            await client.create_operation(restart)
    assert api_cluster.machine.list("Operation") == []
