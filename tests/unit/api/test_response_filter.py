"""Test that responses reveal nothing about hidden groups, not even through the codes of their messages."""

import pytest
from google.protobuf.message import Message

from hasys.api.client.caller_certificate_identity import USER, Caller
from hasys.api.schema.errors import Fault, Invalid, to_status
from hasys.api.schema.kinds import Ref
from hasys.api.schema.prose_fields import set_prose
from hasys.api.schema.user_roles import Permissions, Role
from hasys.api.schema.visible_fields import PUBLIC_MESSAGES
from hasys.api.server.response_permission_filter import ResponseFilter
from hasys.manager.notifications.manager_event_reasons import SEVERITIES
from hasys.model.coded_messages import encode_codes, msg
from hasys.model.event_catalog import format_message
from hasys.model.operation_requests import Operation, OperationType
from hasys.util.i18n import korean_catalog
from hasys.v1 import api_pb2 as api
from hasys.v1 import monitors_pb2 as mpb
from hasys.v1 import objects_pb2 as pb
from tests.support.messages import english
from tests.support.store.builders import CommandLog, group

pytestmark = pytest.mark.anyio


def waiting_for(name: str) -> str:
    return msg("test.waiting", "waiting for {group}", group=name)


def responses_with(text: str) -> list[Message]:
    """Return one response for each field that the filter redacts, with the text and its codes in that field."""
    codes = encode_codes(text)
    return [
        pb.Object(node=pb.Node(status=pb.NodeStatus(message=text, codes=codes))),
        api.StatusResponse(cluster={}, nodes=[api.NodeView(message=text, codes=codes)]),
        api.StatusResponse(cluster={}, nodes=[api.NodeView(guard={"message": text, "codes": codes})]),
        api.WhatIfResponse(message=text, codes=codes),
        api.TryMonitorResponse(trouble=text, codes=codes),
        api.TryMonitorResponse(detail=text, codes=codes),
    ]


@pytest.fixture
def web_viewer() -> ResponseFilter:
    """Return the filter of a user who can view the group web, but not the group payroll."""
    log = CommandLog()
    log.must_put(group("web"), group("payroll"))
    return ResponseFilter(Caller(USER, "kim"), Permissions(group_roles={"web": Role.VIEWER}), log.machine)


async def test_redacted_text_has_no_codes_of_the_original(web_viewer: ResponseFilter) -> None:
    filtered = [await web_viewer.apply(response) for response in responses_with(waiting_for("payroll"))]
    about_nodes, about_own_group = responses_with("(hidden)")[:3], responses_with(waiting_for("(hidden)"))[3:]
    assert filtered == [*about_nodes, *about_own_group]


async def test_text_without_hidden_names_passes_only_in_the_own_group(web_viewer: ResponseFilter) -> None:
    filtered = [await web_viewer.apply(response) for response in responses_with(waiting_for("web"))]
    assert filtered == [*responses_with("(hidden)")[:3], *responses_with(waiting_for("web"))[3:]]


async def test_public_message_passes_without_its_free_text(web_viewer: ResponseFilter) -> None:
    def drained(reason: str) -> str:
        cause = msg("placement.operation_by", "{command} by {actor}", command="drain", actor="kim") + f": {reason}"
        return format_message("NodeDrained", node="n1", cause=cause)

    filtered = [await web_viewer.apply(response) for response in responses_with(drained("/srv/salaries is full"))[:3]]
    assert filtered == responses_with(drained("(hidden)"))[:3]


def test_public_messages_exist() -> None:
    assert PUBLIC_MESSAGES.keys() - korean_catalog().templates.keys() <= {f"event.{name}" for name in SEVERITIES}


@pytest.mark.parametrize(("group_name", "shown"), [("", "(hidden)"), ("web", "/srv is full")])
async def test_cause_of_a_move_quotes_only_a_reason_given_for_the_group(
    web_viewer: ResponseFilter, group_name: str, shown: str
) -> None:
    kind = OperationType.SWITCHOVER if group_name else OperationType.DRAIN
    cause = Operation("op-1", kind, group_name, reason="/srv is full").cause
    assert (await web_viewer.apply(responses_with(cause)[3])).message.endswith(f": {shown}")


@pytest.mark.parametrize(("groups", "shown"), [(["web"], "/srv is missing"), (["web", "payroll"], "(hidden)")])
async def test_drill_shows_its_failure_only_if_all_its_groups_are_visible(
    web_viewer: ResponseFilter, groups: list[str], shown: str
) -> None:
    status = api.StatusResponse(groups=[{"name": "web", "drill": {"groups": groups, "trouble": "/srv is missing"}}])
    assert (await web_viewer.apply(status)).groups[0].drill.trouble == shown


def test_conflict_does_not_tell_the_path_of_a_hidden_group(web_viewer: ResponseFilter) -> None:
    text = msg(
        "test.overlap", "{path}, {other_path}, {group}", path="/srv", other_path="/srv/salaries", group="payroll"
    )
    assert str(web_viewer.redact_error(Invalid((), text))) == "/srv, (hidden), (hidden)"


@pytest.mark.parametrize(("name", "shown"), [("web", "web"), ("payroll", "(hidden)")])
def test_error_has_the_codes_of_its_redacted_text(web_viewer: ResponseFilter, name: str, shown: str) -> None:
    def error_about(group_name: str) -> Invalid:
        return Invalid([Fault(Ref("Group", "", group_name), "spec", waiting_for(group_name))], waiting_for(group_name))

    assert to_status(web_viewer.redact_error(error_about(name))) == to_status(error_about(shown))


async def test_metrics_omit_preflight_errors_of_hidden_groups(web_viewer: ResponseFilter) -> None:
    def status_with(*names: str) -> api.StatusResponse:
        errors = {name: waiting_for(name) for name in names}
        metrics = mpb.NodeFigures(unable=errors, codes=encode_codes(*errors.values()))
        return api.StatusResponse(cluster={}, nodes=[api.NodeView(figures=metrics)], figures={"n2": metrics})

    assert await web_viewer.apply(status_with("web", "payroll")) == status_with("web")


async def test_forecast_keeps_the_risk_that_the_user_must_accept(web_viewer: ResponseFilter) -> None:
    response = api.WhatIfResponse(refused=True, needs="acceptLoss")
    assert await web_viewer.apply(response) == response


@pytest.mark.parametrize("can_elevate", [False, True])
async def test_administrator_reads_the_whole_inventory_without_elevation(
    web_viewer: ResponseFilter, can_elevate: bool
) -> None:
    web_viewer.permissions = Permissions(Role.EDITOR, can_elevate=can_elevate)
    inventory = api.InventoryResponse(node="n1")
    inventory.units.add().name = "mariadb.service"
    assert (await web_viewer.apply(inventory) == inventory) == can_elevate


async def test_failure_of_an_adoption_does_not_describe_the_other_group(web_viewer: ResponseFilter) -> None:
    cause = "/srv/salaries is missing"
    event = pb.Event(
        reason="AdoptionBlocked", node="n1", regarding={"kind": "Group", "name": "web"}, message=cause, cause=cause
    )
    shown = (await web_viewer.apply(pb.Object(event=event))).event
    assert (shown.message, shown.cause) == (
        english("event.AdoptionBlocked", group="web", product="(hidden)", cause="(hidden)"),
        "(hidden)",
    )


async def test_event_of_a_cluster_that_is_named_like_a_hidden_group_stays_readable(web_viewer: ResponseFilter) -> None:
    event = pb.Event(reason="MajorityLost", regarding={"kind": "Cluster", "name": "payroll"})
    set_prose(event, message=msg("alert.cluster_no_majority", "cluster {cluster} has no majority", cluster="payroll"))
    shown = (await web_viewer.apply(pb.Object(event=event))).event
    assert shown.message == english("alert.cluster_no_majority", cluster="(hidden)")
