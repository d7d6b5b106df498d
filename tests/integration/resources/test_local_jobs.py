"""Test that a group's jobs outlast trouble with the user database, with systemd and with the agent's child."""

import pwd
from collections.abc import Callable
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import anyio
import pytest

from hasys.resources.driver import DriverContext, ResourceInstance
from hasys.resources.scheduled_jobs import driver, runs
from hasys.resources.scheduled_jobs.local_jobs import LocalJobs
from hasys.util import commands, name_service, systemd
from hasys.util.worker import STALL_SECONDS, WorkerFailed
from hasys.v1 import objects_pb2 as pb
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


@pytest.mark.anyio
@pytest.mark.parametrize("failing", ["maintain", "start_timer", "list_services"])
async def test_runs_are_reported_while_the_child_fails(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, failing: str
) -> None:
    """A switchover waits only for the runs that are reported."""
    broken, reported = {failing, "name_runs"}, []

    def call(function: Callable[..., object], *_: object) -> object:
        if function.__name__ in broken:
            raise WorkerFailed("no child")
        return {"dump.timer": "daily", "/etc/cron.daily/shop": "@daily"} if function is LocalJobs.name_runs else []

    async def run(function: Callable[..., object], *_: object) -> object:
        await anyio.lowlevel.checkpoint()
        return call(function)

    def on_change() -> None:
        if subject.condition.running_jobs or "no child" in subject.condition.message:
            reported.append((subject.condition.running_jobs, "no child" in subject.condition.message))
            if not broken:
                scope.cancel()
            broken.clear()

    monkeypatch.setattr(driver, "ForegroundService", lambda *_: AsyncMock())  # Each wait for its exit ends a round.
    monkeypatch.setattr(driver.ScheduledJobsDriver, "adopt", AsyncMock(return_value=True))
    monkeypatch.setattr(runs, "read_activity", lambda _: runs.Activity(frozenset({"dump.service"})))
    subject = driver.ScheduledJobsDriver(
        DriverContext(ResourceInstance("n1", "shop", "jobs", 1), AsyncMock(), on_change, Mock()),
        pb.ScheduledJobs(spec=pb.ScheduledJobsSpec(timers=["dump.timer"])),
        Mock(cgroup=Mock(external_paths=[])),
        AsyncMock(),
        Server(tmp_path).files,
        Mock(call=call, run=run),
    )
    with anyio.CancelScope() as scope:
        await subject.run()
    assert reported == [(("dump.timer",), True), (("dump.timer", "/etc/cron.daily/shop"), False)]
