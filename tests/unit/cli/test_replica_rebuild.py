"""Test which replicas ``hasys data rebuild`` chooses, and that it refuses one that may be the only good one."""

from unittest.mock import Mock

import pytest

from hasys.api.schema.node_steps import group_steps
from hasys.api.schema.node_steps.base import (
    parse_command,
)
from hasys.api.schema.prose_fields import get_prose, set_prose
from hasys.model.errors import HasysError
from hasys.model.replica_rebuild import RebuildRequest
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.replica_rebuild import AGENT_WAIT_SECONDS, plan_rebuild, wait_for_agent
from tests.support.cli import virtual_time
from tests.support.messages import has_message, pattern
from tests.support.store.replica_views import build_views


def cluster_objects(
    *, active: str = "n1", lost: str = "", broken: str = "", primary: str = "Primary"
) -> list[pb.Object]:
    """Return a group ``shop`` with the database ``db`` and two directories, and a group ``disk`` with a volume."""
    objects: list[pb.Object] = []
    for name in ("n1", "n2"):
        objects.append(obj := pb.Object())
        obj.node.metadata.name, obj.node.status.state = name, "Lost" if name == lost else "Ready"
    for name in ("shop", "disk", "web"):
        objects.append(obj := pb.Object())
        obj.group.metadata.name, obj.group.status.assignment.node = name, active
        obj.group.spec.nodes.extend([pb.GroupNode(name="n1"), pb.GroupNode(name="n2")])
    for name in ("db", "files", "config"):
        objects.append(obj := pb.Object())
        resource = obj.postgresql if name == "db" else obj.replicated_directory
        resource.metadata.name, resource.metadata.group = name, "shop"
        resource.status.copies["n1"].state = primary if name == "db" else "Writing"
        resource.status.copies["n2"].state = "Broken" if name == broken else "InStep"
    objects.append(obj := pb.Object())
    obj.replicated_volume.metadata.name, obj.replicated_volume.metadata.group = "volume", "disk"
    return objects


@pytest.mark.parametrize(
    ("broken", "names", "expected"),
    [
        ("", (), RebuildRequest("shop", ("db",), directories=True)),
        ("db", (), RebuildRequest("shop", ("db",))),
        ("files", (), RebuildRequest("shop", directories=True)),
        ("db", ("config",), RebuildRequest("shop", directories=True)),
    ],
)
def test_named_or_broken_replicas_are_chosen(broken: str, names: tuple[str, ...], expected: RebuildRequest) -> None:
    plan = plan_rebuild(cluster_objects(broken=broken), "shop", "n2", names)
    assert (plan.request, plan.source) == (expected, "n1")
    assert parse_command(group_steps.rebuild(plan.request).command) == group_steps.rebuild(expected)


@pytest.mark.parametrize(
    ("objects", "group", "node", "code"),
    [
        (cluster_objects(), "shop", "n1", "replica_rebuild.node_is_active"),
        (cluster_objects(active=""), "shop", "n2", "replica_rebuild.no_other_primary"),
        (cluster_objects(lost="n1"), "shop", "n2", "replica_rebuild.no_other_primary"),
        (cluster_objects(primary="Crashed"), "shop", "n2", "replica_rebuild.no_other_primary"),
        (cluster_objects(lost="n2"), "shop", "n2", "replica_rebuild.node_lost"),
        (cluster_objects(), "shop", "n3", "placement.node_not_in_group"),
        (cluster_objects(), "shpo", "n2", "replica_rebuild.no_group"),
        (cluster_objects(), "disk", "n2", "replica_rebuild.volume"),
        (cluster_objects(), "web", "n2", "replica_rebuild.nothing_replicated"),
    ],
)
def test_rebuild_is_refused(objects: list[pb.Object], group: str, node: str, code: str) -> None:
    with pytest.raises(HasysError, match=pattern(code)):
        plan_rebuild(objects, group, node, ())


def test_mistyped_resource_does_not_rebuild_the_others() -> None:
    with pytest.raises(HasysError, match=pattern("replica_rebuild.unknown_resource", name="bd")):
        plan_rebuild(cluster_objects(), "shop", "n2", ["bd"])


@pytest.mark.parametrize(
    ("group", "agent_start", "timeout", "seconds"),
    [
        ("shop", 0, 3600, 0),
        ("shop", 7, 3600, 7),
        ("shop", 3600, 3600, AGENT_WAIT_SECONDS),
        ("shop", 3600, 5, 5),
        ("shpo", 3600, 3600, 0),
    ],
    ids=["running", "restarting after a fence", "stopped", "short timeout", "mistyped group"],
)
def test_rebuild_waits_briefly_for_the_agent_of_its_node(group, agent_start, timeout, seconds) -> None:
    async def status() -> api.StatusResponse:
        target = api.NodeView(name="n2", agent_down=virtual_time.now() < agent_start)
        nodes = [api.NodeView(name="n1"), target, api.NodeView(name="n3", agent_down=True)]
        return api.StatusResponse(nodes=nodes, groups=[api.GroupView(name="shop")])

    async def measure() -> float:
        await wait_for_agent(Mock(status=status), group, "n2", timeout, lines.append)
        return virtual_time.now()

    lines: list[str] = []
    assert virtual_time.run(measure()) == pytest.approx(seconds, abs=0.3)
    assert len(lines) == bool(seconds)


def test_command_that_a_user_typed_is_not_a_request() -> None:
    assert parse_command(["hasys", "replica", "rebuild", "shop", "n2", "--yes"]) is None


def test_rebuild_is_not_advised_for_a_directory_that_does_not_exist() -> None:
    def has_advice(message: str, *, path_missing: bool = False) -> bool:
        report = pb.CopyStatus(state="Broken", directory=pb.DirectoryCopy(path_missing=path_missing))
        set_prose(report, message=message)
        _, view = build_views(n1=pb.CopyStatus(state="Writing"), n2=report)
        return has_message(get_prose(view, "why"), "replica_rebuild.advice")

    assert has_advice("damaged")
    assert not has_advice("not found", path_missing=True)
