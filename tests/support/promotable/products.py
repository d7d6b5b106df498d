"""The setup of Redis and MariaDB on a lab machine, as docs/advanced/ocf-promotable.md describes it."""

import os
import shutil
from abc import ABC, abstractmethod
from pathlib import Path

from hasys.lab.machine import Machine

_REDIS_CONFIG = """\
dir /var/lib/redis
protected-mode no
repl-diskless-sync-delay 0
replicaof no-such-master 6379
"""
_REDIS_PERSISTENCE = "appendonly yes\n"
_REDIS_NO_PERSISTENCE = 'save ""\n'

_MARIADB_CONFIG = """\
[mariadbd]
server_id = {number}
log_bin = binlog
relay_log = relay
log_slave_updates = ON
read_only = ON
init_rpl_role = SLAVE
rpl_semi_sync_slave_enabled = ON
rpl_semi_sync_master_timeout = 5000
skip_name_resolve
innodb_buffer_pool_size = 16M
innodb_log_file_size = 8M
key_buffer_size = 1M
aria_pagecache_buffer_size = 1M
"""
_MARIADB_SEED = """\
FLUSH PRIVILEGES;
CREATE USER replicator IDENTIFIED BY 'change-me', replicator@localhost IDENTIFIED BY 'change-me';
GRANT ALL ON *.* TO replicator, replicator@localhost;
CREATE DATABASE app;
CREATE TABLE app.numbers (number INT PRIMARY KEY);
CREATE USER app;
GRANT ALL ON app.* TO app;
INSERT INTO mysql.gtid_slave_pos VALUES (0, 1, 1, 1);
"""
_MARIADB_SNAPSHOT = """\
START TRANSACTION WITH CONSISTENT SNAPSHOT;
SELECT BINLOG_GTID_POS(file.variable_value, position.variable_value)
FROM information_schema.session_status file, information_schema.session_status position
WHERE file.variable_name = 'binlog_snapshot_file' AND position.variable_name = 'binlog_snapshot_position';
SELECT number FROM app.numbers;
"""
_OPTIONS = "--datadir=/var/lib/mysql --user=mysql --innodb-log-file-size=8M --innodb-buffer-pool-size=16M"
_BOOTSTRAP_MARIADB = f"mariadbd --no-defaults --bootstrap {_OPTIONS}"
_CREATE_MARIADB = (
    f"mariadb-install-db --no-defaults --skip-test-db --skip-name-resolve {_OPTIONS} </dev/null; {_BOOTSTRAP_MARIADB}"
)


class Product(ABC):
    """A database whose standard paths are private directories of each machine."""

    name: str
    group: str
    program: str
    process_names: tuple[str, ...]
    user: str
    directories: tuple[str, ...]

    @property
    def is_installed(self) -> bool:
        return bool(shutil.which(self.program)) and os.path.exists(f"/usr/lib/ocf/resource.d/heartbeat/{self.name}")

    @abstractmethod
    def install(self, machine: Machine) -> None:
        """Write the configuration and the initial data."""

    @abstractmethod
    def read_numbers(self, machine: Machine) -> set[int]:
        """Return the numbers that the client has written, as this machine has them."""


class Redis(Product):
    name, group, program, user = "redis", "cache", "redis-server", "redis"
    process_names = ("redis-server",)
    directories = ("/etc/redis", "/var/lib/redis")

    def __init__(self, *, is_persistent: bool = True, syncs_each_write: bool = False) -> None:
        self._config = _REDIS_CONFIG + (_REDIS_PERSISTENCE if is_persistent else _REDIS_NO_PERSISTENCE)
        self._config += "appendfsync always\n" if syncs_each_write else ""

    def install(self, machine: Machine) -> None:
        Path(machine.devices["/etc/redis"], "redis.conf").write_text(self._config)

    def read_numbers(self, machine: Machine) -> set[int]:
        words = machine.run("redis-cli", "smembers", "numbers").split()
        return {int(word) for word in words if word.isdecimal()}


class MariaDB(Product):
    name, group, program, user = "mariadb", "orders", "mariadbd", "mysql"
    process_names = ("mariadbd", "mysqld")
    directories = ("/etc/mysql", "/var/lib/mysql", "/var/log")

    def __init__(self) -> None:
        self._backup: Path | None = None

    def install(self, machine: Machine) -> None:
        configuration = Path(machine.devices["/etc/mysql"])
        (configuration / "my.cnf").write_text(_MARIADB_CONFIG.format(number=machine.spec.host))
        (configuration / "replication.secret").touch(0o600)
        (configuration / "replication.secret").write_text("replication_passwd=change-me\n")
        machine.run("install", "-d", "-o", "mysql", "/var/log/mysql")
        if self._backup is None:
            machine.run("sh", "-ec", _CREATE_MARIADB, feed=_MARIADB_SEED, timeout=120)
            self._backup = machine.disk.parent / "mariadb-backup"
            machine.run("cp", "-a", "/var/lib/mysql", str(self._backup))
        else:
            self._copy_first_backup(machine)

    def restore_backup(self, machine: Machine, primary: Machine) -> None:
        """Replace the data of a stopped server with a snapshot of the primary."""
        gtid, *numbers = primary.run("mariadb", "-NB", feed=_MARIADB_SNAPSHOT).split()
        statements = ["BEGIN;", *(f"INSERT INTO app.numbers VALUES ({number});" for number in numbers)]
        domain, server, sequence = gtid.split("-")
        statements += [f"REPLACE INTO mysql.gtid_slave_pos VALUES ({domain}, 1, {server}, {sequence});", "COMMIT;"]
        self._copy_first_backup(machine)
        machine.run("sh", "-ec", _BOOTSTRAP_MARIADB, feed="\n".join(statements) + "\n", timeout=120)

    def _copy_first_backup(self, machine: Machine) -> None:
        machine.run(
            "sh", "-ec", 'find /var/lib/mysql -mindepth 1 -delete; cp -a "$0"/. /var/lib/mysql', str(self._backup)
        )

    def read_numbers(self, machine: Machine) -> set[int]:
        return set(map(int, machine.run("mariadb", "-NBe", "SELECT number FROM app.numbers").split()))
