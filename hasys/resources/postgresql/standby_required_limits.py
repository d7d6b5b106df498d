"""Determine the limits, such as ``max_connections``, that a standby needs.

PostgreSQL does not replay WAL if these settings are lower than they were on the primary.
"""

from hasys.resources.postgresql.control_data import read_control_fields
from hasys.resources.postgresql.local_instance_discovery import PostgresCluster, query_settings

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
    configured = query_settings(cluster, required)
    return {name: str(value) for name, value in required.items() if int(configured[name]) < value}
