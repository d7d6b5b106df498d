"""Test that responses reveal nothing about hidden groups, not even through the codes of their messages."""

from __future__ import annotations

import pytest
from google.protobuf.message import Message

from hasys.api.client.caller_certificate_identity import USER, Caller
from hasys.api.schema.errors import CODES, FAULTS, Fault, Invalid, decode_faults, to_status
from hasys.api.schema.kinds import Ref
from hasys.api.schema.user_roles import Permissions, Role
from hasys.api.server.response_permission_filter import ResponseFilter
from hasys.model.coded_messages import encode_codes, iter_coded_messages, msg
from hasys.v1 import api_pb2 as api
from hasys.v1 import monitors_pb2 as mpb
from hasys.v1 import objects_pb2 as pb
from tests.support.store.builders import CommandLog, group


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


def test_redacted_text_loses_its_codes(web_viewer: ResponseFilter) -> None:
    filtered = [web_viewer.apply(response) for response in responses_with(waiting_for("payroll"))]
    assert filtered == responses_with("waiting for (hidden)")


def test_text_without_hidden_names_keeps_its_codes(web_viewer: ResponseFilter) -> None:
    filtered = [web_viewer.apply(response) for response in responses_with(waiting_for("web"))]
    assert filtered == responses_with(waiting_for("web"))


@pytest.mark.parametrize(("name", "has_codes"), [("web", True), ("payroll", False)])
def test_error_keeps_its_codes_unless_it_is_redacted(web_viewer: ResponseFilter, name: str, has_codes: bool) -> None:
    error = Invalid([Fault(Ref("Group", "", "web"), "spec", waiting_for(name))], waiting_for(name))
    trailers = dict(to_status(web_viewer.redact_error(error))[2])
    [fault] = decode_faults(trailers[FAULTS])
    assert (CODES in trailers, any(iter_coded_messages(fault.message))) == (has_codes, has_codes)


def test_metrics_omit_preflight_errors_of_hidden_groups(web_viewer: ResponseFilter) -> None:
    def status_with(*names: str) -> api.StatusResponse:
        errors = {name: waiting_for(name) for name in names}
        metrics = mpb.NodeFigures(unable=errors, codes=encode_codes(*errors.values()))
        return api.StatusResponse(cluster={}, nodes=[api.NodeView(figures=metrics)], figures={"n2": metrics})

    assert web_viewer.apply(status_with("web", "payroll")) == status_with("web")


def test_forecast_keeps_the_risk_that_the_user_must_accept(web_viewer: ResponseFilter) -> None:
    response = api.WhatIfResponse(refused=True, needs="acceptLoss")
    assert web_viewer.apply(response) == response


@pytest.mark.parametrize("can_elevate", [False, True])
def test_administrator_reads_the_whole_inventory_without_elevation(
    web_viewer: ResponseFilter, can_elevate: bool
) -> None:
    web_viewer.permissions = Permissions(Role.EDITOR, can_elevate=can_elevate)
    inventory = api.InventoryResponse(node="n1")
    inventory.units.add().name = "mariadb.service"
    assert (web_viewer.apply(inventory) == inventory) == can_elevate
