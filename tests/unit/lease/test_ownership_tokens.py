"""Test which reports let the leader of a two-node cluster grant a group to the other node."""

from collections.abc import Mapping

import pytest

from hasys.lease.assignments import Assignments, GroupAssignment
from hasys.lease.grantor import Grantor
from hasys.lease.wire import DatagramRefused, Grant, KeepAlive
from hasys.model.timing import PROFILES
from hasys.store.interfaces import LeadershipProof

TIMING = PROFILES["default"]


class LeaderHarness:
    """A grantor with the ``safe`` policy, together with its inputs."""

    def __init__(self, *, fenced: Mapping[str, str] | None = None, **groups: GroupAssignment) -> None:
        self.grantor = Grantor("c", "n1", ("n1", "n2"), TIMING, policy="safe")
        self.assignments = Assignments(groups, fenced or {})
        self.term, self.seq = 5, 0

    def receive(
        self,
        node: str,
        now: float,
        retained: Mapping[str, int] | None = None,
        held: Mapping[str, int] | None = None,
        released: Mapping[str, int] | None = None,
        *,
        boot: str = "b1",
        term: int = 0,
    ) -> Grant:
        """Deliver a keep-alive from ``node`` and return the grant. ``retained`` is what the node may still act for."""
        self.seq += 1
        keepalive = KeepAlive(
            "c", node, boot, self.seq, self.seq, (term or self.term, 1), 0.05, tuple((held or {}).items()),
            tuple((released or {}).items()), retained=tuple((retained or {}).items()),
        )  # fmt: skip
        proof = LeadershipProof(self.term, 42, now - 0.01, 0.0)
        grant = self.grantor.on_keepalive(keepalive, now, proof, self.assignments)
        assert grant is not None
        return grant

    def assign(self, assignment: GroupAssignment, fenced: Mapping[str, str] | None = None) -> None:
        self.assignments = Assignments({"web": assignment}, fenced or {})


def granted(grant: Grant) -> list[tuple[str, int]]:
    return [(group, epoch) for group, epoch, _ in grant.groups]


ON_N2 = GroupAssignment("n2", 2, version=7, previous_node="n1", previous_epoch=1, revoked=True)


def test_group_is_withheld_indefinitely_until_peer_reports_retaining_nothing() -> None:
    leader = LeaderHarness(web=ON_N2)
    assert granted(leader.receive("n2", 10.0)) == []
    assert granted(leader.receive("n2", 10_000.0)) == []
    leader.receive("n1", 10_000.1)
    assert granted(leader.receive("n2", 10_000.2)) == [("web", 2)]


def test_group_is_withheld_while_peer_retains_token_or_holds_it() -> None:
    for retained, held in (({"web": 1}, {}), ({"web": 1}, {"web": 1})):
        leader = LeaderHarness(web=ON_N2)
        leader.receive("n1", 10.0, retained, held)
        assert granted(leader.receive("n2", 10.1)) == []


def test_report_from_earlier_term_is_ignored() -> None:
    leader = LeaderHarness(web=ON_N2)
    leader.receive("n1", 10.0, term=4)
    assert granted(leader.receive("n2", 10.1)) == []
    leader.receive("n1", 10.2)
    leader.term = 6
    assert granted(leader.receive("n2", 10.3)) == []


def test_group_is_freed_by_release_but_not_by_grant_expiry() -> None:
    leader = LeaderHarness(web=GroupAssignment("n1", 1, version=7))
    leader.receive("n2", 10.0)
    assert granted(leader.receive("n1", 10.0)) == [("web", 1)]
    leader.assign(ON_N2)
    leader.receive("n1", 60.0)
    assert granted(leader.receive("n2", 60.1)) == [], "the grant may still be on its way"
    leader.receive("n1", 60.2, released={"web": 1})
    assert granted(leader.receive("n2", 60.3)) == [("web", 2)]


def test_grant_to_previous_boot_does_not_block_group() -> None:
    leader = LeaderHarness(web=GroupAssignment("n1", 1, version=7))
    leader.receive("n2", 10.0)
    assert granted(leader.receive("n1", 10.0)) == [("web", 1)]
    leader.assign(ON_N2)
    leader.receive("n1", 20.0, boot="b2")
    assert granted(leader.receive("n2", 20.1)) == [("web", 2)]


def test_node_holding_its_assigned_epoch_is_granted_without_peer_report() -> None:
    leader = LeaderHarness(web=ON_N2)
    assert granted(leader.receive("n2", 10.0, {"web": 2}, {"web": 2})) == [("web", 2)]


def test_fence_confirmation_replaces_peer_report_until_new_boot_reports() -> None:
    leader = LeaderHarness(web=ON_N2, fenced={"n1": "b1"})
    leader.receive("n1", 10.0, {"web": 1})
    assert granted(leader.receive("n2", 10.1)) == [("web", 2)]
    leader = LeaderHarness(web=ON_N2, fenced={"n1": "b1"})
    leader.receive("n1", 10.0, {"web": 1}, boot="b2")
    assert granted(leader.receive("n2", 10.1)) == []


def test_every_node_is_possible_holder_until_it_reports_otherwise() -> None:
    leader = LeaderHarness(web=ON_N2)
    leader.receive("n2", 10.0)
    assert leader.grantor.possible_holders("web", 10.0) == {"n1"}
    leader.receive("n1", 10.0)
    assert leader.grantor.possible_holders("web", 10.0) == set()


@pytest.mark.parametrize("policy", ["", "safe"])
def test_keepalive_with_different_policy_is_refused(policy: str) -> None:
    grantor = Grantor("c", "n1", ("n1", "n2"), TIMING, policy=policy)
    retained = None if policy else ()
    keepalive = KeepAlive("c", "n2", "b1", 1, 1, (5, 1), 0.05, retained=retained)
    with pytest.raises(DatagramRefused, match="other-policy"):
        grantor.on_keepalive(keepalive, 10.0, LeadershipProof(5, 42, 9.99, 0.0), Assignments({}))
