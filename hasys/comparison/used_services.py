"""Track the services of this machine that a group uses without containing them."""

import math
from collections.abc import Collection

from hasys.comparison import local_servers, processes
from hasys.comparison.group_records import GroupRecord
from hasys.comparison.machine import Machine

SURVEY_SECONDS = 120.0
"""The interval between surveys while the configuration is unchanged. Each reads all sockets of the machine."""


class ServiceTracker:
    """Maintains ``services`` in the record of one group."""

    def __init__(self, machine: Machine, record: GroupRecord) -> None:
        self._machine, self._record = machine, record
        self._lines: frozenset[str] | None = None
        self._surveyed_at = -math.inf

    def update(self, pids: Collection[int], lines: frozenset[str], now: float) -> None:
        """Record the services that the running processes are connected to, or that the configuration ``lines`` name.

        Connections come and go, so a service is forgotten only when it stops or the lines change.
        """
        if lines != self._lines or abs(now - self._surveyed_at) >= SURVEY_SECONDS:
            kept = filter(self.is_running, self._record.services if self._lines in (lines, None) else ())
            self._record.services = tuple(sorted({*kept, *local_servers.find_used_units(pids, lines)}))
            self._lines, self._surveyed_at = lines, now

    def is_running(self, unit: str) -> bool:
        return bool(processes.find_processes(self._machine, processes.list_unit_cgroups(unit)))
