"""Tests that the codes of messages cross gRPC and JSON, and stay out of what scripts read."""

from collections.abc import Mapping
from dataclasses import dataclass

import grpc
import pytest

from hasys.api.schema import render
from hasys.api.schema.errors import Fault, Invalid, from_status, to_status
from hasys.api.schema.kinds import Ref
from hasys.api.schema.prose_fields import (
    CODES_FIELD,
    all_prose,
    clear_codes_if_too_large,
    get_prose,
    prose_fields,
    replace_prose,
    set_prose,
)
from hasys.manager.v1 import manager_pb2
from hasys.model.coded_messages import iter_coded_messages, msg
from hasys.model.errors import Refused
from hasys.util import dataclass_json
from hasys.v1 import api_pb2 as api
from hasys.v1 import monitors_pb2, store_pb2
from hasys.v1 import objects_pb2 as pb

LOST = msg("test.lost", "node {node} is lost", node="n1")
DRAINED = msg("test.drained", "drained")


def codes(text):
    return [message.code for message in iter_coded_messages(text)]


@pytest.mark.parametrize("module", [pb, api, monitors_pb2, store_pb2, manager_pb2], ids=lambda module: module.__name__)
def test_every_message_with_prose_has_codes(module):
    with_prose = [kind for kind in module.DESCRIPTOR.message_types_by_name.values() if prose_fields(kind)]
    assert with_prose
    assert [kind.name for kind in with_prose if CODES_FIELD not in kind.fields_by_name] == []


def test_setting_one_field_keeps_the_codes_of_the_others():
    view = api.GroupView()
    set_prose(view, reason=LOST, hindered={"n2": DRAINED})
    set_prose(view, reason="written by an older version")
    received = api.GroupView.FromString(view.SerializeToString())
    assert codes(get_prose(received, "hindered")["n2"]) == ["test.drained"]
    assert "test.lost" not in received.codes


def test_prose_is_found_and_replaced_at_any_depth():
    status = api.StatusResponse()
    set_prose(status.groups.add(name="web").resources.add(), message=LOST)
    set_prose(status.nodes.add().figures, unable={"web": DRAINED})
    replace_prose(status, lambda text: codes(text)[0])
    assert dict(all_prose(status)) == {"NodeFigures.unable": "test.drained", "ResourceView.message": "test.lost"}
    assert status.groups[0].name == "web"


@pytest.mark.parametrize("excess", [0, 1])
def test_codes_are_cleared_only_above_the_size_limit(excess):
    event = pb.Event()
    set_prose(event, message=LOST)
    clear_codes_if_too_large(event, event.ByteSize() - excess)
    assert (event.message, bool(event.codes)) == (LOST, not excess)


def test_size_limit_of_a_container_clears_the_codes_of_one_part_only():
    report = api.ReportRequest()
    first, second = report.events.add(), report.events.add()
    for event in (first, second):
        set_prose(event, message=LOST)
    clear_codes_if_too_large(first, report.ByteSize() - 1, container=report)
    assert (bool(first.codes), bool(second.codes)) == (False, True)


def test_rendered_object_has_no_codes():
    obj = pb.Object()
    set_prose(obj.group.status, reason=LOST)
    assert "node n1 is lost" in render.to_yaml(obj)
    assert "test.lost" not in render.to_yaml(obj)


def _through_grpc(error):
    code, text, trailing = to_status(error)
    return from_status(grpc.aio.AioRpcError(code, grpc.aio.Metadata(), grpc.aio.Metadata(*trailing), "".join(text)))


def test_error_keeps_its_code_through_grpc():
    assert codes(str(_through_grpc(Refused(LOST)))) == ["test.lost"]
    invalid = _through_grpc(Invalid([Fault(Ref("Group", "", "web"), "spec.nodes", text) for text in (LOST, DRAINED)]))
    assert codes(str(invalid)) == ["test.lost", "test.drained"]
    assert [codes(fault.message) for fault in invalid.faults] == [["test.lost"], ["test.drained"]]


@dataclass(frozen=True)
class Report:
    text: str | None
    by_node: Mapping[str, str]


def test_dataclass_keeps_its_codes_through_json():
    report = dataclass_json.decode(Report, dataclass_json.encode(Report(LOST, {"n2": DRAINED})))
    assert (codes(report.text), codes(report.by_node["n2"])) == (["test.lost"], ["test.drained"])
    assert b"codes" not in dataclass_json.encode(Report("plain", {}))
