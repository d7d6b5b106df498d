"""Test the reasons for which ``hasys doctor`` advises against the profile ``fastest``."""

from typing import Any

import pytest

from hasys.api.schema.protobuf_time_conversion import duration
from hasys.model.timing import PROFILES
from hasys.node.doctor.host_checks import GOOD, WARN
from hasys.node.doctor.short_lease import MAX_GROUPS, MAX_NODES, MAX_RESOURCES, assess_short_lease
from hasys.v1 import api_pb2 as api
from tests.support.messages import has_message


def test_small_cluster_with_a_few_slow_writes_and_short_stalls_fits() -> None:
    status = api.StatusResponse(
        cluster={"commits": {"count": 5, "p90": duration(0.2)}},
        nodes=[{"guard": {"lag": duration(0.05)}}] * MAX_NODES,
        groups=[{"resources": [{}] * (MAX_RESOURCES // MAX_GROUPS)}] * MAX_GROUPS,
    )
    assert [finding.state for finding in assess_short_lease(PROFILES["fastest"], status)] == [GOOD]


@pytest.mark.parametrize(
    ("status", "code"),
    [
        ({"cluster": {"policy": "gateway"}}, "two_nodes"),
        ({"nodes": [{}, {"site": "dr"}]}, "sites"),
        ({"nodes": [{}] * (MAX_NODES + 1)}, "size"),
        ({"groups": [{}] * (MAX_GROUPS + 1)}, "size"),
        ({"groups": [{"resources": [{}] * MAX_RESOURCES, "monitors": [{}]}]}, "size"),
        ({"cluster": {"commits": {"count": 50, "p90": duration(0.04)}}}, "commits"),
        ({"nodes": [{"name": "n1", "guard": {"lag": duration(0.1)}}]}, "stall"),
    ],
)
def test_each_obstacle_is_a_warning(status: dict[str, Any], code: str) -> None:
    (finding,) = assess_short_lease(PROFILES["fastest"], api.StatusResponse(**status))
    assert finding.state == WARN
    assert has_message(finding.detail, f"doctor.short_lease_{code}")
