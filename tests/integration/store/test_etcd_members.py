"""Test the members of a cluster on etcd: which are responsive, and which are critical to etcd's quorum.

A member can be critical because an etcd server runs on the same machine.
"""

from pathlib import Path
from types import SimpleNamespace

import pytest

from hasys.config import Member
from hasys.store.etcd.peer_monitor import PeerMonitor, quorum_critical_members, server_errors
from hasys.store.leader.own_link_failure_detection import is_isolated_by_own_link_failure
from hasys.store.state_machine import ClusterStateMachine
from hasys.v1 import raft_pb2 as pb
from hasys.v1 import store_pb2
from tests.conformance.harnesses import make_configs

MEMBERS = [Member(name, "Voter", (f"10.0.0.{i}", f"10.1.0.{i}")) for i, name in enumerate(("n1", "n2", "w"), 1)]
COLOCATED_ENDPOINTS = [
    "10.0.0.1:2379",
    "10.0.0.2:2379",
    "10.0.0.3:2379",
    "10.1.0.1:2379",
    "10.1.0.2:2379",
    "10.1.0.3:2379",
]


@pytest.mark.parametrize(
    ("endpoints", "failing", "expected"),
    [
        (COLOCATED_ENDPOINTS, [], ""),
        (COLOCATED_ENDPOINTS, ["10.0.0.3:2379"], ""),
        (COLOCATED_ENDPOINTS, ["10.0.0.3:2379", "10.1.0.3:2379"], "n1 n2"),
        (["10.9.0.1:2379", "10.9.0.2:2379", "10.9.0.3:2379"], ["10.9.0.3:2379"], ""),
        (["10.9.0.1:2379", "10.9.0.2:2379", "10.0.0.1:2379"], ["10.9.0.2:2379"], "n1"),
        (["10.0.0.1:2379"], [], "n1"),
        (["[fd00::1]:2379"], [], ""),
    ],
)
def test_member_is_critical_when_etcd_would_lose_quorum_without_it(
    endpoints: list[str], failing: list[str], expected: str
) -> None:
    assert quorum_critical_members(endpoints, failing, MEMBERS) == frozenset(expected.split())


def test_server_reachable_on_other_network_is_not_an_error() -> None:
    """The members themselves report a lost network between them, so it must not be reported twice."""
    lost = {f"10.1.0.{host}:2379": "silent" for host in (1, 2, 3)}
    assert server_errors(COLOCATED_ENDPOINTS, lost, MEMBERS) == []
    assert server_errors(COLOCATED_ENDPOINTS, {**lost, "10.0.0.3:2379": "silent too"}, MEMBERS) == [
        "silent too",
        "silent",
    ]


@pytest.mark.anyio
async def test_peer_that_sends_but_does_not_receive_is_not_responsive(tmp_path: Path) -> None:
    """Such a member must not be asked to lead."""
    local, peer = (PeerMonitor(config, bytes, lambda: None) for config in list(make_configs(tmp_path).values())[:2])
    local.on_message("n2", peer.build_heartbeat("n1", pb.Sight()))
    assert local.responsive_peers(60) == frozenset()
    peer.on_message("n1", local.build_heartbeat("n2", pb.Sight()))
    local.on_message("n2", peer.build_heartbeat("n1", pb.Sight()))
    assert local.responsive_peers(60) == {"n2"}
    assert local.responsive_peers(-1) == frozenset()


@pytest.mark.anyio
@pytest.mark.parametrize(("reached", "partition"), [(["n1"], {"n1", "n2"}), (["n1", "w"], set())])
async def test_members_are_partitioned_from_leader_only_if_none_reaches_it(
    tmp_path: Path, reached: list[str], partition: set[str]
) -> None:
    local, peer = (PeerMonitor(config, bytes, lambda: None) for config in list(make_configs(tmp_path).values())[:2])
    peer.on_message("n1", local.build_heartbeat("n2", pb.Sight()))
    local.on_message("n2", peer.build_heartbeat("n1", pb.Sight(reached=reached)))
    assert local.members_cut_off_from_leader("w", 60) == set(), "it has only just begun"
    local._started_ms -= 61_000
    assert local.members_cut_off_from_leader("w", 60) == partition
    assert local.members_cut_off_from_leader("n2", 60) == set()


@pytest.mark.anyio
async def test_silent_peer_is_tried_on_every_network(tmp_path: Path) -> None:
    """Otherwise an idle connection on the second network would make an isolated leader appear reachable."""
    local, peer = (PeerMonitor(config, bytes, lambda: None) for config in list(make_configs(tmp_path).values())[:2])
    sent = []
    transport = SimpleNamespace(peers=["n2", "w"], writable_peers=list, send=sent.append)
    for name in transport.peers:
        local.on_message(name, peer.build_heartbeat("n1", pb.Sight()))
    received_at, report = local.reports["w"]
    local.reports["w"] = received_at - 120, report
    local.send_heartbeats(transport, interval=60)
    assert {message.peer: message.all_networks for message in sent} == {"n2": False, "w": True}


UNPLUGGED = {"eth0": "interface eth0 has no carrier: cable or switch port"}


@pytest.mark.parametrize(
    ("leader_faults", "local_faults", "witness_state", "stranded"),
    [
        (UNPLUGGED, {}, "Lost", True),
        ({"eth0": "nobody answers on eth0, asked were n2"}, {}, "Lost", False),
        (UNPLUGGED, UNPLUGGED, "Lost", False),
        (UNPLUGGED, {}, "Ready", False),
    ],
)
def test_leader_is_stranded_when_only_it_lost_a_link_and_it_has_no_peers(
    leader_faults: dict[str, str], local_faults: dict[str, str], witness_state: str, stranded: bool
) -> None:
    machine, command = ClusterStateMachine(), store_pb2.Command()
    for name, faults, state in (
        ("n1", leader_faults, "Ready"),
        ("n2", local_faults, "Ready"),
        ("w", {}, witness_state),
    ):
        node = command.mutations.add().put_spec.node
        node.metadata.name, node.status.state = name, state
        node.status.networks.update(faults)
    machine.apply(1, command.SerializeToString())
    assert is_isolated_by_own_link_failure(machine, "n1", "n2", ["w"]) == stranded
