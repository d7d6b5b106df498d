"""Test the status of a resource that is restricted to other nodes than the group's Active."""

import asyncio

import pytest

from hasys.api.schema.json_output import status_json
from hasys.api.schema.prose_fields import get_prose, set_prose
from hasys.lab.cluster import runs
from hasys.model.coded_messages import msg
from hasys.store.leader.assignment_cache import AssignmentCache
from hasys.store.leader.cluster_status_builder import StatusBuilder
from hasys.v1 import store_pb2
from tests.support.asyncio_backend import *  # noqa: F403
from tests.support.messages import has_message
from tests.support.store.builders import vip
from tests.support.store.controller_harness import config, running_controllers

pytestmark = pytest.mark.anyio


async def test_virtual_ip_of_other_nodes_is_stopped_while_its_group_runs() -> None:
    async with running_controllers() as env:
        await env.apply_group("web")
        address = vip()
        address.virtual_ip.spec.nodes.append("n2")
        await env.write(store_pb2.Mutation(put_spec=address))
        await env.settle()
        env.leases.holding["web"] = frozenset({"n1"})
        report = address.virtual_ip.status
        report.state, report.node, report.epoch = "Running", "n1", env.status().assignment.epoch
        report.observed_generation = 1
        set_prose(report, message=msg("resource.only_on_nodes", "runs only on {names}", names="n2"))
        await env.write(store_pb2.Mutation(put_status=address))
        await env.settle()
        clock, assignments = asyncio.get_running_loop().time, AssignmentCache(env.machine)
        status = StatusBuilder(config(), env.machine, env.engine, env.leases, assignments, env.controllers, clock)()

        (group,) = status.groups
        (resource,) = group.resources
        assert (group.phase, group.active) == ("Running", "n1")
        assert (resource.state, resource.node) == ("Stopped", "")
        assert has_message(get_prose(resource, "message"), "resource.only_on_nodes", names="n2")
        assert runs(status_json(status), "web", "n1")
