"""The placement decision: given the cluster view, determine which node should run each group.

The decision is pure and level-triggered. It examines the whole view every time, so a lost wake-up or a lost write
causes only a short delay.

The decision never grants authority. It says which node *should* act, and the lease layer decides when that node *may*.
A wrong guess here, such as declaring a live node lost, causes an unnecessary move but never two Actives.

Read next: :mod:`hasys.placement.role_table` for the role table, :mod:`hasys.placement.role_table_outcomes` for its
outcomes, and :mod:`hasys.placement.operations` for operators' commands.
"""

from collections.abc import Iterator

from hasys.model.cluster_view import ClusterView
from hasys.placement import (
    farms,
    fencing,
    group_decisions,
    group_dependencies,
    group_redundancy_check,
    group_rules,
    node_decisions,
    operations,
    rule_enforcement,
)
from hasys.placement.decision import Decision
from hasys.placement.decision_builder import DecisionBuilder

OBJECTS_PER_STEP = 50
"""The number of nodes or groups that are processed without yielding, which takes a few milliseconds."""


def decide(view: ClusterView) -> Decision:
    """Decide which node should run each group, and return the changes to write and when to decide again."""
    return evaluate_placement(view).build()


def evaluate_placement(view: ClusterView) -> DecisionBuilder:
    """Decide which node should run each group, and return the builder that holds the resulting changes.

    The builder also holds the cluster view as it will be once they are written.
    """
    builder = DecisionBuilder(view)
    for _ in evaluate_placement_in_steps(builder):
        pass
    return builder


def evaluate_placement_in_steps(builder: DecisionBuilder) -> Iterator[None]:
    """Decide which node should run each group, and collect the resulting changes in ``builder``.

    Yield periodically so that a large cluster does not block the caller's other work.
    """
    view = builder.view
    order = group_rules.sort_named_first(group_dependencies.sort_by_dependencies(builder.groups), builder.groups)
    for number, name in enumerate(sorted(view.nodes), 1):
        node_decisions.reconcile(builder, name)
        fencing.reconcile(builder, name)
        if number % OBJECTS_PER_STEP == 0:
            yield
    for op in view.operations:
        if not op.record.is_running:
            operations.begin(builder, op)
    for number, name in enumerate(order, 1):
        group_decisions.reconcile(builder, name)
        if name in builder.groups:
            rule_enforcement.record_start_delay(builder, name)
        if number % OBJECTS_PER_STEP == 0:
            yield
    farms.reconcile(builder)
    for op in view.operations:
        if op.record.is_running:
            operations.check_progress(builder, op)
    group_redundancy_check.reconcile(builder)
