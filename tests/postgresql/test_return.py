"""Whoever was away comes back by itself: it follows, is rewound, or is copied anew."""

from __future__ import annotations

import os
import re
import shutil
import signal
import subprocess
from dataclasses import replace

import anyio
import pytest

from hasys.model.copies import Copies
from hasys.postgresql import pairing
from hasys.postgresql.port import State
from hasys.postgresql.settings import SYNCS_WHOLE
from tests.postgresql.stage import PROGRAMS, Node, Stage, Write, missing, stage, version

pytestmark = [pytest.mark.lab, pytest.mark.anyio, pytest.mark.timeout(300)]
BACK = (State.FOLLOWING, State.IN_STEP)


async def _unconfirmed(three: Stage, row: int) -> None:
    """The primary has a commit that nobody else has, and is without power."""
    others = [node for node in three.nodes if node is not three.primary]
    for node in others:
        await node.power_off()
    Write(three.primary, row)
    await three.until(lambda: bool(three.primary.signal(0, "waiting for")))
    await three.primary.power_off()


async def test_what_nobody_confirmed_is_dropped_counted_and_never_read(three: Stage) -> None:
    """Not even before the new primary's first checkpoint, without which pg_rewind sees no difference."""
    primary, partner = three.primary, three.partner
    await _unconfirmed(three, 1)
    await partner.lead()
    await primary.follow()
    seen = []
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(_watch, primary, seen)
        await three.until(lambda: primary.state in BACK)
        tasks.cancel_scope.cancel()
    assert [1] not in seen
    assert State.REWINDING in primary.states
    assert State.COPYING not in primary.states
    assert dict(primary.events)["CommitsDropped"].startswith("1 that nobody had confirmed")


async def _watch(node: Node, seen: list[list[int]]) -> None:
    while True:
        try:
            seen.append(await node.rows())
        except Exception:  # it does not run
            await anyio.sleep(0.005)


@pytest.mark.deep
async def test_a_rewind_that_was_killed_ends_in_a_new_copy(three: Stage) -> None:
    primary, partner = three.primary, three.partner
    programs = three.folder / "programs"
    programs.mkdir()
    for program in PROGRAMS.iterdir():
        (programs / program.name).symlink_to(program)
    (programs / "pg_rewind").unlink()
    (programs / "pg_rewind").write_text(f'#!/bin/sh\n{PROGRAMS}/pg_rewind "$@"\nkill -9 $$\n')
    (programs / "pg_rewind").chmod(0o755)
    await _unconfirmed(three, 1)
    whole, primary.cluster = primary.cluster, replace(primary.cluster, programs=programs)
    primary.begin()
    await partner.lead()
    await primary.follow()
    await three.until(lambda: primary.state in BACK)
    assert primary.states.index(State.REWINDING) < primary.states.index(State.COPYING)
    assert await primary.rows() == []
    primary.cluster = whole


@pytest.mark.deep
async def test_a_standby_that_is_ahead_of_the_new_primary_is_rewound(three: Stage) -> None:
    primary, partner, third = three.primary, three.partner, three.third
    await partner.power_off()
    Write(primary, 1)
    while not await third.rows():
        assert State.CRASHED not in primary.states
    await primary.power_off()
    await three.take_over(partner)
    await three.until(lambda: State.REWINDING in third.states and third.state in BACK)
    assert await third.rows() == []
    await primary.follow()


@pytest.mark.deep
async def test_a_pid_file_that_names_another_process_does_not_keep_a_copy_from_starting(three: Stage) -> None:
    third = three.third
    await third.power_off()
    (third.data / "postmaster.pid").write_text(f"{os.getppid()}\n{third.data}\n1\n")
    await third.follow()
    await three.until(lambda: third.state in BACK)


@pytest.mark.deep
async def test_a_server_that_somebody_started_by_hand_is_read_only_and_ended_before_its_files_are_used(
    three: Stage,
) -> None:
    primary = three.primary
    await primary.power_off()
    by_hand = primary.start_by_hand()
    while (recovers := await _recovers(primary)) is None:
        assert by_hand.poll() is None
    assert recovers
    await three.take_over(primary)
    assert by_hand.wait(5) == 0
    assert "ForeignStart" in dict(primary.events)


async def _recovers(node: Node) -> bool | None:
    try:
        return bool(await node.one("select pg_is_in_recovery()"))
    except Exception:  # not yet
        await anyio.sleep(0.01)
        return None


@pytest.mark.deep
async def test_a_standby_with_smaller_settings_than_the_primary_follows_and_takes_over(three: Stage) -> None:
    primary, partner, third = three.primary, three.partner, three.third
    await primary.ask("alter system set max_connections = 60")
    await primary.stop()
    await three.take_over(primary)
    await primary.ask("insert into r values (1)")
    await three.until(lambda: partner.state in BACK and third.state in BACK)
    await three.paired(primary)
    partner = three.partner
    await primary.power_off()
    await three.take_over(partner)
    assert await partner.rows() == [1]
    await primary.follow()


async def _remove_old_wal(primary: Node) -> None:
    for _ in range(2):
        await primary.ask("insert into r values (1)")
        await primary.ask("truncate r")
        await primary.ask("select pg_switch_wal()")
    await primary.ask("checkpoint")
    now = await primary.one("select pg_walfile_name(pg_current_wal_lsn())")
    for file in (primary.data / "pg_wal").iterdir():
        if len(file.name) == len(now) and file.name[8:] < now[8:]:
            file.unlink()


async def test_a_copy_that_was_away_for_longer_than_the_log_is_kept_is_made_anew(three: Stage) -> None:
    primary, third = three.primary, three.third
    await third.power_off()
    await _remove_old_wal(primary)
    await third.follow()
    await three.until(lambda: State.COPYING in third.states and third.state in BACK)


async def test_a_former_primary_is_cloned_if_the_wal_that_follows_its_rewind_is_gone(three: Stage) -> None:
    """pg_rewind succeeds without that WAL, but the server then never reaches a consistent state."""
    former, partner = three.primary, three.partner
    await _unconfirmed(three, 1)
    await three.take_over(partner)
    await _remove_old_wal(partner)
    await former.follow()
    await three.until(lambda: former.state in BACK)
    assert State.COPYING in former.states
    assert await former.rows() == []


@pytest.mark.deep
async def test_one_archive_takes_the_log_of_every_primary(three: Stage) -> None:
    archive = three.folder / "archive"
    archive.mkdir()
    os.chmod(archive, 0o777)
    command = f"archive_command = 'test ! -e {archive}/%f && cp %p {archive}/%f'\n"
    for node in three.nodes:
        with (node.cluster.config).open("a") as file:
            file.write(command)
        await node.ask("select pg_reload_conf()")
    for _ in range(3):
        before, partner = three.primary, three.partner
        await before.power_off()
        await three.take_over(partner)
        await before.follow()
        await partner.ask("select pg_switch_wal()")
        await three.paired(partner)
        status = partner.data / "pg_wal/archive_status"
        await three.until(lambda status=status: not list(status.glob("*.ready")), name="all of the log is archived")


@pytest.mark.deep
async def test_a_copy_that_was_away_for_two_changes_of_lines_in_one_file_of_the_log_streams_again(three: Stage) -> None:
    """PostgreSQL with an archive renames the file that it asks for."""
    primary, third = three.primary, three.third
    await third.power_off()
    for _ in range(2):
        await primary.power_off()
        await three.take_over(primary)
    await third.follow()
    await three.until(lambda: third.state in BACK)
    assert State.COPYING not in third.states


async def test_a_standby_comes_back_though_another_tool_rewrote_who_may_connect(
    three: Stage, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(pairing, "LET_IN", 0.5)
    primary, third = three.primary, three.third
    await third.power_off()
    primary.cluster.hba.write_text("local all postgres trust\n")
    await primary.again()
    await three.until(lambda: "hasys" in primary.cluster.hba.read_text())
    async with primary.client() as client:
        await client.execute("alter role hasys password 'another'")
    await third.follow()
    await three.until(lambda: third.state in BACK)


async def test_settings_that_belong_to_root_do_not_keep_a_copy_from_starting(three: Stage) -> None:
    """Other tools bring them."""
    third = three.third
    await third.power_off()
    os.chown(third.cluster.config, 0, 0)
    third.cluster.config.chmod(0o644)
    third.find()
    await third.follow()
    await three.until(lambda: third.state in BACK)


@pytest.mark.deep
async def test_a_rewind_whose_source_dies_is_tried_again_and_no_data_are_given_up(three: Stage) -> None:
    primary, partner = three.primary, three.partner
    await _unconfirmed(three, 1)
    await three.take_over(partner)
    primary.reached = lambda state: partner.cgroup.kill() if primary.states.count(State.REWINDING) == 1 else None
    await primary.follow()
    await three.until(lambda: State.CRASHED in partner.states)
    await three.until(lambda: primary.state in BACK)
    assert State.COPYING not in primary.states
    assert await primary.rows() == []


async def test_a_clone_of_the_machine_that_was_used_on_its_own_is_not_overwritten() -> None:
    """It has the identifier of the primary's data, and tables that nobody else has."""
    async with stage(2) as two:
        first, clone = two.nodes
        clone.data.rmdir()
        await anyio.run_process(["cp", "-a", str(first.data), str(clone.data)])
        server = clone.start_by_hand()
        await two.until(lambda: (clone.data / "postmaster.pid").exists())
        words = [PROGRAMS / "psql", "-h", clone.cluster.socket, "-p", str(clone.cluster.port), "-U", "postgres"]
        await two.until(lambda: not subprocess.run([*words, "-c", "create table own (n int)"], check=False).returncode)
        server.send_signal(signal.SIGINT)
        server.wait()
        await two.take_over(first)
        await clone.follow()
        await two.until(lambda: clone.state in (State.BROKEN, *BACK))
        assert "holds a table" in clone.copy.standing.message


async def test_a_former_primary_comes_back_without_the_slots_of_its_time(three: Stage) -> None:
    """They would keep log and dead rows for nobody, and keep PostgreSQL 17 from copying those of the new primary."""
    primary, partner = three.primary, three.partner
    await primary.ask("select pg_create_physical_replication_slot('own', true)")
    await primary.stop()
    await three.take_over(partner)
    await primary.follow()
    await three.until(lambda: primary.state in BACK)
    assert State.REWINDING not in primary.states
    assert await primary.one("select count(*) from pg_replication_slots") == 0


@pytest.mark.deep
async def test_a_log_on_another_disk_stays_there_when_a_copy_fails_and_is_made_again(three: Stage) -> None:
    third = three.third
    await third.power_off()
    log = third.data.with_name("log")
    (third.data / "pg_wal").rename(log)
    (third.data / "pg_wal").symlink_to(log)
    (third.data / "PG_VERSION").unlink()
    (third.data / "global/pg_control").unlink()
    programs = three.folder / "slow"
    programs.mkdir()
    for program in PROGRAMS.iterdir():
        (programs / program.name).symlink_to(program)
    (programs / "pg_basebackup").unlink()
    (programs / "pg_basebackup").write_text(f'#!/bin/sh\nexec {PROGRAMS}/pg_basebackup --max-rate=10M "$@"\n')
    (programs / "pg_basebackup").chmod(0o755)
    whole, third.cluster = third.cluster, replace(third.cluster, programs=programs)
    third.begin()
    await third.follow()
    await three.until(lambda: bool(three.primary.signal(signal.SIGTERM, "sending backup")))
    await three.until(lambda: third.state in BACK)
    assert (third.data / "pg_wal").resolve() == log
    third.cluster = whole


async def test_a_copy_from_before_a_backup_was_restored_does_not_mix_two_histories() -> None:
    """The group was deleted for that and made anew: the new one gives the same number to another line."""
    async with stage(2) as two:
        first, second = two.nodes
        await two.take_over(first)
        await first.ask("create table r (n int primary key)")
        await first.stop()
        backup = first.data.with_name("backup")
        await anyio.run_process(["cp", "-a", str(first.data), str(backup)])
        await two.take_over(first)
        await second.follow()
        await two.paired(first, second)
        await first.ask("insert into r values (1)")
        for node in two.nodes:
            await node.stop()
            await node.copy.give_back(primary=node is first)
        shutil.rmtree(first.data)
        backup.rename(first.data)
        two.store.record = Copies()
        await two.take_over(first)
        await first.ask("insert into r select generate_series(2, 5000)")
        await second.follow()
        await two.paired(first, second)
        assert await second.rows() == await first.rows()


async def test_a_copy_that_is_being_made_asks_within_seconds_whether_its_source_is_still_there(three: Stage) -> None:
    """Else a power loss of the primary would keep it waiting for two hours."""
    third = three.third
    await third.power_off()
    shutil.rmtree(third.data)
    await third.follow()
    timers: list[str] = []

    def asks() -> list[str]:
        found = subprocess.run(["ss", "-tnopH"], capture_output=True, text=True, check=True).stdout
        timers.extend(re.findall(r'"pg_basebackup".*timer:\(keepalive,([^,]+)', found))
        return timers

    await three.until(lambda: bool(asks()))
    assert all(re.fullmatch(r"[\d.]+(ms|sec)", timer) for timer in timers)
    await three.until(lambda: third.state in BACK)


async def test_a_copy_is_made_on_a_disk_that_was_just_mounted(three: Stage) -> None:
    """Its directory belongs to root, and everybody may look into it."""
    third = three.third
    await third.power_off()
    shutil.rmtree(third.data)
    (third.data / "lost+found").mkdir(parents=True)
    third.data.chmod(0o755)
    await third.follow()
    await three.until(lambda: third.state in BACK)


@pytest.mark.deep
@pytest.mark.skipif(bool(missing) or version() < SYNCS_WHOLE, reason="PostgreSQL syncs one file after another")
async def test_a_server_that_crashed_does_not_sync_one_file_after_another(three: Stage) -> None:
    """That takes 10 s on a disk, and minutes when there are many tables."""
    assert {await node.one("show recovery_init_sync_method") for node in three.nodes} == {"syncfs"}
