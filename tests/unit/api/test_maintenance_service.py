"""Test the checks and limits that apply when members are added or removed."""

from dataclasses import dataclass
from typing import cast

import pytest

from hasys.api.server.maintenance_service import MAX_MEMBERS, MAX_VOTERS, MaintenanceService
from hasys.config import Member
from hasys.config.member_conversion import member_to_node_spec
from hasys.model.errors import Refused
from hasys.store.member_list_resolution import MemberRegistry
from hasys.v1 import api_pb2
from hasys.v1 import objects_pb2 as pb
from tests.proofs import proves
from tests.support.messages import pattern
from tests.support.store.builders import CommandLog, group


@dataclass(frozen=True)
class FakeMemberDirectory:
    """A member directory with a fixed list of members."""

    members: tuple[Member, ...]

    def get(self, name: str) -> Member | None:
        return next((m for m in self.members if m.name == name), None)


def validate_new_member(others: list[Member], newcomer: Member) -> None:
    """Run the checks that AddMember makes before it changes anything."""
    maintenance = MaintenanceService.__new__(MaintenanceService)
    maintenance._directory = cast(MemberRegistry, FakeMemberDirectory(tuple(others)))
    maintenance._validated_member(api_pb2.AddMemberRequest(name=newcomer.name, spec=member_to_node_spec(newcomer)))


def member(number: int, role: str) -> Member:
    return Member(f"m{number}", role, (f"10.0.{number // 256}.{number % 256}",))


@proves("bounds")
def test_tenth_voter_is_refused_but_accepted_as_observer() -> None:
    voters = [member(i, "Voter") for i in range(1, MAX_VOTERS + 1)]
    with pytest.raises(Refused, match=pattern("api.too_many_voters", maximum=9, node="m10")):
        validate_new_member(voters, member(10, "Voter"))
    with pytest.raises(Refused, match=pattern("api.too_many_voters", maximum=9)):
        validate_new_member(voters, member(10, "Witness"))
    validate_new_member(voters, member(10, "Observer"))
    validate_new_member(voters, Member("m9", "Voter", ("10.0.0.99",)))  # new addresses for an existing voter


@proves("bounds")
def test_member_beyond_limit_is_refused() -> None:
    members = [member(i, "Observer") for i in range(1, MAX_MEMBERS + 1)]
    validate_new_member(members[:-1], member(1_001, "Observer"))
    with pytest.raises(Refused, match=pattern("api.too_many_members", count=1000, maximum=1000)):
        validate_new_member(members, member(1_001, "Observer"))


def test_role_from_later_version_is_refused() -> None:
    maintenance = MaintenanceService.__new__(MaintenanceService)
    maintenance._directory = cast(MemberRegistry, FakeMemberDirectory(()))
    spec = member_to_node_spec(member(1, "Voter"))
    spec.role = cast("pb.NodeSpec.Role.ValueType", 99)
    with pytest.raises(
        Refused, match="m1: role " + pattern("field.unknown_value", value=99, names="Voter, Witness, Observer")
    ):
        maintenance._validated_member(api_pb2.AddMemberRequest(name="m1", spec=spec))


@pytest.mark.parametrize(
    ("name", "message"),
    [
        ("n1", pattern("api.member_not_released", group="'web'", node="n1")),
        ("n2", pattern("api.member_not_released", group="'web'", node="n2")),
        ("n3", pattern("api.member_runs_group", group="'web'", node="n3")),
        ("n4", pattern("api.member_in_group_spec", group="'web'", node="n4")),
    ],
    ids=["earlier-holder", "previous-holder", "active", "candidate"],
)
def test_refusal_to_remove_node_says_how_group_still_uses_it(name: str, message: str) -> None:
    log = CommandLog()
    log.must_put(group("web", "n4"))
    log.assign(node="n3", epoch=3, previous_node="n2", previous_epoch=2, earlier=[pb.Holder(node="n1", epoch=1)])
    maintenance = MaintenanceService.__new__(MaintenanceService)
    maintenance._machine = log.machine
    with pytest.raises(Refused, match=message):
        maintenance._check_node_not_used_by_groups(name)
    maintenance._check_node_not_used_by_groups("n5")
