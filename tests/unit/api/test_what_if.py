"""Test the WhatIf service, which predicts the effect of an operation or a node loss from the leader's state."""

import asyncio
from dataclasses import replace

import pytest

from hasys.api.client.caller_certificate_identity import ADMIN, Caller
from hasys.api.schema.errors import Invalid
from hasys.api.schema.protobuf_time_conversion import duration, seconds
from hasys.api.schema.reasons import group_reason, redundancy_reason
from hasys.api.server.call_context import CallContext
from hasys.api.server.what_if_service import WhatIfService, last_move_durations, last_start_durations
from hasys.model.cluster_view import ClusterView
from hasys.model.errors import NotFound
from hasys.model.message_codes import NO_REASON, Reason, ReasonKind
from hasys.model.timing import PROFILES
from hasys.store.leader.assignment_cache import AssignmentCache
from hasys.store.leader.cluster_status_builder import StatusBuilder
from hasys.v1 import api_pb2 as api
from hasys.v1 import monitors_pb2 as mpb
from hasys.v1 import objects_pb2 as pb
from tests.support.asyncio_backend import *  # noqa: F403
from tests.support.messages import english, has_message, pattern, starts_with_message
from tests.support.store.controller_harness import ControllerHarness, config, running_controllers

pytestmark = pytest.mark.anyio
CALL = CallContext(Caller(ADMIN, "bob"), 5.0)
Spec = pb.OperationSpec


async def make_service(env: ControllerHarness) -> WhatIfService:
    """Return the service of an established leader. The group runs on n1, and the witness is unreachable."""
    await env.apply_group()
    await env.settle()
    env.leases.holding["web"] = frozenset({"n1"})
    loop = asyncio.get_running_loop()

    def clock() -> float:
        return loop.time() + 60

    source = StatusBuilder(
        config(), env.machine, env.engine, env.leases, AssignmentCache(env.machine), env.controllers, clock
    )
    return WhatIfService(env.machine, source, clock)


async def simulate(service: WhatIfService, **spec: object) -> api.WhatIfResponse:
    return await service.ask(api.WhatIfRequest(operation=pb.OperationSpec(**spec)), CALL)  # type: ignore[arg-type]


async def test_switchover_is_predicted_without_writing() -> None:
    async with running_controllers() as env:
        service = await make_service(env)
        before = env.machine.revision
        response = await simulate(service, type=Spec.Switchover, group="web")
        (web,) = response.groups
        assert (response.refused, web.node, web.target) == (False, "n1", "n2")
        assert seconds(web.longest) > 60, "the stop time is in it"
        assert not web.HasField("expected"), "it never moved"
        await env.settle()
        assert env.machine.revision == before


async def test_predicted_refusal_has_message_of_real_refusal() -> None:
    async with running_controllers() as env:
        service = await make_service(env)
        env.leases.alive = {"n1"}
        response = await simulate(service, type=Spec.Switchover, group="web", node="n2")
        assert response.refused
        assert has_message(response.message, "placement.node_cannot_take", node="n2", group="web")
        assert "n2" in response.groups[0].obstacles
        with pytest.raises(Invalid, match=pattern("api.group_not_found", group="'shop'")):
            await simulate(service, type=Spec.Switchover, group="shop")


async def test_empty_request_and_unknown_node_are_rejected() -> None:
    async with running_controllers() as env:
        service = await make_service(env)
        with pytest.raises(Invalid, match=pattern("api.what_if_empty")):
            await service.ask(api.WhatIfRequest(), CALL)
        with pytest.raises(NotFound, match="'n9'"):
            await service.ask(api.WhatIfRequest(lost="n9"), CALL)


async def test_losing_majority_is_predicted_to_stop_every_group() -> None:
    async with running_controllers() as env:
        service = await make_service(env)
        (web,) = (await service.ask(api.WhatIfRequest(lost="n1"), CALL)).groups
        assert (web.node, web.target) == ("n1", "")
        assert web.reason == english("placement.quorum_depends_on_node", node="n1") + ": " + english(
            "placement.voters_unreachable", names="n2, w"
        )


async def test_status_has_typed_reasons_that_need_no_text() -> None:
    async with running_controllers() as env:
        (web,) = (await make_service(env))._status().groups
        web.ClearField("codes")
        assert redundancy_reason(web) == Reason(ReasonKind.VOTERS_UNREACHABLE, ("n2", "w"))
        assert web.HasField("typed_reason")
        assert group_reason(web) == NO_REASON


async def test_unplugging_needs_reported_interface_and_only_link_isolates_node() -> None:
    async with running_controllers() as env:
        service = await make_service(env)

        async def unplugged(interface: str) -> api.WhatIfResponse:
            node_interface = api.NodeInterface(node="n1", interface=interface)
            return await service.ask(api.WhatIfRequest(unplugged=node_interface), CALL)

        addresses = {"10.0.0.1": "eth0", "192.0.2.1": "eth1"}
        service._status.metrics.put("n1", mpb.NodeFigures(addresses=addresses))
        with pytest.raises(
            NotFound, match=pattern("api.interface_not_found", node="n1", interface="'eth7'", names="eth0, eth1")
        ):
            await unplugged("eth7")
        assert list((await unplugged("eth1")).groups) == [], "no address of a group is there"
        assert starts_with_message(
            (await unplugged("eth0")).groups[0].reason, "placement.quorum_depends_on_node", node="n1"
        )


def event(reason: str, epoch: int, elapsed: float, group: str = "web") -> pb.Event:
    return pb.Event(reason=reason, epoch=epoch, duration=duration(elapsed), regarding=pb.Key(kind="Group", name=group))


async def test_expected_duration_is_that_of_last_move_of_same_kind() -> None:
    oldest_first = [
        event("GroupAssigned", 1, 0), event("GroupRunning", 1, 9),
        event("FailoverStarted", 2, 0.9), event("GroupRunning", 2, 0.3),
        event("MoveStarted", 3, 5), event("GroupRunning", 3, 7),
        event("MoveStarted", 4, 5), event("GroupRunning", 4, 2),
        event("MoveStarted", 5, 0), event("GroupFailed", 5, 1),
        event("FailoverStarted", 6, 9, "db"),
    ]  # fmt: skip
    assert last_move_durations(reversed(oldest_first)) == pytest.approx({("web", False): 1.2, ("web", True): 2.0})


async def test_last_start_is_the_first_running_event_of_the_newest_epoch() -> None:
    oldest_first = [
        event("GroupRunning", 1, 9), event("GroupRunning", 2, 1.5), event("GroupDegraded", 2, 0),
        event("GroupRunning", 2, 300), event("GroupRunning", 1, 0, "db"),
    ]  # fmt: skip
    assert last_start_durations(reversed(oldest_first)) == {"web": 1.5}


async def test_new_leader_with_a_long_lease_answers_once_it_has_heard_from_every_node() -> None:
    async with running_controllers() as env:
        status = (service := await make_service(env))._status
        build_view, leader_since = status.view, service._clock() - 3

        def view(now: float) -> ClusterView:
            slow = replace(PROFILES["wan"], ttl=600.0, keepalive=100.0, leader_fallback=400.0)
            return replace(build_view(now), timing=slow, leader_since=leader_since, silent_since=leader_since)

        status.view = view
        async with asyncio.timeout(20):
            assert not (await simulate(service, type=Spec.Switchover, group="web")).refused
            assert [group.name for group in (await service.ask(api.WhatIfRequest(lost="n1"), CALL)).groups] == ["web"]
