"""Test that a Standby stays eligible in a planned move only if it receives the last writes of the demoted primary."""

import math
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

from hasys.ocf.exit_codes import ExitCode
from hasys.resources.ocf_promotable import positions
from hasys.resources.ocf_promotable.follower import Follower
from hasys.resources.ocf_promotable.move_check import MoveCheck
from hasys.resources.ocf_promotable.mysql import ReplicaStatus
from hasys.resources.ocf_promotable.shared_state import GIVEN_UP_ATTRIBUTE, GroupState, SharedState
from hasys.util import async_commands, waiting
from hasys.v1 import api_pb2
from hasys.v1 import objects_pb2 as pb
from tests.support.messages import has_message

pytestmark = pytest.mark.anyio


async def send(request: api_pb2.ChangePromotionRequest) -> api_pb2.ChangePromotionResponse:
    request.promotion.revision += 1
    version = request.promotion.revision
    return api_pb2.ChangePromotionResponse(changed=True, promotion=request.promotion, resource_version=version)


def redis_service() -> AsyncMock:
    resource = pb.OcfResource(spec={"agent": "ocf:heartbeat:redis"})
    service = AsyncMock(resource=resource, is_semisynchronous=False, has_lost_processes=False)
    service.notify.return_value.code = ExitCode.SUCCESS
    return service


@pytest.mark.parametrize(
    ("lag", "group", "published_term", "is_eligible"),
    [
        pytest.param(0, GroupState(holder="n2"), 2, True, id="no lag"),
        pytest.param(5, GroupState(holder="n2"), 2, True, id="the destination catches up"),
        pytest.param(5, GroupState(holder=""), 2, True, id="any node may be the destination of a stopped group"),
        pytest.param(5, GroupState(holder="n3"), 2, False, id="another node does not delay the move"),
        pytest.param(math.inf, GroupState(holder="n2"), 2, False, id="broken link"),
        pytest.param(math.inf, GroupState(lost_nodes=frozenset({"n1"})), 2, True, id="the move becomes a failover"),
        pytest.param(math.inf, GroupState(holder="n2"), 1, True, id="a failed or older primary has published nothing"),
    ],
)
async def test_standby_waits_for_the_last_position(
    lag: float, group: GroupState, published_term: int, is_eligible: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    service, arrives_at = redis_service(), waiting.clock.loop_time() + lag
    promotion = service.resource.status.promotion
    promotion.term, promotion.primary = published_term, "n1"
    positions.publish("a:100")(promotion)
    promotion.term, promotion.instances["n2"].data = 2, pb.PromotableInstance.Current

    async def query(parameters: object) -> str:
        return "a:100" if waiting.clock.loop_time() >= arrives_at else "a:99"

    monkeypatch.setattr(positions, "_query_redis", query)
    state = SharedState("n2", service.resource, send)
    follower = Follower(Mock(node="n2", get_group=lambda _: group), service, state, lambda: False)
    await follower.finish(pb.PromotionNotification(type="post", operation="demote", node="n1", term=2))
    assert ("n2" in state.record.successors, service.notify.called) == (is_eligible, is_eligible)
    assert has_message(follower.fault, "promotable.lagging", node="n1") is not is_eligible


@pytest.mark.parametrize(
    ("output", "has_received"),
    [
        ("master_replid:a\r\nmaster_replid2:0\r\nmaster_repl_offset:100\r\n", True),
        ("master_replid:b\r\nmaster_replid2:a\r\nmaster_repl_offset:500\r\n", False),
        ("NOAUTH Authentication required.\n", False),
    ],
)
async def test_redis_must_have_the_offset_in_the_same_stream(
    output: str, has_received: bool, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    service, run = redis_service(), AsyncMock(return_value=SimpleNamespace(stdout=output))
    service.load_parameters.return_value = {"config": str(tmp_path / "redis.conf")}
    (tmp_path / "redis.conf").write_bytes(b'requirepass "a b"\n# requirepass \xb0\n')
    monkeypatch.setattr(async_commands, "run", run)
    assert await positions.has_received(service, "a:100") is has_received
    assert run.call_args.kwargs["environment"]["REDISCLI_AUTH"] == "a b"


@pytest.mark.parametrize(("received", "has_received"), [("0-1-9", False), ("0-1-10", True)])
async def test_mariadb_need_not_have_applied_what_it_received(received: str, has_received: bool) -> None:
    service = AsyncMock(is_semisynchronous=True)
    status = ReplicaStatus({"Using_Gtid": "Slave_Pos", "Gtid_IO_Pos": received, "Slave_Pos": "0-1-1"})
    service.create_client.return_value.read_status.return_value = status
    assert await positions.has_received(service, "0-1-10") is has_received


@pytest.mark.parametrize(
    ("lag", "holder", "is_lost"), [(5, "n2", False), (math.inf, "n2", True), (math.inf, "n3", False)]
)
async def test_automatic_move_waits_and_then_announces_the_loss(
    lag: float, holder: str, is_lost: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    service, arrives_at = redis_service(), waiting.clock.loop_time() + lag
    promotion = service.resource.status.promotion
    promotion.term, promotion.primary, promotion.instances["n2"].data = 2, "n1", pb.PromotableInstance.Current
    positions.publish("a:100", is_required=False)(promotion)

    async def query(parameters: object) -> str:
        return "a:100" if waiting.clock.loop_time() >= arrives_at else "a:99"

    monkeypatch.setattr(positions, "_query_redis", query)
    promotion.instances["n1"].term = 2
    state = SharedState("n2", service.resource, send)
    services = Mock(node="n2", get_group=lambda _: GroupState(holder=holder))
    demotion = pb.PromotionNotification(type="post", operation="demote", node="n1", term=2)
    await Follower(services, service, state, lambda: False).finish(demotion)
    assert "n2" in state.record.successors
    assert await positions.has_received(service, "a:100") is (lag < math.inf)
    assert [call.args[0] for call in services.record_event.call_args_list] == ["CommitsGivenUp"] * is_lost
    assert (GIVEN_UP_ATTRIBUTE in state.instance("n1").forever_attributes) is is_lost


async def test_destination_reports_its_lag_until_it_has_caught_up(monkeypatch: pytest.MonkeyPatch) -> None:
    primary, standby = redis_service(), redis_service()
    promotion, current = primary.resource.status.promotion, pb.PromotableInstance.Current
    promotion.term, promotion.primary, promotion.promoted = 2, "n1", True
    promotion.instances["n1"].data = promotion.instances["n2"].data = current
    state, group = SharedState("n1", primary.resource, send), GroupState(destination="n2", destination_until=20)
    sender = MoveCheck(Mock(node="n1", get_group=lambda _: group), primary, state, lambda: False)
    receiver = MoveCheck(Mock(node="n2"), standby, state, lambda: True)

    async def observe(written: str, received: str) -> tuple[str, bool]:
        reader = AsyncMock(side_effect=lambda service: written if service is primary else received)
        monkeypatch.setattr(positions, "read_written", reader)
        async for _ in waiting.Attempts(40, 1):
            await sender.run_step()
            await receiver.run_step()
        return state.record.confirmed_move, has_message(receiver.fault, "promotable.behind_primary", node="n1")

    assert await observe("a:100", "a:99") == ("", True)
    assert "n2" in state.record.successors
    assert await observe("b:5", "b:5") == ("2 n2 20", False)
