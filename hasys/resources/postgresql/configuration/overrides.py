"""List the settings that hasys overrides on a server, each with its reason."""

from __future__ import annotations

from hasys.model.coded_messages import msg
from hasys.resources.postgresql.settings import ManagedConfig

_ROLES = msg("postgresql_override.roles", "hasys chooses the primary and its standbys")
_DURABILITY = msg("postgresql_override.durability", "commits must survive a power loss")
_LEFTOVER = msg("postgresql_override.leftover", "a leftover value would affect the standby")
_REPLICATION = msg("postgresql_override.replication", "your value does not allow replication or failover")
_TLS = msg("postgresql_override.tls", "replication uses TLS, which your files do not turn on")
_TIMING = msg("postgresql_override.timing", "a standby must reconnect quickly")
_SLOTS = msg("postgresql_override.slots", "replication slots must survive a failover")
_REASONS = {
    **dict.fromkeys(("fsync", "full_page_writes"), _DURABILITY),
    **dict.fromkeys(("archive_cleanup_command", "recovery_end_command"), _LEFTOVER),
    **{f"recovery_target{what}": _LEFTOVER for what in ("", "_name", "_time", "_xid", "_lsn")},
    **dict.fromkeys(("wal_level", "max_wal_senders", "listen_addresses"), _REPLICATION),
    **dict.fromkeys(("ssl", "ssl_cert_file", "ssl_key_file"), _TLS),
    **dict.fromkeys(("wal_receiver_timeout", "wal_receiver_status_interval", "wal_retrieve_retry_interval"), _TIMING),
    **dict.fromkeys(("hot_standby_feedback", "sync_replication_slots", "synchronized_standby_slots"), _SLOTS),
    "wal_log_hints": msg("postgresql_override.rewind", "pg_rewind needs it"),
    "hot_standby": msg("postgresql_override.monitoring", "hasys monitors the standbys"),
    "restart_after_crash": msg("postgresql_override.restart", "hasys restarts the server"),
    "recovery_init_sync_method": msg("postgresql_override.recovery", "crash recovery is faster"),
}


def reason_for_override(settings: ManagedConfig, name: str) -> str:
    """Return why hasys sets the parameter ``name``."""
    required = {setting.name: setting.reason for setting in settings.required()}
    return required.get(name) or _REASONS.get(name, _ROLES)
