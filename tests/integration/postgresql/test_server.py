"""Tests for detecting a server on a data directory, which two servers would destroy, and for reading its state."""

import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace

import pytest

from hasys.resources.postgresql.server import PostgresServer, _recovery_progress, extract_error, find_postmasters

PORT = 55999


@pytest.fixture
def fake_postmaster(tmp_path: Path) -> Iterator[subprocess.Popen[str]]:
    """Yield a process that is named ``postgres``, runs in the data directory and has a child."""
    program, data = tmp_path / "bin/postgres", tmp_path / "main"
    program.parent.mkdir()
    data.mkdir()
    shutil.copy("/bin/bash", program)
    with subprocess.Popen([program, "-c", "exec 3<&0; (read -u 3; :) & echo; wait; :"], cwd=data, stdin=subprocess.PIPE,
                          stdout=subprocess.PIPE, text=True) as process:  # fmt: skip
        assert process.stdout is not None
        process.stdout.readline()
        yield process
        process.kill()


def test_server_is_found_after_its_binary_was_replaced(fake_postmaster, tmp_path):
    (tmp_path / "bin/postgres").unlink()
    assert find_postmasters(tmp_path / "main") == [fake_postmaster.pid]


@pytest.mark.anyio
async def test_cause_of_exit_is_read_after_a_collector_without_a_title_has_ended(fake_postmaster, tmp_path):
    """A collector that was forked a moment before the server exited still has the server's command line."""
    polls = iter([[fake_postmaster.pid], [fake_postmaster.pid], []])
    cluster = SimpleNamespace(version=15, program=lambda name: str(tmp_path / "bin" / name))
    paths = SimpleNamespace(cgroup=SimpleNamespace(pids=lambda: next(polls)))
    server = PostgresServer(cluster, paths, tmp_path / "main.conf", print)
    server.is_starting = True

    async def read_log():
        return "incomplete" if list(polls) else "complete"

    server.last_error = read_log
    assert await server._cause_of_exit() == "complete"


def test_other_directories_and_other_programs_are_not_taken_for_server(fake_postmaster, tmp_path):
    assert find_postmasters(tmp_path) == []
    assert find_postmasters(tmp_path / "none") == []
    with subprocess.Popen([sys.executable, "-c", "input()"], cwd=tmp_path / "main", stdin=subprocess.PIPE) as process:
        assert find_postmasters(tmp_path / "main") == [fake_postmaster.pid]
        process.kill()


@pytest.mark.parametrize(("owner", "is_kept"), [("main", True), ("ours", False), ("gone", False)])
def test_socket_lock_of_other_cluster_on_same_port_is_kept(fake_postmaster, tmp_path, owner, is_kept):
    (tmp_path / "ours").mkdir()
    lock = tmp_path / f".s.PGSQL.{PORT}.lock"
    lock.write_text(f"{fake_postmaster.pid}\n{tmp_path / owner}\n1700000000\n{PORT}\n{tmp_path}\n")
    cluster = SimpleNamespace(version=15, data=tmp_path / "ours", sockets=(tmp_path,), port=PORT)
    PostgresServer(cluster, None, tmp_path, lambda cause: None)._remove_lock_files()
    assert lock.exists() is is_kept


@pytest.mark.parametrize(("title", "progresses"), [("startup", True), ("startup waiting for 000000010000", False)])
def test_recovery_progresses_while_syncing_but_not_while_waiting_for_wal(title, progresses):
    """Neither process reads or writes anything."""
    argv = ["bash", "-c", f"exec -a 'postgres: {title}' {sys.executable} -c 'print(flush=True)\nwhile True: pass'"]
    with subprocess.Popen(argv, stdout=subprocess.PIPE, text=True) as process:
        process.stdout.readline()
        before, start_ticks = _recovery_progress((process.pid,)), _user_cpu_ticks(process.pid)
        while _user_cpu_ticks(process.pid) < start_ticks + 3:
            continue
        assert (_recovery_progress((process.pid,)) != before) is progresses
        process.kill()


def _user_cpu_ticks(pid):
    return int(Path(f"/proc/{pid}/stat").read_text().rpartition(") ")[2].split()[11])


KOREAN_LOG = """\
2026-12-23 23:30:04.700 UTC [30877] 경고:  primary_conninfo 설정도, restore_command 설정도 없음
2026-12-23 23:30:04.704 UTC [30877] 치명적오류:  77 복구 대상 타임라인이 없음
2026-12-23 23:30:04.704 UTC [30877] 힌트:  설정을 확인하십시오
2026-12-23 23:30:04.728 UTC [30868] 로그:  데이터베이스 시스템 서비스를 중지했습니다
"""


@pytest.mark.parametrize(
    ("log_text", "expected"),
    [
        (KOREAN_LOG, "치명적오류:  77 복구 대상 타임라인이 없음 힌트:  설정을 확인하십시오"),
        ("12:00 [7] PANIC:  no room\n12:00 [7] LOG:  shut down\n", "PANIC:  no room"),
    ],
)
def test_exit_reason_is_extracted_from_english_and_korean_logs(log_text, expected):
    assert extract_error(log_text) == expected
