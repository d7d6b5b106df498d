"""Test the restore of a real MariaDB to a point in time, from real snapshots and binary logs."""

import io
import os
import shutil
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

import anyio
import pytest

from hasys.features.backups.mariadb.advice import advise_binary_logs
from hasys.features.backups.mariadb.instances import ENVIRONMENT, read_instance
from hasys.features.backups.mariadb.log_chain import HISTORY_MARK, LogChain, LogDirectory
from hasys.features.backups.mariadb.log_file import LogName
from hasys.features.backups.mariadb.server import check_errors, check_position, replay
from hasys.features.backups.restic.jobs import View
from hasys.features.backups.restic.mariadb_replay import roll_forward
from hasys.features.backups.restic.repository import Repository
from hasys.linux.procfs import process_tree
from hasys.model.errors import Refused
from hasys.model.snapshots import Snapshot
from tests.support.backups.repositories import connect, create_repository
from tests.support.databases.binary_logs import (
    DURABLE_LOGS,
    configure,
    copy_tree,
    create_database,
    next_second,
    running_server,
)
from tests.support.databases.mariadb import MARIADBD
from tests.support.messages import has_message

pytestmark = [
    pytest.mark.lab,
    pytest.mark.timeout(300),
    pytest.mark.skipif(os.geteuid() != 0, reason="needs root"),
    pytest.mark.skipif(not (MARIADBD.exists() and shutil.which("restic")), reason="needs MariaDB and restic"),
]
FIRST, SECOND, THIRD = (LogName("mariadb-bin", number) for number in (1, 2, 3))
VARIED_STATEMENTS = """use d;
create temporary table scratch (n int); insert into scratch values (2); flush binary logs;
insert into t (n) select n from scratch;
create user clerk identified by 'x'; create role auditor; grant select on d.* to auditor; grant auditor to clerk;
create procedure p() select /* kept */ 1;
create event e on schedule every 1 second do delete from t;
create table m (n int unique) engine=myisam; insert into m values (1);
xa start 'a'; insert into t values (3, '한글 \\\\! true'); xa end 'a'; xa prepare 'a'; xa commit 'a';
load data local infile '/etc/passwd' into table t (text);
set binlog_format = row; begin; insert into t values (4, uuid()); update t set n = n + 10; commit;
update sessions set n = 2; delete from sessions;
"""
PARTLY_FAILING = """create user temp; drop user temp, absent;
create user kept, clerk;
create table d.temp (n int); drop table d.temp, d.absent;
create view d.temp as select 1; drop view d.temp, d.absent;
insert d.m values (2), (1);
"""
CONTENT = """select * from d.t order by 1, 2; select * from d.m; select user from mysql.global_priv order by 1;
select * from mysql.roles_mapping order by 2; select body from mysql.proc where db = 'd'; select status from mysql.event
"""


@dataclass
class History:
    """A snapshot, varied statements, a second snapshot, a crash, one more row, and then a DROP TABLE."""

    root: Path
    repository: Repository
    snapshot: Snapshot
    before_crash: int
    before_drop: int
    content: list[str]

    def copy(self, name: str) -> Path:
        return copy_tree(self.root / name, Path(tempfile.mkdtemp(dir=self.root)))

    def restore(self, tree: Path, target: int | None) -> str:
        trees = {str(self.root / "live"): str(tree)}
        call = partial(roll_forward, trees, self.repository, self.snapshot, target, live_until=time.time())
        return "\n".join(anyio.run(call))

    def collect(self, *copies: Path, target: int = 0, is_durable: bool = True) -> LogChain:
        base = LogDirectory(self.root / "base/data", self.snapshot.time)
        chain = LogChain(base, FIRST, target or self.before_drop, io.BytesIO(), is_durable=is_durable)
        chain.follow([LogDirectory(path, self.before_drop + 100) for path in copies])
        return chain


@pytest.fixture(scope="module")
def history() -> Iterator[History]:
    with tempfile.TemporaryDirectory() as name:
        root, live = Path(name), Path(name, "live")
        shutil.chown(root, "mysql")
        live.mkdir()
        create_database(live)
        configure(live, *DURABLE_LOGS, "gtid_strict_mode=ON", "event_scheduler=ON")
        repository = connect(create_repository(root / "repository"), root / "secrets")
        with running_server(live, "--event-scheduler=OFF") as server:
            server.sql("create database d charset utf8mb4; create table d.t (n int, text text); insert d.t set n = 1")
            server.sql("create table d.sessions (n int) engine=memory select 1 as n")
            snapshot = Snapshot("1" * 64, server.copy_to(root / "base"), "c", "db", directories=(str(live),))
            server.sql(VARIED_STATEMENTS)
            subprocess.run([*server.client, "--force"], input=PARTLY_FAILING, text=True, check=False, timeout=60)
            later = replace(snapshot, time=server.copy_to(root / "later"))
            before_crash = next_second()
            server.sql("insert d.t set n = 5")
        anyio.run(repository.back_up, later, View({str(live): str(root / "later")}))
        with running_server(live, "--event-scheduler=OFF") as server:
            content = server.sql(f"insert d.t set n = 6; {CONTENT}")
            before_drop = next_second()
            server.sql("drop table d.t")
            server.copy_to(root / "end")
            server.sql(f"purge binary logs to '{SECOND}'")
        yield History(root, repository, snapshot, before_crash, before_drop, content)


@pytest.fixture
def logs(history: History, tmp_path: Path) -> Path:
    """Return a copy of all logs."""
    for file in history.root.glob("end/data/mariadb-bin.*"):
        shutil.copy(file, tmp_path)
    return tmp_path


def refusal(function: Callable[[], object]) -> str:
    with pytest.raises(Refused) as caught:
        function()
    return str(caught.value)


def test_dropped_table_returns_with_every_row(history: History, monkeypatch: pytest.MonkeyPatch) -> None:
    """The first log is only in the later snapshot, and the last one only in the live directory."""
    monkeypatch.setenv("TZ", "KST-9")
    assert not (history.root / f"live/data/{FIRST}").exists()
    tree = history.copy("base")
    (tree / "my.cnf").write_text((tree / "my.cnf").read_text().replace("user=mysql", "user=root\nsql_safe_updates"))
    notes = history.restore(tree, history.before_drop)
    assert {file.owner() for file in tree.glob("data/d/*")} == {"mysql"}, "restored settings gain no rights"
    assert all(has_message(notes, f"mariadb_replay.{code}") for code in ("done", "non_transactional", "other_files"))
    assert has_message(notes, "mariadb_replay.memory_tables_empty", names="d.sessions")
    assert sorted(os.listdir(tree)) == ["data", "my.cnf"]
    with running_server(tree, "--event-scheduler=OFF") as server:
        assert server.sql(CONTENT) == history.content
    assert "kept" in history.content
    assert has_message(refusal(lambda: history.collect(tree / "data")), "mariadb_replay.other_history")


@pytest.mark.parametrize(
    ("unlogged", "logged"),
    [
        pytest.param("insert `주문` values (2)", "update `주문` set n = 3 where n = 2", id="missing"),
        pytest.param("delete from `주문`", "insert `주문` values (1)", id="duplicate", marks=pytest.mark.deep),
    ],
)
def test_memory_table_excuses_no_row_of_another_table(history: History, unlogged: str, logged: str) -> None:
    configure(live := history.copy("base"), *DURABLE_LOGS, "binlog_format=row")
    with running_server(live) as server:
        server.sql("use d; create table `주문` (n int primary key) select 1 as n; insert sessions values (1)")
        snapshot = replace(history.snapshot, time=server.copy_to(tree := live.with_suffix(".backup")))
        server.sql(f"use d; delete from sessions; set sql_log_bin = 0; {unlogged}; set sql_log_bin = 1; {logged}")
        arguments = {str(live): str(tree)}, history.repository, snapshot, next_second()
    error = refusal(lambda: anyio.run(partial(roll_forward, *arguments, live_until=time.time())))
    assert has_message(error, "mariadb_replay.rows_differ", names="d.주문")


@pytest.mark.parametrize("other", ["ERROR 1396 (HY000) at line 9: b", "ERROR 1146 (42S02): b", "ERROR at line 9: b"])
def test_only_the_logged_errors_may_recur(other: str) -> None:
    check_errors(logged := "ERROR 1396 (HY000) at line 5: a\n", [1396])
    assert has_message(refusal(lambda: check_errors(logged + other, [1396])), "mariadb_replay.failed", output=other)


def test_restore_without_a_time_begins_a_new_history(history: History) -> None:
    assert not history.restore(tree := history.copy("base"), None)
    assert has_message(refusal(lambda: history.collect(tree / "data")), "mariadb_replay.other_history")


def rewrite(name: LogName, change: Callable[[bytes], bytes]) -> Callable[[Path], object]:
    return lambda logs: (logs / str(name)).write_bytes(change((logs / str(name)).read_bytes()))


@pytest.mark.parametrize(
    ("harm", "code"),
    [
        (lambda logs: (logs / str(FIRST)).unlink(), "log_missing"),
        (lambda logs: (logs / str(SECOND)).unlink(), "log_missing"),
        (lambda logs: (logs / str(THIRD)).unlink(), "log_missing"),
        (lambda logs: (logs / str(THIRD)).rename(logs / "n2-bin.000001"), "other_name"),
        (lambda logs: (logs / HISTORY_MARK).write_text("other"), "other_history"),
        (rewrite(FIRST, lambda data: data.replace(b"n = 1", b"n = 7")), "other_history"),
        (rewrite(FIRST, lambda data: data[::-1]), "log_damaged"),
        (rewrite(SECOND, lambda data: data.replace(b"n = 5", b"n = 7")), "log_damaged"),
        (rewrite(SECOND, lambda data: data[:-5]), "gap"),
        (rewrite(SECOND, lambda data: data[:256] + data[256:][: data[265]]), "gap"),
        (rewrite(THIRD, lambda data: data.replace(b"n = 6", b"n = 7")), "log_damaged"),
    ],
)
def test_faulty_logs_are_refused_unless_another_copy_is_intact(
    history: History, logs: Path, harm: Callable[[Path], object], code: str
) -> None:
    expected = history.collect(logs).transactions
    harm(logs)
    assert has_message(refusal(lambda: history.collect(logs)), f"mariadb_replay.{code}")
    assert history.collect(logs, history.root / "end/data").transactions == expected


def test_target_selects_the_transactions(history: History, logs: Path) -> None:
    """A crash may leave a torn end, and an idle database logs nothing after the target."""
    rewrite(SECOND, lambda data: data + bytes(100))(logs)
    rewrite(THIRD, lambda data: data + b"torn")(logs)
    count = history.collect(logs).transactions
    assert history.collect(logs, target=history.before_crash).transactions == count - 2
    assert history.collect(logs, target=history.before_drop + 100).transactions == count + 1
    too_late = refusal(lambda: history.collect(logs, target=history.before_drop + 101))
    assert has_message(too_late, "mariadb_replay.no_later_logs")
    assert has_message(refusal(lambda: history.collect(logs, target=1)), "mariadb_replay.later_commit")


def test_transaction_with_a_time_in_its_future_is_noticed(history: History, logs: Path) -> None:
    assert not history.collect(logs).false_time
    os.utime(logs / str(THIRD), (0, history.before_drop - 3600))
    assert history.collect(logs).false_time >= history.before_drop


def test_unsynced_logs_are_replayed_only_up_to_a_crash(history: History, logs: Path) -> None:
    assert history.collect(logs, target=history.before_crash, is_durable=False).transactions
    assert has_message(refusal(lambda: history.collect(logs, is_durable=False)), "mariadb_replay.unsynced_crash")


def test_statement_that_crash_recovery_has_logged_is_not_replayed_again(logs: Path) -> None:
    error = refusal(lambda: check_position(LogDirectory(logs, 0), FIRST, 4, "", syncs_commits=True))
    assert has_message(error, "mariadb_replay.during_ddl")


@pytest.mark.deep
@pytest.mark.parametrize(("data", "log"), [("later", "base"), ("base", "later")])
def test_snapshot_whose_log_does_not_match_its_data_is_refused(history: History, data: str, log: str) -> None:
    tree = history.copy(data)
    configure(tree, "log_bin=mariadb-bin", "innodb_flush_log_at_trx_commit=0", mounted_at=history.root / "live")
    (tree / f"data/{SECOND}").unlink(missing_ok=True)
    for file in history.root.glob(f"{log}/data/mariadb-bin.*"):
        copy_tree(file, tree / "data" / file.name)
    target = history.before_crash
    if log == "later":  # Leave one transaction to replay.
        with LogDirectory(tree / "data", 0).open_log(SECOND) as file:
            os.truncate(tree / f"data/{SECOND}", [entry.start for entry in file.entries() if entry.origin][-2])
    assert has_message(refusal(lambda: history.restore(tree, target)), "mariadb_replay.position_differs")


@pytest.mark.parametrize(
    ("lines", "code"),
    [
        ((), "mariadb_replay.logs_off"),
        ((*DURABLE_LOGS, "skip-log-bin"), "mariadb_replay.logs_off"),
        (("log_bin=/var/log/mysql/bin",), "mariadb_replay.logs_outside"),
        (("log_bin", "sync_binlog=1"), "mariadb_advice.not_across_failover"),
        (("log_bin=bin",), "mariadb_advice.not_across_failover"),
    ],
)
def test_advised_lines_are_sufficient(tmp_path: Path, lines: tuple[str, ...], code: str) -> None:
    (tmp_path / "data").mkdir()
    (tmp_path / "data/ibdata1").touch()
    configure(tmp_path, *lines)
    (advice,) = advise_binary_logs([str(tmp_path)])
    assert has_message(advice, code)
    configure(tmp_path, *lines, *advice.splitlines()[1:])
    assert not advise_binary_logs([str(tmp_path)])


def test_database_with_filtered_logs_returns_to_the_backup_and_says_so(history: History) -> None:
    configure(tree := history.copy("base"), *DURABLE_LOGS, "binlog_ignore_db=x", mounted_at=history.root / "live")
    assert has_message(history.restore(tree, history.before_drop), "mariadb_replay.unsupported_option")
    assert not (tree / f"data/{SECOND}").exists()


@pytest.mark.deep
def test_hung_statement_ends_the_replay(history: History, logs: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    configure(tree := history.copy("base"), *DURABLE_LOGS)
    (work := tree / "work").mkdir()
    (work / "mariadb-binlog").write_text("#!/bin/sh\necho 'create database reached; do sleep(1000);'")
    (work / "mariadb-binlog").chmod(0o755)
    shutil.chown(work, "mysql")
    monkeypatch.setitem(ENVIRONMENT, "PATH", f"{work}:{ENVIRONMENT['PATH']}")
    monkeypatch.setattr("hasys.features.backups.mariadb.progress.STALL_SECONDS", 25.0)
    processes, instance, start = process_tree(os.getpid()), read_instance(tree / "data"), history.collect(logs).start
    assert has_message(refusal(lambda: replay(instance, FIRST, start, work / "unused", work)), "program.stalled")
    assert (tree / "data/reached").exists()
    assert process_tree(os.getpid()) == processes


@pytest.mark.deep
def test_every_snapshot_of_a_busy_database_leads_to_the_same_rows(history: History) -> None:
    """The table has no key and the updates are relative, so a transaction that is lost or repeated shows."""
    configure(live := history.copy("base"), *DURABLE_LOGS)
    query = "select count(*), sum(n) from d.t; select sum(n) from d.c"
    with running_server(live) as server:
        server.sql("use d; create table c (id int primary key, n int); insert c select seq, 0 from seq_0_to_3")
        loop = "while (select count(*) from d.c) = 4 do start transaction; insert d.t set n = {0};"
        loop += "update d.c set n = n + 1 where id = {0}; commit; end while"
        writers = [subprocess.Popen([*server.client, "--delimiter=//", "-e", loop.format(i)]) for i in range(4)]
        times = {}
        for number in range(8):
            server.sql("update d.c set n = n + 1")
            tree = history.root / f"busy{number}"
            times[tree] = server.copy_to(tree)
        server.sql("insert d.c values (4, 0)")
        assert [writer.wait(60) for writer in writers] == [0] * 4
        expected, target = server.sql(query), next_second()
        server.sql("drop table d.t")
    for tree, taken in times.items():
        arguments = {str(live): str(tree)}, history.repository, replace(history.snapshot, time=taken), target
        anyio.run(partial(roll_forward, *arguments, live_until=time.time()))
        with running_server(tree) as server:
            assert server.sql(query) == expected
