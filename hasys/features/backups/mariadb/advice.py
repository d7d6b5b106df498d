"""Tell an administrator which settings a MariaDB lacks for a restore to any second. Nothing is changed."""

from collections.abc import Collection
from pathlib import Path

from hasys.features.backups.mariadb.instances import LOGS_OFF, LOGS_OUTSIDE, Instance, read_instance, search
from hasys.model.coded_messages import msg

_INCLUDED_DIRECTORIES = (Path("/etc/mysql/mariadb.conf.d"), Path("/etc/my.cnf.d"))


def advise_binary_logs(directories: Collection[str]) -> list[str]:
    """Return a message for each database in a group's directories that needs one. It blocks. Raises ``OSError``."""
    return [text for data in search(directories)[0] if (text := advise(read_instance(data), directories))]


def advise(instance: Instance, directories: Collection[str]) -> str:
    obstacle = instance.find_obstacle(directories)
    problem = msg(
        "mariadb_advice.only_backups",
        "the database in {path} can be restored only to the time of a backup, because {reason}",
        path=instance.data,
        reason=obstacle,
    )
    if obstacle not in ("", LOGS_OFF, LOGS_OUTSIDE):
        return problem
    if not (lines := _list_missing_settings(instance, needs_log=bool(obstacle))):
        return ""
    if not obstacle:
        problem = msg(
            "mariadb_advice.not_across_failover",
            "the binary logs of the database in {path} cannot be replayed across a failover",
            path=instance.data,
        )
    included = (directory / "90-binary-log.cnf" for directory in _INCLUDED_DIRECTORIES if directory.is_dir())
    return msg(
        "mariadb_advice.change",
        "{cause}. To restore it to any second, add these lines to {file} on the Active (on every node, if that file is "
        "not replicated), restart the group, and take a backup:\n{lines}",
        cause=problem,
        file=instance.option_file or next(included, "/etc/my.cnf"),
        lines="\n".join(f"  {line}" for line in ("[mariadbd]", *lines)),
    )


def _list_missing_settings(instance: Instance, *, needs_log: bool) -> list[str]:
    # Without any of these options, the server names its logs after the host.
    needs_name = needs_log or not any(map(instance.option, ("log-bin", "log-basename", "pid-file")))
    expires = any(map(instance.option, ("expire-logs-days", "binlog-expire-logs-seconds")))
    needed = {
        "log_bin = mariadb-bin": needs_name,
        "log_bin_index = mariadb-bin.index": needs_name and instance.option("log-bin-index"),
        "binlog_format = ROW": needs_log and not instance.option("binlog-format"),
        "expire_logs_days = 10": needs_log and not expires,
        # With a binary log, ordinary accounts could otherwise no longer create triggers and functions.
        "log_bin_trust_function_creators = 1": "log-bin" not in (instance.options or {}),
        "sync_binlog = 1": not instance.syncs_log,
        "innodb_flush_log_at_trx_commit = 1": not instance.syncs_commits,
    }
    return [line for line, is_needed in needed.items() if is_needed]
