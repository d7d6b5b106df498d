"""Test when a follower forwards to the leader over a network other than the first."""

import pytest

from hasys.api.server.grpc_server import _is_first_path_down
from hasys.v1 import objects_pb2 as pb


@pytest.mark.parametrize(
    ("cut", "networks", "expected"),
    [
        ((), {}, False),
        ((), {"eth0": "interface eth0 has no carrier"}, True),
        (("10.77.0.2",), {}, True),
        (("10.77.0.2 with large packets",), {}, True),
        (("10.77.0.2 UDP port 7413",), {}, False),  # calls use TCP
        (("10.78.0.2", "10.78.0.2 with large packets"), {}, False),
    ],
)
def test_first_path_is_down_only_when_calls_cannot_pass(
    cut: tuple[str, ...], networks: dict[str, str], expected: bool
) -> None:
    node = pb.Node(spec=pb.NodeSpec(addresses=["10.77.0.2", "10.78.0.2"]))
    node.status.cut.extend(cut)
    node.status.networks.update(networks)
    assert _is_first_path_down(node) is expected
