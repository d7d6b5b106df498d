"""The one decision of hasys: given what is known, who should run what. Pure: no clock, no socket, no memory.

Level-based: it looks at the whole picture each time, so a lost wake-up or a lost write costs a moment and nothing else.
It never grants authority. It says who *should* act; the lease layer decides when that node *may*, so a wrong guess
here (a node called lost that lives) costs a move, never two Actives.

Read next: ``policy.py`` for the table, ``outcomes.py`` for what follows, ``operations.py`` for operators' commands.
"""

from __future__ import annotations

from collections.abc import Iterator

from hasys.model.view import ClusterView
from hasys.placement import farms, fencing, groups, members, needs, operations, redundancy
from hasys.placement.decision import Decision
from hasys.placement.draft import DecisionBuilder

OBJECTS_PER_STEP = 50
"""Nodes or groups that are looked at without a stop: some milliseconds."""


def decide(view: ClusterView) -> Decision:
    """What to write, and when to look again."""
    return evaluate(view).build()


def evaluate(view: ClusterView) -> DecisionBuilder:
    """The picture as it will be, with the changes that lead there."""
    builder = DecisionBuilder(view)
    for _ in evaluate_in_steps(builder):
        pass
    return builder


def evaluate_in_steps(builder: DecisionBuilder) -> Iterator[None]:
    """Fill the draft. In a large cluster it stops now and then, for who has more to do than to decide."""
    view, order = builder.view, needs.sort_by_dependencies(builder.groups)
    for number, name in enumerate(sorted(view.nodes), 1):
        members.reconcile(builder, name)
        fencing.reconcile(builder, name)
        if number % OBJECTS_PER_STEP == 0:
            yield
    for op in view.operations:
        if not op.record.is_running:
            operations.begin(builder, op)
    for number, name in enumerate(order, 1):
        groups.reconcile(builder, name)
        if number % OBJECTS_PER_STEP == 0:
            yield
    farms.reconcile(builder)
    for op in view.operations:
        if op.record.is_running:
            operations.check_progress(builder, op)
    redundancy.reconcile(builder)
