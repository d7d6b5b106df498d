"""Detect a logical consumer that received WAL from the former primary which the promoted standby lacked."""

from __future__ import annotations

import re
from enum import Enum, auto

from hasys.resources.postgresql.control_data import parse_lsn
from hasys.resources.postgresql.slots.inventory import WalGap
from hasys.resources.postgresql.slots.slot import Slot

_START_COMMAND = re.compile(r"\s*START_REPLICATION\s+SLOT\s+\S+\s+LOGICAL\s+([0-9A-F]+/[0-9A-F]+)", re.IGNORECASE)


class ConsumerPosition(Enum):
    """Where a consumer resumed after a failover, relative to the gap that the new primary left in its WAL."""

    UNKNOWN = auto()
    """The consumer has not connected yet."""
    BEFORE_GAP = auto()
    IN_GAP = auto()
    """The consumer misses nothing, but may have transactions that the failover discarded."""
    AFTER_GAP = auto()
    """The consumer skips transactions of the new primary, unless it has received them in an unnoticed connection."""


def locate_consumer(slot: Slot, command: str, gap: WalGap) -> ConsumerPosition:
    """Return where the consumer of ``slot`` resumed. ``command`` is the statement of the process that uses the slot."""
    if match := _START_COMMAND.match(command):
        requested = parse_lsn(match[1])
        if requested <= gap.fork:
            return ConsumerPosition.BEFORE_GAP
        return ConsumerPosition.IN_GAP if requested <= gap.end else ConsumerPosition.AFTER_GAP
    # A consumer that reads through SQL functions requests no position, so it continues where the slot is.
    return ConsumerPosition.BEFORE_GAP if slot.confirmed_lsn > gap.fork else ConsumerPosition.UNKNOWN
