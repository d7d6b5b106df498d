"""Test how the server validates and stores operations that have a start or end time."""

import re
import time

import pytest
from google.protobuf.duration_pb2 import Duration
from google.protobuf.timestamp_pb2 import Timestamp

from hasys.api.schema.errors import Invalid
from hasys.v1 import objects_pb2 as pb
from tests.support.api.cluster import Cluster
from tests.support.messages import pattern
from tests.support.store.builders import group

pytestmark = pytest.mark.anyio
Spec = pb.OperationSpec


def from_now(seconds: float) -> Timestamp:
    return Timestamp(seconds=int(time.time() + seconds))


@pytest.mark.parametrize(
    ("spec", "message"),
    [
        (Spec(type=Spec.Switchover, at=from_now(-3600)), "spec.at: " + pattern("validation.time_in_past")),
        (Spec(type=Spec.Switchover, at=from_now(400 * 86400)), pattern("validation.time_too_far")),
        (Spec(type=Spec.Pause, until=from_now(-3600)), "spec.until: " + pattern("validation.time_in_past")),
        (Spec(type=Spec.Stop, at=from_now(60)), pattern("validation.operation_type_only", en_s="", names="Switchover")),
        (
            Spec(type=Spec.Resume, lasts=Duration(seconds=60)),
            pattern("validation.operation_type_only", en_s="s", names="Pause, Stop"),
        ),
        (Spec(type=Spec.Cancel), "spec.cancels: " + pattern("field.missing")),
        (
            Spec(type=Spec.Cancel, cancels="move-1"),
            pattern("validation.unknown_operation", group="web", name="'move-1'"),
        ),
        (Spec(type=Spec.Pause, cancels="move-1"), pattern("validation.operation_type_only", en_s="", names="Cancel")),
    ],
    ids=[
        "past start",
        "distant start",
        "past end",
        "scheduled stop",
        "resume with duration",
        "cancel without target",
        "unknown target",
        "pause with target",
    ],
)
async def test_invalid_schedule_is_rejected(cluster: Cluster, spec: Spec, message: str) -> None:
    client = await cluster.client()
    await client.apply([group()])
    spec.group = "web"
    with pytest.raises(Invalid) as raised:
        await client.create_operation(spec)
    assert re.search(message, "".join(f"{fault.field}: {fault.message}" for fault in raised.value.faults))


async def test_pause_duration_is_converted_with_server_clock(cluster: Cluster) -> None:
    client = await cluster.client()
    await client.apply([group()])
    spec = (await client.create_operation(Spec(type=Spec.Pause, group="web", lasts=Duration(seconds=7200)))).spec
    assert not spec.HasField("lasts")
    assert abs(spec.until.seconds - time.time() - 7200) < 30
