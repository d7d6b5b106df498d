"""Turn the arguments of ``hasys protect`` into the units of an application."""

from __future__ import annotations

from collections.abc import Sequence

from hasys.cli.cluster_connection import run_with_client
from hasys.model.unit_status import UnitStatus
from hasys.node.protection import inspection
from hasys.node.protection.module_choice import (
    find_postgresql_directory,
)
from hasys.workflows.protection import protect as workflow


def find_units(names: Sequence[str], group: str) -> list[inspection.FoundUnit]:
    """Return the units to protect, in start order. Raises :class:`Refused`."""
    named = {status["Id"]: status for status in (_resolve(name, group) for name in names)}
    return [inspection.FoundUnit(status, is_front=not n) for n, status in enumerate(named.values())]


def _resolve(name: str, group: str) -> UnitStatus:
    candidate = inspection.resolve_unit(name)
    database = find_postgresql_directory(candidate["Id"])
    run_with_client(lambda cluster: workflow.check_not_protected(cluster, candidate["Id"], database=database))
    status = inspection.find_running_unit(candidate)
    run_with_client(lambda cluster: workflow.check_not_protected(cluster, status["Id"], group))
    return status
