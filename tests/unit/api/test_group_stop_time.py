"""Test that the default stop timeout of a group never cuts off a stop that the limits of its resources allow."""

from types import SimpleNamespace

import pytest

from hasys.api.schema.field_rules import fill_defaults
from hasys.api.schema.kinds import ref_of, unwrap_resource
from hasys.conversion.placement_input import group_of
from hasys.node.supervision.shutdown_drain import _held_groups_and_stop_timeout
from hasys.reconciler.groups.node_context import NodeContext
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb

TEN_MINUTES = {"seconds": 600}
PROGRAM = ("application", {"run": {"command": ["app"]}})


@pytest.mark.anyio
@pytest.mark.parametrize(
    ("chosen", "specs", "expected"),
    [
        (None, [], 120),
        (None, [PROGRAM], 120),
        (None, [PROGRAM, PROGRAM, ("systemd_unit", {"unit": "a.service"})], 300),
        (None, [("application", {"start": {"command": ["up"]}, "stop": {"timeout": TEN_MINUTES}})], 630),
        (None, [("database", {"stop_timeout": TEN_MINUTES})], 630),
        (None, [("command", {"undo": {"timeout": TEN_MINUTES}}), ("command", {})], 630),
        (None, [("ocf_resource", {"timeouts": {"stop": TEN_MINUTES}})], 630),
        ({"seconds": 20}, [PROGRAM, PROGRAM], 20),
    ],
)
async def test_leader_agent_and_shutdown_allow_the_same_time(chosen, specs, expected) -> None:
    stored = pb.Object(group={"metadata": {"name": "web"}, "spec": {"failover": {"stop_timeout": chosen}}})
    stored.group.status.assignment.node = "n1"
    members = [
        pb.Object(**{field: {"metadata": {"name": f"r{index}", "group": "web"}, "spec": spec}})
        for index, (field, spec) in enumerate(specs)
    ]
    for obj in (stored, *members):
        fill_defaults(obj)
    assert group_of(stored.group, {ref_of(obj): obj for obj in members}).stop_timeout == expected

    resources = {ref_of(obj).name: unwrap_resource(obj) for obj in members}
    cache = SimpleNamespace(groups={"web": stored.group}, resources=lambda group: resources)
    assert NodeContext.get_stop_timeout(SimpleNamespace(cache=cache), "web") == expected

    async def list_objects(kind="", group=""):
        return api.ListResponse(objects=members if group == "web" else [stored])

    assert await _held_groups_and_stop_timeout(SimpleNamespace(list=list_objects), "n1") == (["web"], expected)
