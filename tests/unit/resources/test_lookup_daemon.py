"""Test that nslcd is told about the start of a directory server, against a child process with its name."""

import shutil
import signal
import subprocess
from pathlib import Path

import pytest

from hasys.resources.systemd_unit import lookup_daemon


@pytest.mark.parametrize(
    ("unit", "program", "ending"),
    [
        ("slapd.service", "nslcd", signal.SIGUSR1),
        ("dirsrv@office.service", "nslcd", signal.SIGUSR1),
        ("smbd.service", "nslcd", signal.SIGKILL),
        ("slapd.service", "other", signal.SIGKILL),  # The PID has been reused.
    ],
)
def test_only_nslcd_is_signaled_and_only_for_a_directory_server(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, unit: str, program: str, ending: int
) -> None:
    monkeypatch.setattr(lookup_daemon, "PID_FILE", tmp_path / "pid")
    (tmp_path / program).symlink_to(shutil.which("cat") or "")
    with subprocess.Popen([tmp_path / program], stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0) as daemon:
        assert daemon.stdin
        assert daemon.stdout
        daemon.stdin.write(b"x")
        assert daemon.stdout.read(1)  # It has its name now.
        lookup_daemon.PID_FILE.write_text(f"{daemon.pid}\n")
        lookup_daemon.announce_start(unit)
        daemon.kill()
    assert daemon.returncode == -ending


@pytest.mark.parametrize("content", [None, "", "text", "0", "-1", "99999999", "9" * 30])
def test_unusable_pid_file_is_ignored(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, content: str | None) -> None:
    monkeypatch.setattr(lookup_daemon, "PID_FILE", tmp_path / "pid")
    if content is not None:
        lookup_daemon.PID_FILE.write_text(content)
    lookup_daemon.announce_start("slapd.service")
