"""The steps into and out of the last-node mode, in which the nodes keep their groups while a voter is absent.

The cluster follows the path ``majority - leases - tokens`` of :mod:`hasys.lease.policy_change`, and its members do not
change. Safety never depends on whether a member is really absent or lost. This module does no I/O. The safety argument
is in docs/development/architecture/pairs.md.
"""

from collections.abc import Set
from dataclasses import replace

from hasys.lease.policy_change import LEASES_MODE, MAJORITY_MODE, TOKENS_MODE, PolicyRecord, ThirdMember, Wait, advance

ABSENCE_SECONDS = 60.0
"""How long a voter must be absent before the mode begins."""


def begin(record: PolicyRecord, absent: str, nodes: Set[str]) -> PolicyRecord:
    """Return the first step from a majority. The grants of earlier leaders must have expired."""
    pair = frozenset(nodes - {absent})
    return PolicyRecord(LEASES_MODE, record.step + 1, MAJORITY_MODE, TOKENS_MODE, absent=absent, pair=pair)


def exclude(record: PolicyRecord, nodes: Set[str]) -> PolicyRecord:
    """Return a record that no longer awaits these nodes. They must be powered off, or no longer be members.

    It is a new step, because the mode of these nodes changes.
    """
    return replace(record, pair=record.pair - nodes, step=record.step + 1, target=MAJORITY_MODE)


def next_record(record: PolicyRecord, lost: Set[str], *, is_wanted: bool) -> PolicyRecord:
    """Return the next record, or an equal one. The grants of earlier leaders must have expired.

    ``lost`` names the nodes from which no confirmation can be expected. ``is_wanted`` says whether the conditions for
    the mode still hold.
    """
    lost = lost & record.pair
    if record.mode == MAJORITY_MODE:  # No node has a token, so a lost one need not confirm.
        return PolicyRecord(MAJORITY_MODE, record.step) if record.pair - lost <= record.confirmed else record
    target = TOKENS_MODE if is_wanted else MAJORITY_MODE
    # The mode leases has neither failover nor tokens, so go to the end that needs nothing from a lost node.
    if lost and MAJORITY_MODE in record.modes:
        target = MAJORITY_MODE
    elif lost and (record.mode == TOKENS_MODE or not lost <= record.confirmed):
        target = TOKENS_MODE
    aimed = replace(record, target=target)
    result = advance(aimed, record.pair, ThirdMember.VOTING, earlier_grants_expired=True)
    return aimed if isinstance(result, Wait) else replace(result, absent=record.absent, pair=record.pair)
