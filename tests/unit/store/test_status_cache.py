"""Test that the cached status of a group equals a freshly built one."""

import asyncio

import pytest
from google.protobuf.timestamp_pb2 import Timestamp

from hasys.api.schema import protobuf_time_conversion
from hasys.store.leader.assignment_cache import AssignmentCache
from hasys.store.leader.cluster_status_builder import StatusBuilder
from hasys.v1 import api_pb2 as api
from hasys.v1 import monitors_pb2 as mpb
from hasys.v1 import objects_pb2 as pb
from hasys.v1 import store_pb2
from tests.support.asyncio_backend import *  # noqa: F403
from tests.support.store.builders import vip
from tests.support.store.controller_harness import ControllerHarness, config, running_controllers

pytestmark = pytest.mark.anyio


def status_builder(env: ControllerHarness) -> StatusBuilder:
    clock = asyncio.get_running_loop().time
    return StatusBuilder(
        config(), env.machine, env.engine, env.leases, AssignmentCache(env.machine), env.controllers, clock
    )


async def test_cached_status_equals_uncached_status_after_every_change() -> None:
    async with running_controllers() as env:
        cached = status_builder(env)

        def groups() -> list[api.GroupView]:
            fresh = status_builder(env)
            fresh.metrics = cached.metrics
            views = list(cached().groups)
            assert views == list(fresh().groups)
            return views

        await env.apply_group("web")
        await env.apply_group("db", ("n2", "n1"))
        await env.settle()
        snapshots = [groups()]
        env.leases.holding["web"] = frozenset({"n1"})
        snapshots.append(groups())
        await env.write(store_pb2.Mutation(put_spec=vip()))
        snapshots.append(groups())
        await env.create_operation("op-1", pb.OperationSpec.Pause, group="web")
        await env.settle()
        snapshots.append(groups())
        cached.metrics.put("n2", mpb.NodeFigures(seen=1))
        snapshots.append(groups())
        env.leases.alive = {"n1"}
        snapshots.append(groups())
        env.engine.elect(None)
        snapshots.append(groups())
        env.engine.elect("n1")
        await env.settle()
        snapshots.append(groups())
        assert all(snapshots[step] != snapshots[step + 1] for step in (1, 2, 4, 5, 6)), "something was to be seen"


async def test_time_dependent_fields_age_in_cached_status(monkeypatch: pytest.MonkeyPatch) -> None:
    """These fields are the lag of a remote replica and the flag for an overdue drill."""
    async with running_controllers() as env:
        started_at = protobuf_time_conversion.now().seconds
        await env.apply_group("web")
        stored = env.machine.group("web")
        assert stored is not None
        group, files = pb.Object(), pb.Object()
        group.group.CopyFrom(stored)
        group.group.spec.drill.every.seconds = 100
        files.replicated_directory.metadata.name, files.replicated_directory.metadata.group = "data", "web"
        remote = pb.OtherCopy(far=True, until=Timestamp(seconds=started_at))
        primary = pb.CopyStatus(state="Writing", directory=pb.DirectoryCopy(others={"n2": remote}))
        files.replicated_directory.status.copies["n1"].CopyFrom(primary)
        await env.write(store_pb2.Mutation(put_spec=group), store_pb2.Mutation(put_spec=files))
        await env.settle()
        group.group.status.CopyFrom(env.status())
        group.group.status.drill.began.seconds = started_at
        group.group.status.directories.CopyFrom(pb.CopySet(writer="n1", members={"n1": "a"}, generation=3))
        await env.write(store_pb2.Mutation(put_status=group), store_pb2.Mutation(put_status=files))
        await env.settle()
        cached = status_builder(env)

        def status_after(seconds: int) -> tuple[int, bool]:
            monkeypatch.setattr(protobuf_time_conversion, "now", lambda: Timestamp(seconds=started_at + seconds))
            (web,) = cached().groups
            (replica,) = (replica for replica in web.resources[0].copies if replica.node == "n2")
            return replica.age.seconds, web.drill_overdue

        assert [status_after(seconds) for seconds in (0, 9, 10, 35, 205)] == [
            (0, False), (0, False), (10, False), (30, False), (200, True)
        ]  # fmt: skip


async def test_unchanged_group_is_not_rebuilt(monkeypatch: pytest.MonkeyPatch) -> None:
    async with running_controllers() as env:
        await env.apply_group("web")
        await env.apply_group("db")
        await env.settle()
        cached = status_builder(env)
        cached()
        rebuilt: list[str] = []
        build = cached._cache._build
        monkeypatch.setattr(
            cached._cache, "_build", lambda g, *rest: rebuilt.append(g.metadata.name) or build(g, *rest)
        )
        cached()
        assert rebuilt == []
        await env.write(store_pb2.Mutation(put_spec=vip()))
        cached()
        assert rebuilt == ["web"]


async def test_status_has_group_addresses_labels_and_certificate_expiry() -> None:
    async with running_controllers() as env:
        await env.apply_group("web")
        labeled = pb.Object()
        stored = env.machine.group("web")
        assert stored is not None
        labeled.group.CopyFrom(stored)
        labeled.group.metadata.labels["team"] = "shop"
        node = pb.Object(node=pb.Node(metadata=pb.Metadata(name="n1")))
        node.node.status.certificate_ends.seconds = 9
        await env.settle()
        await env.write(
            store_pb2.Mutation(put_spec=labeled),
            store_pb2.Mutation(put_spec=vip(address="10.77.0.100/24")),
            store_pb2.Mutation(put_status=node),
        )
        status = status_builder(env)()
        (web,) = status.groups
        assert (list(web.addresses), dict(web.labels)) == (["10.77.0.100"], {"team": "shop"})
        assert status.nodes[0].certificate_ends.seconds == 9
