"""Members of a cluster in etcd: who is there, and who is needed because a server of etcd stands beside it."""

from __future__ import annotations

from pathlib import Path

import pytest

from hasys.config import Member
from hasys.store.etcd.company import Company, needed, troubles
from hasys.store.machine import Machine
from hasys.store.stranded import is_stranded
from hasys.v1 import raft_pb2 as pb
from hasys.v1 import store_pb2
from tests.conformance.stages import configs

MEMBERS = [Member(name, "Voter", (f"10.0.0.{i}", f"10.1.0.{i}")) for i, name in enumerate(("n1", "n2", "w"), 1)]
BESIDE = ["10.0.0.1:2379", "10.0.0.2:2379", "10.0.0.3:2379", "10.1.0.1:2379", "10.1.0.2:2379", "10.1.0.3:2379"]


@pytest.mark.parametrize(
    ("places", "failing", "found"),
    [
        (BESIDE, [], ""),
        (BESIDE, ["10.0.0.3:2379"], ""),
        (BESIDE, ["10.0.0.3:2379", "10.1.0.3:2379"], "n1 n2"),
        (["10.9.0.1:2379", "10.9.0.2:2379", "10.9.0.3:2379"], ["10.9.0.3:2379"], ""),
        (["10.9.0.1:2379", "10.9.0.2:2379", "10.0.0.1:2379"], ["10.9.0.2:2379"], "n1"),
        (["10.0.0.1:2379"], [], "n1"),
        (["[fd00::1]:2379"], [], ""),
    ],
)
def test_a_member_is_needed_when_etcd_would_lose_its_majority_with_it(
    places: list[str], failing: list[str], found: str
) -> None:
    assert needed(places, failing, MEMBERS) == frozenset(found.split())


def test_a_server_that_answers_on_its_other_network_is_no_trouble() -> None:
    """A lost network between the members is told by them, once."""
    lost = {f"10.1.0.{host}:2379": "silent" for host in (1, 2, 3)}
    assert troubles(BESIDE, lost, MEMBERS) == []
    assert troubles(BESIDE, {**lost, "10.0.0.3:2379": "silent too"}, MEMBERS) == ["silent too", "silent"]


@pytest.mark.anyio
async def test_who_speaks_and_does_not_hear_does_not_answer(tmp_path: Path) -> None:
    """Such a member must not be asked to lead."""
    one, other = (Company(config, bytes, lambda: None) for config in list(configs(tmp_path).values())[:2])
    one.heard("n2", other.word("n1", pb.Sight()))
    assert one.answering(60) == frozenset()
    other.heard("n1", one.word("n2", pb.Sight()))
    one.heard("n2", other.word("n1", pb.Sight()))
    assert one.answering(60) == {"n2"}
    assert one.answering(-1) == frozenset()


@pytest.mark.anyio
@pytest.mark.parametrize(("reached", "apart"), [(["n1"], {"n1", "n2"}), (["n1", "w"], set())])
async def test_members_are_apart_from_a_leader_only_if_none_of_them_reaches_it(
    tmp_path: Path, reached: list[str], apart: set[str]
) -> None:
    one, other = (Company(config, bytes, lambda: None) for config in list(configs(tmp_path).values())[:2])
    other.heard("n1", one.word("n2", pb.Sight()))
    one.heard("n2", other.word("n1", pb.Sight(reached=reached)))
    assert one.apart_from("w", 60) == set(), "it has only just begun"
    one._begun -= 61_000
    assert one.apart_from("w", 60) == apart
    assert one.apart_from("n2", 60) == set()


UNPLUGGED = {"eth0": "interface eth0 has no carrier: cable or switch port"}


@pytest.mark.parametrize(
    ("leader", "ours", "third", "stranded"),
    [
        (UNPLUGGED, {}, "Lost", True),
        ({"eth0": "nobody answers on eth0, asked were n2"}, {}, "Lost", False),
        (UNPLUGGED, UNPLUGGED, "Lost", False),
        (UNPLUGGED, {}, "Ready", False),
    ],
)
def test_a_leader_is_stranded_when_it_alone_has_lost_a_link_and_has_nobody_on_its_side(
    leader: dict[str, str], ours: dict[str, str], third: str, stranded: bool
) -> None:
    machine, command = Machine(), store_pb2.Command()
    for name, lost, state in (("n1", leader, "Ready"), ("n2", ours, "Ready"), ("w", {}, third)):
        node = command.mutations.add().put_spec.node
        node.metadata.name, node.status.state = name, state
        node.status.networks.update(lost)
    machine.apply(1, command.SerializeToString())
    assert is_stranded(machine, "n1", "n2", ["w"]) == stranded
