"""The reasons why the remaining settings of Patroni have no place in a manifest."""

from hasys.features.migration.importing.patroni.settings import Key, Settings
from hasys.features.migration.importing.result import ImportResult
from hasys.model.coded_messages import msg

DYNAMIC_KEYS = (
    "ttl", "loop_wait", "retry_timeout", "maximum_lag_on_failover", "maximum_lag_on_syncnode", "max_timelines_history",
    "check_timeline", "primary_start_timeout", "primary_stop_timeout", "master_start_timeout", "master_stop_timeout",
    "synchronous_mode", "synchronous_mode_strict", "synchronous_node_count", "failsafe_mode", "standby_cluster",
    "slots", "ignore_slots", "member_slots_ttl", "pause",
)  # fmt: skip
"""The settings that Patroni reads only from the dynamic configuration."""

_REASONS_BY_KEYS = {
    "etcd etcd3 consul zookeeper exhibitor kubernetes raft namespace": msg(
        "import_patroni.store", "hasys has a built-in store"
    ),
    "restapi ctl": msg(
        "import_patroni.rest_api", "only the health checks of the REST API remain; hasys has its own API"
    ),
    "log": msg("import_patroni.log", "hasys has its own log settings; see 'hasys config show cluster log'"),
    "watchdog": msg(
        "import_patroni.watchdog", "run 'hasys config set cluster watchdog.mode=auto'; see 'hasys help platforms'"
    ),
    "ttl loop_wait retry_timeout": msg(
        "import_patroni.timing",
        "failure detection is set for the whole cluster, as in 'hasys config set cluster profile=wan'",
    ),
    "failsafe_mode": msg("import_patroni.failsafe", "without a quorum, hasys stops the primary"),
    "primary_start_timeout master_start_timeout": msg(
        "import_patroni.start_timeout", "hasys limits the number of restarts instead, with spec.restart.retries"
    ),
    "maximum_lag_on_failover": msg(
        "import_patroni.lag", "hasys limits the lag of an asynchronous standby by time, with spec.maxLag (10s)"
    ),
    "check_timeline postgresql.use_pg_rewind postgresql.use_slots postgresql.use_unix_socket "
    "postgresql.remove_data_directory_on_rewind_failure postgresql.remove_data_directory_on_diverged_timelines": msg(
        "import_patroni.always_on", "always enabled in hasys, which keeps diverged data in the quarantine"
    ),
    "slots": msg("import_patroni.slots", "existing slots stay, and hasys copies them to the standbys"),
    "pause": msg("import_patroni.pause", "hasys starts without maintenance mode; see 'hasys maintenance'"),
    "bootstrap": msg("import_patroni.bootstrap", "applies only to a new cluster, and hasys uses the existing data"),
    "postgresql.parameters postgresql.pg_hba postgresql.pg_ident postgresql.custom_conf postgresql.listen": msg(
        "import_patroni.in_files", "stays in effect through the configuration files that Patroni wrote on each node"
    ),
    "postgresql.authentication postgresql.pgpass postgresql.superuser postgresql.replication postgresql.pg_rewind": msg(
        "import_patroni.credentials", "not needed, because hasys creates its own role; the existing roles stay"
    ),
    "postgresql.connect_address postgresql.proxy_address": msg(
        "import_patroni.connect_address", "hasys uses the addresses of the node"
    ),
    "postgresql.bin_dir": msg(
        "import_patroni.bin_dir", "hasys detects the programs; see 'hasys help postgresql-layouts'"
    ),
    "postgresql.create_replica_methods postgresql.create_replica_method postgresql.basebackup postgresql.pgbackrest "
    "postgresql.wal_e postgresql.wal_g postgresql.barman tags.clonefrom": msg(
        "import_patroni.replica_method",
        "hasys creates a replica with pg_basebackup, or from the latest backup if spec.backup is set",
    ),
    "postgresql.recovery_conf": msg(
        "import_patroni.recovery_conf", "Patroni writes this only on replicas; set it in postgresql.conf on every node"
    ),
    "postgresql.callbacks": msg(
        "import_patroni.callback", "hasys does not run this callback; use a Command resource or a VirtualIP"
    ),
    "tags.sync_priority": msg(
        "import_patroni.nosync", "any standby at the primary site can become the synchronous standby"
    ),
    "tags.replicatefrom tags.nostream": msg("import_patroni.cascading", "every replica streams from the primary"),
}
_REASONS: dict[Key, str] = {
    tuple(key.split(".")): reason for keys, reason in _REASONS_BY_KEYS.items() for key in keys.split()
}


def report_remaining(result: ImportResult, settings: Settings) -> None:
    """Report every remaining setting, with one line for each section that has a common reason."""
    for key in settings:
        length = next((n for n in (2, 1) if key[:n] in _REASONS), 0)
        reason = _REASONS[key[:length]] if length else msg("import_patroni.no_equivalent", "no equivalent in hasys")
        is_listed_singly = key[:2] == ("postgresql", "callbacks")
        report(result, settings, key[: 3 if is_listed_singly else length or 2], reason)


def report(result: ImportResult, settings: Settings, prefix: Key, reason: str) -> None:
    """Remove the settings at or below the key, and report them in one line."""
    first = next((key for key in settings if key[: len(prefix)] == prefix), None)
    if first is not None:
        location = settings.locate(settings.pop_all(*prefix), omitted_levels=len(first) - len(prefix))
        result.record_untranslated(location, reason)
