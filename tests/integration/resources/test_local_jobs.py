"""Test that a group's jobs outlast trouble with the user database, with systemd and with the agent's child."""

from __future__ import annotations

import pwd
from pathlib import Path
from unittest.mock import Mock

import pytest

from hasys.resources.scheduled_jobs import runs
from hasys.resources.scheduled_jobs.local_jobs import LocalJobs
from hasys.util import commands, name_service, systemd
from hasys.util.worker import STALL_SECONDS
from tests.support.job_server import GATE, Server

SPOOL = "/var/spool/cron/crontabs"


def test_silent_user_database_stops_neither_gates_nor_names(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    server, jobs = Server(tmp_path), LocalJobs(tmp_path / "quarantine", str(tmp_path))
    server.write(f"{SPOOL}/kim", "HOME=/srv\n@daily $HOME/report\n")
    server.write("/etc/cron.d/shop", "@daily root dump\n")

    def find_user(key: str | int) -> name_service.User:
        if key != 0:
            raise name_service.NoAnswer(key)
        return name_service.User(("root", "x", 0, 0, "", "/root", ""))

    monkeypatch.setattr(name_service, "find_user", find_user)
    with monkeypatch.context() as patch:
        for function in ("getpwnam", "getpwuid"):
            patch.setattr(pwd, function, Mock(side_effect=AssertionError("this call would hang")))
        jobs.maintain("shop", ["/etc/cron.d/shop"])
        names = jobs.name_runs("shop", runs.Activity(commands=frozenset({(0, f"{GATE}dump"), (5000, "other")})))
    assert GATE in server.files.read("/etc/cron.d/shop")
    assert [name.partition(":")[0] for name in names] == ["/etc/cron.d/shop"]


def test_reload_that_times_out_is_repeated(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    Server(tmp_path).add_timer()
    run = Mock(side_effect=[TimeoutError, None])
    monkeypatch.setattr(commands, "run", run)
    jobs = LocalJobs(tmp_path / "quarantine", str(tmp_path))
    with pytest.raises(TimeoutError):
        jobs.maintain("shop", ["dump.timer"])
    assert not jobs.is_maintained("shop", ["dump.timer"])
    jobs.maintain("shop", ["dump.timer"])
    assert [call.args[0] for call in run.call_args_list] == [systemd.command_line("daemon-reload")] * 2
    assert run.call_args.kwargs["timeout"] < STALL_SECONDS, "the child would be killed, and forget the reload"
