"""The *pin*: a value of ``synchronous_standby_names`` that keeps commits synchronous during a handover.

Patroni removes the setting when it starts, and names a standby only after that standby's Patroni has registered. The
pin is therefore set with ``ALTER SYSTEM``, which overrides Patroni's file. It lists each standby under its name in
Patroni and under its name in hasys, because a standby changes its name when it reconnects. The module does no I/O.
"""

import re
from collections.abc import Mapping

from hasys.model.database_replica_record import StandbySet
from hasys.resources.postgresql.synchronous_standby_names import PrimarySnapshot

SETTING = "synchronous_standby_names"
STALL_SECONDS = 3.0
"""The time for which commits may wait for a pinned standby that acknowledges nothing."""
_PREFIX = "FIRST "
"""Neither Patroni nor hasys writes this keyword otherwise, so it identifies a pin."""
_LIST = re.compile(r"\s*(?:(?:any|first)\s+)?(\d+)\s*\((.*)\)\s*", re.I | re.S)
_NAME = re.compile(r'"((?:[^"]|"")*)"|([^\s,"]+)')


def is_pin(value: str) -> bool:
    return value.startswith(_PREFIX)


def parse_names(value: str) -> StandbySet:
    """Return the application names in any value of ``synchronous_standby_names``, and how many must acknowledge."""
    count, names = (int(match[1]), match[2]) if (match := _LIST.fullmatch(value)) else (1, value)
    parsed = tuple(bare or quoted.replace('""', '"') for quoted, bare in _NAME.findall(names))
    return StandbySet(parsed, count if parsed else 0)


def find_nodes(value: str, member_names: Mapping[str, str]) -> StandbySet:
    """Return the nodes that a value names. ``member_names`` has the name in Patroni of each possible standby."""
    named = parse_names(value)
    lowered = {name.lower() for name in named.names}  # PostgreSQL ignores the case of application names.
    nodes = sorted(node for node, member in member_names.items() if {node, member.lower(), "*"} & lowered)
    return StandbySet(tuple(nodes), min(named.acknowledgements, len(nodes)))


def format_pin(standbys: StandbySet, member_names: Mapping[str, str]) -> str:
    """Return the pin for the nodes in ``standbys``, or "" if commits wait for none."""
    if not standbys.is_synchronous:
        return ""
    names = dict.fromkeys(name for node in standbys.names for name in (node, member_names.get(node, node)))
    quoted = ", ".join('"' + name.replace('"', '""') + '"' for name in names)
    return f"{_PREFIX}{standbys.acknowledgements} ({quoted})"


class StallDetector:
    """Notices when commits wait for pinned standbys that make no progress."""

    def __init__(self) -> None:
        self._progress: tuple[int, float] | None = None

    def is_stalled(self, snapshot: PrimarySnapshot, now: float) -> bool:
        named = parse_names(snapshot.standby_names)
        if not (snapshot.waiting and named.is_synchronous):
            self._progress = None
            return False
        # With FIRST, the slowest of the standbys that have the highest priority determines the acknowledgment.
        listed = sorted((standby.priority, standby.flushed) for standby in snapshot.standbys if standby.priority)
        counted = [flushed for _, flushed in listed[: named.acknowledgements]]
        position = min(counted) if len(counted) == named.acknowledgements else 0
        if self._progress is None or self._progress[0] != position:
            self._progress = position, now
        return now >= self._progress[1] + STALL_SECONDS
