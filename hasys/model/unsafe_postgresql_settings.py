"""Find the PostgreSQL settings that weaken what hasys guarantees. The module does no I/O."""

from collections.abc import Iterator, Mapping, Sequence

from hasys.model.coded_messages import msg

ROLE_SETTINGS_QUERY = """
select concat_ws('/', (select rolname from pg_roles where oid = setrole),
  (select datname from pg_database where oid = setdatabase))
from pg_db_role_setting, unnest(setconfig) as item
where item ~* '^synchronous_commit=(off|local|false|no|0)$' order by 1 limit 5
"""
"""A query for the roles and databases whose commits do not wait for a standby."""
_FALSE_VALUES = ("off", "false", "no", "0")
_CORRUPTING_SETTINGS = ("data_sync_retry", "ignore_checksum_failure", "ignore_invalid_pages", "zero_damaged_pages")


def find_warnings(values: Mapping[str, str], asynchronous_roles: Sequence[str]) -> Iterator[str]:
    """Yield the warnings about a server with these values in its files, and about those roles and databases."""
    commit = values.get("synchronous_commit", "on").lower()
    if commit in (*_FALSE_VALUES, "local"):
        yield msg(
            "postgresql_config.commit_unsafe",
            "synchronous_commit is {value}, so a failover can lose acknowledged commits",
            value=commit,
        )
    elif commit == "remote_write":
        yield msg(
            "postgresql_config.commit_remote_write",
            "synchronous_commit is remote_write, so acknowledged commits can be lost if all servers lose power",
        )
    if asynchronous_roles:
        yield msg(
            "postgresql_config.role_commit_unsafe",
            "synchronous_commit is off or local for {names}, so a failover can lose their acknowledged commits",
            names=", ".join(asynchronous_roles),
        )
    for name in _CORRUPTING_SETTINGS:
        if values.get(name, "off").lower() not in _FALSE_VALUES:
            yield msg("postgresql_config.ignores_damage", t"{name} is on, so damaged data can go unnoticed")
    if values.get("recovery_min_apply_delay", "").lstrip("0")[:1].isdigit():
        yield msg(
            "postgresql_config.apply_delay",
            "recovery_min_apply_delay is set, so a failover to this server must first replay the delayed WAL",
        )
