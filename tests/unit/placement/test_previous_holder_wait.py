"""Test that an assignment records exactly those previous holders that may still hold the group."""

from hypothesis import given
from hypothesis import strategies as st

from hasys.model.placement_records import Assignment
from tests.proofs import proves

NODES = ("n1", "n2", "n3", "n4")
MOVES = st.lists(st.tuples(st.sampled_from((*NODES, "")), st.booleans(), st.sets(st.sampled_from(NODES))), max_size=30)


def test_earlier_holder_stays_recorded_until_released() -> None:
    twice = Assignment("n1", 1).move_to("n2", "lost", revoke=True).move_to("n3", "lost", revoke=True)
    assert twice.previous_holders == (("n2", 2), ("n1", 1))
    assert twice.without_released_holders(frozenset({"n1", "n2"})) == twice
    assert twice.without_released_holders(frozenset({"n2"})).previous_holders == (("n2", 2),)
    assert twice.without_released_holders(frozenset({"n1"})).previous_holders == (("n1", 1),)
    assert twice.without_released_holders(frozenset()).previous_holders == ()


def test_unassigned_group_keeps_its_previous_holder() -> None:
    stopped = Assignment("n1", 1).move_to("", "drained", revoke=False)
    placed = stopped.move_to("n2", "no node had it", revoke=False)
    assert placed.previous_holders == (("n1", 1),)
    assert placed.revoked, "it gets no more grants"


def test_earlier_holder_promoted_to_previous_holder_is_revoked() -> None:
    moving = Assignment("n1", 1).move_to("n2", "lost", revoke=True).move_to("n3", "switchover", revoke=False)
    assert not moving.without_released_holders(frozenset({"n1", "n2"})).revoked
    remaining = moving.without_released_holders(frozenset({"n1"}))
    assert (remaining.previous_node, remaining.previous_epoch, remaining.revoked, remaining.earlier) == (
        "n1",
        1,
        True,
        (),
    )


@proves("S1b")
@given(MOVES)
def test_previous_holders_are_bounded_and_include_every_possible_holder(
    moves: list[tuple[str, bool, set[str]]],
) -> None:
    assignment, may_hold = Assignment(), set[str]()
    for node, revoke, released in moves:
        assignment = assignment.move_to(node, "test", revoke=revoke or node == assignment.node)
        may_hold |= {node} - {""}
        may_hold -= released - {node}
        assignment = assignment.without_released_holders(may_hold)
        previous = dict(assignment.previous_holders)
        assert set(previous) == may_hold - {assignment.node}
        assert len(previous) == len(assignment.previous_holders) < len(NODES) + (not assignment.node)
        assert all(epoch < assignment.epoch for epoch in previous.values())
        assert assignment.previous_node or not assignment.earlier, (
            "the state machine looks at the previous holder alone"
        )
