"""Test the changes of settings that ``hasys protect`` makes, and their undoing, with real servers."""

import os
import re
import shutil
import subprocess
import tempfile
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest

from hasys.features.protect.steps.proof import firebird_durability, mosquitto_durability, risky_settings
from hasys.features.protect.steps.proof.redis_durability import Server, check_redis
from hasys.features.protect.steps.proof.setting_changes import (
    FileEdit,
    Risk,
    SettingChange,
    changing,
    describe_remaining,
)
from hasys.features.protect.steps.services.processes import PIDS_PROPERTY
from hasys.lab import database
from hasys.model.errors import Refused
from hasys.model.unit_status import UnitStatus
from hasys.util.waiting import wait_until
from hasys.v1 import objects_pb2 as pb
from tests.support.databases.binary_logs import configure, create_database, running_server
from tests.support.databases.mariadb import MARIADBD
from tests.support.messages import has_message, pattern

needs_redis = pytest.mark.skipif(not shutil.which("redis-server"), reason="needs Redis: make databases")


class TakeoverFailed(Exception):
    """Ends the block of the changes, as a rollback does."""


def changes_of(risks: Iterable[Risk]) -> list[SettingChange]:
    return list(dict.fromkeys(risk.change for risk in risks if risk.change))


@contextmanager
def rolled_back(changes: list[SettingChange]) -> Iterator[list[str]]:
    """Make the changes for the block, and undo them. Yield the warnings."""
    warnings: list[str] = []
    with suppress(TakeoverFailed), changing(changes, lambda line: None, warnings.append):
        yield warnings
        raise TakeoverFailed


def make(changes: list[SettingChange]) -> None:
    with changing(changes, lambda line: None, pytest.fail):
        pass


def replicating(path: Path, *exclude: str) -> list[pb.Object]:
    return [pb.Object(replicated_directory={"spec": {"path": str(path), "exclude": exclude}})]


# ------------------------------------------------------------ Redis
class Redis:
    def __init__(self, root: Path) -> None:
        self.root, self.file, self.client = root, root / "redis.conf", Server(f"{root}/socket", "secret")
        self.text = f"port 0\nunixsocket {root}/socket\ndir {root}\nrequirepass secret\nappendonly no\nsave 900 1\n"
        self.file.write_text(self.text)
        self.process: subprocess.Popen[bytes] | None = None

    def restart(self) -> None:
        """Start the server, after a crash of the previous one."""
        self.kill()
        self.process = subprocess.Popen(["redis-server", self.file], stdout=subprocess.DEVNULL)
        assert wait_until(self._answers, 60, 0.02)

    def kill(self) -> None:
        if self.process is not None:
            self.process.kill()
            self.process.wait()

    def check(self, options: str = "", objects: list[pb.Object] | None = None) -> list[Risk]:
        assert self.process is not None
        status = {PIDS_PROPERTY: str(self.process.pid), "ExecStart": f"argv[]=redis-server {self.file} {options} ;"}
        objects = replicating(self.root) if objects is None else objects
        return list(risky_settings.find_risks({"redis.service": UnitStatus(status)}, objects))

    def _answers(self) -> bool:
        with suppress(OSError):
            return self.client.send("PING") == "PONG"
        return False


@pytest.fixture
def redis() -> Iterator[Redis]:
    with tempfile.TemporaryDirectory() as directory:  # The path of a socket must be short.
        server = Redis(Path(directory))
        server.restart()
        server.client.send("SET", "saved", "1")
        server.client.send("SAVE")
        server.client.send("SET", "unsaved", "2")
        yield server
        server.kill()


@needs_redis
def test_redis_keeps_its_old_and_new_data_through_a_crash(redis: Redis) -> None:
    [risk] = redis.check()
    assert has_message(risk.problem, "risk.no_aof")
    make(changes_of([risk]))
    redis.restart()
    redis.client.send("SET", "new", "3")
    redis.restart()
    assert [redis.client.send("GET", key) for key in ("saved", "unsaved", "new")] == ["1", "2", "3"]
    assert (redis.check(), redis.client.send("CONFIG", "GET", "appendfsync")) == ([], "always")


@needs_redis
def test_rollback_restores_redis_and_brings_its_snapshot_up_to_date(redis: Redis) -> None:
    with rolled_back(changes_of(redis.check())) as warnings:
        redis.restart()
        redis.client.send("SET", "new", "3")
    assert (warnings, redis.file.read_text()) == ([], redis.text)
    assert [redis.client.send("CONFIG", "GET", name) for name in ("appendonly", "appendfsync")] == ["no", "everysec"]
    assert wait_until(lambda: redis.client.read_info("persistence")["rdb_changes_since_last_save"] == "0", 60, 0.02)
    redis.restart()
    assert [redis.client.send("GET", key) for key in ("unsaved", "new")] == ["2", "3"]


@needs_redis
def test_redis_that_is_down_keeps_its_append_only_file(redis: Redis) -> None:
    with rolled_back(changes_of(redis.check())) as warnings:
        redis.kill()
    assert has_message(warnings[0], "risk.not_restored")
    redis.restart()
    assert redis.client.send("GET", "unsaved") == "2"


@needs_redis
def test_redis_that_cannot_write_its_append_only_file_is_left_as_it_was(redis: Redis) -> None:
    for name in ("appendonlydir", "appendonly.aof"):  # Redis 7 needs a directory, and Redis 6 a file.
        (redis.root / name).symlink_to("/proc/missing")
    with pytest.raises(Refused, match=pattern("risk.change_failed")):
        make(changes_of(redis.check()))
    assert (redis.file.read_text(), redis.client.send("CONFIG", "GET", "appendonly")) == (redis.text, "no")


@needs_redis
def test_redis_setting_that_a_restart_would_undo_is_a_risk(redis: Redis) -> None:
    make(changes_of(redis.check()))
    redis.file.write_text(redis.text)
    assert changes_of(redis.check())[0].lines == ("appendonly yes", "appendfsync always")


@needs_redis
def test_risk_stays_if_the_change_would_not_apply_on_every_node(redis: Redis) -> None:
    for risks in (
        redis.check(objects=[]),
        redis.check(objects=replicating(redis.root, "*.conf")),
        redis.check("--appendonly no"),
        list(check_redis("redis.service", "", [redis.client.endpoint], [])),  # The password is unknown.
    ):
        assert [(risk.loses_data, risk.change) for risk in risks] == [(True, None)]
        assert describe_remaining(risks).obstacles


@needs_redis
def test_redis_whose_file_is_not_replicated_is_an_obstacle_until_the_user_changes_it(redis: Redis) -> None:
    [obstacle] = describe_remaining(redis.check(objects=[])).obstacles
    assert re.search(pattern("risk.set_everywhere", lines="appendonly yes, appendfsync always"), obstacle)
    for setting in (("appendonly", "yes"), ("appendfsync", "always")):
        redis.client.send("CONFIG", "SET", *setting)
    redis.client.send("CONFIG", "REWRITE")
    assert redis.check(objects=[]) == []


# ------------------------------------------------------------ Mosquitto, and files
def test_mosquitto_saves_each_change(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def check() -> list[Risk]:
        return list(mosquitto_durability.check_mosquitto("mosquitto.service", file))

    calls: list[tuple[str, ...]] = []
    monkeypatch.setattr(mosquitto_durability, "systemctl", lambda *words: calls.append(words))
    (tmp_path / "conf.d").mkdir()
    (tmp_path / "conf.d/plant.conf").write_text("autosave_interval 1800\n")
    (file := tmp_path / "mosquitto.conf").write_text(f"autosave_interval 1\ninclude_dir {tmp_path}/conf.d")
    assert (len(check()), changes_of(check())) == (3, [])
    file.write_text(text := f"persistence_location {tmp_path}\n{file.read_text()}")
    file.chmod(0o640)
    with rolled_back(changes_of(check())):
        assert (check(), file.stat().st_mode & 0o777) == ([], 0o640)
    assert (file.read_text(), calls) == (text, [("reload", "--", "mosquitto.service")])


def test_rollback_keeps_a_file_that_was_edited_meanwhile(tmp_path: Path) -> None:
    edit = FileEdit(tmp_path / "app.conf", {"sync": "yes"})
    with rolled_back([SettingChange("app.service", edit.lines, edit.apply, edit.undo)]) as warnings:
        edit.file.write_text("port 1\n")
    assert has_message(warnings[0], "risk.file_edited")
    assert edit.file.read_text() == "port 1\n"


# ------------------------------------------------------------ SQL servers
def test_firebird_without_forced_writes_is_an_obstacle(tmp_path: Path) -> None:
    # The header of Firebird 3.0.11. 'gfix -write async' changes the last byte from 12 to 10.
    header = "01000000080000000000000000000000 00200c80030000000000000001000000 02000000030000000000"
    for name, flags in (("safe.fdb", "12"), ("idle.FDB", "10"), ("attached", "10"), ("short.fdb", "")):
        (tmp_path / name).write_bytes(bytes.fromhex(header + flags) + bytes(64 if flags else 0))
    (tmp_path / "other.fdb").write_bytes(bytes(128))
    os.mkfifo(tmp_path / "pipe.fdb")
    risks = firebird_durability.check_firebird("firebird.service", [f"{tmp_path}/attached"], [str(tmp_path)])
    obstacles = describe_remaining(risks).obstacles
    assert [line.split()[-1] for line in obstacles] == [f"{tmp_path}/attached", f"{tmp_path}/idle.FDB"]


def test_mariadb_change_that_something_would_override_is_not_planned(tmp_path: Path) -> None:
    def plan(text: str, *options: str) -> list[SettingChange]:
        (tmp_path / "my.ini").write_text(text)
        return changes_of(
            risky_settings.judge_mysql("db", [["1", "0"]], [], [f"--defaults-file={tmp_path}/my.ini", *options])
        )

    include = f"!includedir {tmp_path}\n"
    assert plan(f"sync_binlog=0\n{include}")[0].lines == ("sync_binlog = 1",)
    assert plan("") == plan(f"{include}sync_binlog=0\n") == plan(include, "--sync-binlog=0") == []
    (tmp_path / "zzz.cnf").write_text("sync-binlog=0\n")
    assert plan(include) == []


@pytest.mark.lab
@pytest.mark.skipif(os.geteuid() != 0 or not MARIADBD.exists(), reason="needs root and MariaDB: make databases")
def test_mariadb_syncs_each_commit_after_its_restart() -> None:
    def check(pid: int) -> list[Risk]:
        return list(risky_settings.find_risks({"db": UnitStatus({PIDS_PROPERTY: str(pid)})}, replicating(root / "d")))

    query = "SELECT @@innodb_flush_log_at_trx_commit, @@sync_binlog"
    with tempfile.TemporaryDirectory() as directory:
        shutil.chown(directory, "mysql")
        (root := Path(directory, "db")).mkdir()
        (root / "d").mkdir()
        create_database(root)
        configure(root, "log_bin=log", "sync_binlog=7", "innodb_flush_log_at_trx_commit=2", f"!includedir {root}/d")
        with running_server(root) as server:
            [change] = changes_of(check(server.process.pid))
        change.apply()
        with running_server(root) as server:
            assert (server.sql(query), check(server.process.pid)) == (["1\t1"], [])
            change.undo()
            assert (server.sql(query), list((root / "d").iterdir())) == (["2\t7"], [])


@pytest.mark.lab
@pytest.mark.skipif(os.geteuid() != 0 or not database.version(), reason="needs root and PostgreSQL: make databases")
def test_postgresql_settings_of_the_server_and_of_roles_change_and_return() -> None:
    def run(program: str, *arguments: str) -> str:
        argv = ["runuser", "-u", "postgres", "--", f"/usr/lib/postgresql/{database.version()}/bin/{program}"]
        return subprocess.check_output([*argv, *arguments], cwd="/", text=True, timeout=120)

    def sql(statement: str) -> str:
        return run("psql", "-h", directory, "-XAtc", statement)

    def check(*, is_streaming: bool = True) -> list[Risk]:
        return list(risky_settings.check_postgresql("db", data, is_streaming=is_streaming))

    state = (
        "SELECT name, setting FROM pg_file_settings WHERE name ~ 'sync|full_page' UNION ALL "
        "SELECT setrole::text, setconfig::text FROM pg_db_role_setting ORDER BY 1, 2"
    )
    with tempfile.TemporaryDirectory() as directory:
        shutil.chown(directory, "postgres")
        run("initdb", "--no-sync", str(data := Path(directory, "data")))
        with (data / "postgresql.conf").open("a") as file:
            file.write(f"listen_addresses = ''\nunix_socket_directories = '{directory}'\nsynchronous_commit = off\n")
        (data / "postgresql.auto.conf").write_text("full_page_writes = off\n")
        run("pg_ctl", "start", "-D", str(data), "-l", f"{directory}/log", "-o", "-c fsync=off")
        try:
            role = '"a\nfsync\tDROP DATABASE postgres\t"'
            sql(f"CREATE ROLE {role}; ALTER ROLE {role} SET synchronous_commit = off")
            sql("ALTER DATABASE template1 SET synchronous_commit = local")
            before = sql(state)
            assert [len(changes_of(check(is_streaming=value))) for value in (False, True)] == [3, 4]
            with rolled_back(changes_of(check())) as warnings:
                assert wait_until(lambda: not changes_of(check()), 60)
                assert has_message(check()[0].problem, "risk.loses_commits", setting="fsync")
            assert (warnings, sql(state)) == ([], before)
        finally:
            run("pg_ctl", "stop", "-D", str(data), "-m", "immediate")
