"""Determine the limits, such as ``max_connections``, that a standby needs.

PostgreSQL does not replay WAL if these settings are lower than they were on the primary.
"""

from __future__ import annotations

import subprocess

from hasys.resources.postgresql.control_data import read_control_fields
from hasys.resources.postgresql.local_instance_discovery import (
    PostgresCluster,
    read_setting_query_result,
    start_setting_query,
)

_CONTROL_FIELDS = {
    "max_connections": "max_connections setting",
    "max_worker_processes": "max_worker_processes setting",
    "max_wal_senders": "max_wal_senders setting",
    "max_prepared_transactions": "max_prepared_xacts setting",
    "max_locks_per_transaction": "max_locks_per_xact setting",
}
"""The name of each setting in the output of ``pg_controldata``."""
LIMITS = tuple(_CONTROL_FIELDS)


def required_limits(cluster: PostgresCluster) -> dict[str, int]:
    """Return the primary's limits, such as ``max_connections``, as last seen by this replica.

    The result is empty if they cannot be read.
    """
    fields = read_control_fields(cluster)
    return {name: int(fields[key]) for name, key in _CONTROL_FIELDS.items() if fields.get(key, "").isdigit()}


def insufficient_limits(cluster: PostgresCluster) -> dict[str, str]:
    """Return the required value of each limit, such as ``max_connections``, that is lower than the primary's.

    Raise ``PermanentError`` on failure.
    """
    required = required_limits(cluster)
    queries: dict[str, subprocess.Popen[str]] = {name: start_setting_query(cluster, name) for name in required}
    configured = {name: int(read_setting_query_result(cluster.config.parent, query)) for name, query in queries.items()}
    return {name: str(value) for name, value in required.items() if configured[name] < value}
