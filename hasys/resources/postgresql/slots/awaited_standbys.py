"""Derive ``synchronized_standby_slots``, which holds logical consumers back until the standbys have the WAL.

The value is written together with ``synchronous_standby_names``. Consumers therefore wait for a standby before the
store allows it to take over.
"""

import re
from dataclasses import dataclass, field

from hasys.resources.postgresql.slots.slot import NATIVE_SYNC_VERSION, member_slot_name

SETTING = "synchronized_standby_slots"


@dataclass(slots=True)
class AwaitedStandbys:
    """The standbys that the logical slots with the ``failover`` option wait for."""

    unavailable: set[str] = field(default_factory=set)
    """The nodes that are left out, because PostgreSQL would wait for them forever."""

    def settings(self, version: int, standby_names: str) -> dict[str, str]:
        """Return the settings of a primary whose commits wait for ``standby_names``."""
        if version < NATIVE_SYNC_VERSION:
            return {}
        nodes = [node for node in standby_nodes(standby_names) if node not in self.unavailable]
        return {SETTING: ",".join(map(member_slot_name, nodes))}


def standby_nodes(standby_names: str) -> list[str]:
    """Return the nodes in a value of ``synchronous_standby_names``. The value that blocks commits names none."""
    return [name for name in re.findall(r'"([^"]*)"', standby_names) if " " not in name]


def parse_runtime_settings(text: str) -> dict[str, str]:
    """Return the settings in the text of hasys's runtime file. Quotes within a value stay escaped."""
    return dict(re.findall(r"^(\w+) = '(.*)'$", text, re.M))
