"""Test that a group's jobs outlast trouble with the user database, with systemd and with the agent's child."""

from __future__ import annotations

import pwd
from pathlib import Path
from unittest.mock import Mock

import pytest

from hasys.resources.scheduled_jobs import runs
from hasys.resources.scheduled_jobs.local_jobs import LocalJobs
from hasys.util import name_service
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
