"""A replica is rewound or cloned only after the data that its primary lacks is in the quarantine."""

from __future__ import annotations

import shutil
from dataclasses import replace
from types import SimpleNamespace

import anyio
import pytest

from hasys.postgresql import disk, divergence, following, names
from hasys.postgresql.port import State
from tests.postgresql.quarantined import AS_POSTGRES, clear, only_entry, query, replaced_program
from tests.postgresql.stage import PORT, PROGRAMS, Node, Stage, stage

pytestmark = [pytest.mark.lab, pytest.mark.anyio, pytest.mark.timeout(300)]
STREAMING = (State.FOLLOWING, State.IN_STEP)
ROWS = "select string_agg(n::text, ',' order by n) from r"


@pytest.fixture
async def three(three: Stage) -> Stage:
    clear(*three.nodes)
    return three


async def rejoin(node: Node) -> None:
    await node.follow()
    await node.stage.until(lambda: node.state in STREAMING)


async def fail_over_after(three: Stage, *statements: str) -> Node:
    """Let the primary acknowledge statements that no standby receives, then fail over. Return the former primary."""
    primary, partner = three.primary, three.partner
    with primary.paused("walsender"):
        primary.cut = True  # it cannot drop its synchronous standby
        async with primary.client() as client:
            for statement in statements:
                await client.execute(statement)
        await primary.power_off()
    primary.cut = False
    await three.take_over(partner)
    return primary


async def test_a_site_that_yields_keeps_a_database_that_starts_with_its_own_wal_and_tablespace() -> None:
    """The survivor never saw the timeline of the other site, and its record says nothing about that timeline."""
    async with stage(2) as two:
        survivor, loser = two.nodes
        await two.take_over(survivor)
        await survivor.ask("create table r (n int primary key)")
        await loser.follow()
        await two.paired(survivor, loser)
        await two.until(lambda: disk.remark(loser.cluster).note is disk.Note.NONE)  # It knows that its clone is whole.
        await loser.power_off()
        await survivor.ask("insert into r values (0)", within=60)  # it drops its synchronous standby
        await survivor.leave()
        wal, space = loser.folder / "wal", loser.folder / "space"
        (loser.data / "pg_wal").rename(wal)
        (loser.data / "pg_wal").symlink_to(wal)
        space.mkdir()
        shutil.chown(space, "postgres")
        at_home = two.store.record, two.store.node, two.store.epoch
        two.store.record = replace(two.store.record, number=100).giving_up(loser.name)
        await two.take_over(loser)
        await loser.ask(f"create tablespace own location '{space}'")
        await loser.ask("create table orders tablespace own as select generate_series(1, 100)")
        await loser.stop()
        two.store.record, two.store.node, two.store.epoch = at_home
        await survivor.again()
        await rejoin(loser)
        assert await loser.one("select to_regclass('orders')") is None
        assert await query(only_entry(loser).location / "data", "select count(*) from orders") == "100"
        await survivor.ask("insert into r values (1)")
        await two.paired(survivor, loser)


async def test_commits_that_a_forced_failover_gave_up_are_kept_on_every_replica_that_has_them(
    three: Stage, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The first attempt finds no space, and leaves the data alone."""
    primary, partner, third = three.primary, three.partner, three.third
    await third.power_off()
    await primary.ask("insert into r values (1)")
    for node in (primary, partner):
        await node.power_off()
    three.store.record = three.store.record.giving_up("n9").giving_up(third.name)  # the first choice did not start
    await three.take_over(third)
    with monkeypatch.context() as patch:
        patch.setattr("hasys.quarantine.shutil", SimpleNamespace(disk_usage=lambda _: SimpleNamespace(total=0, free=0)))
        await primary.follow()
        await three.until(lambda: primary.state is State.BROKEN)
        assert "cannot quarantine" in primary.copy.standing.message
    for node in (partner, primary):
        await rejoin(node)
        assert await node.rows() == []
        assert await query(only_entry(node).location / "data", ROWS) == "1"
        assert "CommitsDropped" not in dict(node.events)


async def test_a_diverged_standby_is_not_reported_as_following_while_the_primary_refuses_it(
    three: Stage, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The WAL receiver of such a standby streams the old timeline again and again, and every poll may catch it."""
    primary, partner, third = three.primary, three.partner, three.third
    await third.power_off()
    await primary.ask("insert into r values (1)")
    for node in (primary, partner):
        await node.power_off()
    three.store.record = three.store.record.giving_up("n9").giving_up(third.name)
    await three.take_over(third)
    assert "r.status = 'streaming'" in following._STANDBY
    monkeypatch.setattr(following, "_STANDBY", following._STANDBY.replace("r.status = 'streaming'", "true"))
    partner.forget()
    await rejoin(partner)
    assert State.REWINDING in partner.states
    assert await partner.rows() == []


async def _first_confirmed_position(primary: Node) -> int:
    """Sample inside the server, because each connection of a diverged standby lasts only some milliseconds."""
    function = f"""
        create function pg_temp.confirmed() returns bigint language plpgsql as $$
        declare confirmed bigint;
        begin
          loop
            perform pg_stat_clear_snapshot();
            select max(flushed) into confirmed from ({names._STANDBYS}) standbys;
            if confirmed > 0 then return confirmed; end if;
          end loop;
        end $$"""
    async with primary.client() as connection:
        await connection.execute("set synchronous_commit = local; set statement_timeout = '60s'")
        await connection.execute(function)
        return await connection.fetchval("select pg_temp.confirmed()")


async def test_the_wal_of_a_diverged_standby_does_not_count_as_confirmation(
    three: Stage, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The standby reports its position on the old timeline, which is ahead of everything on the new one."""
    primary, partner, third = three.primary, three.partner, three.third
    # A standby requests WAL from the start of its last segment. The server refuses at once, and the standby reports no
    # position, unless that segment also contains the fork. So the diverged WAL goes at the start of a new segment.
    await primary.ask("select pg_switch_wal()")
    await primary.ask("insert into r values (0)")
    shared = await primary.one("select (pg_current_wal_flush_lsn() - '0/0')::bigint")
    await three.until(lambda: third.copy.standing.position >= shared)
    await third.power_off()
    await primary.ask("insert into r select generate_series(1, 2000)")
    for node in (primary, partner):
        await node.power_off()
    three.store.record = three.store.record.giving_up("n9").giving_up(third.name)
    await three.take_over(third)
    floor = three.store.record.floor
    monkeypatch.setattr(following, "follows", lambda *_: True)  # the standby keeps trying to stream
    await partner.follow()
    position = await _first_confirmed_position(third)
    await partner.power_off()
    assert position < floor


async def test_a_switchover_and_a_failover_without_diverged_commits_quarantine_nothing(three: Stage) -> None:
    first, second = three.primary, three.partner
    await first.ask("insert into r values (1)")
    await first.stop()
    await three.take_over(second)
    await rejoin(first)
    await three.paired(second)
    successor = three.partner
    await second.power_off()
    await three.take_over(successor)
    await rejoin(second)
    assert [node.quarantine.entries() for node in three.nodes] == [[], [], []]


async def test_after_an_ordinary_failover_only_the_wal_is_kept_and_a_backup_replays_it(three: Stage) -> None:
    """No file shows that a session had turned synchronous_commit off."""
    primary, backup = three.primary, three.primary.folder / "backup"
    source = ["-h", str(primary.cluster.socket), "-p", str(PORT), "-U", "hasys"]
    primary.cluster.hba.write_text(f"local replication all trust\n{primary.cluster.hba.read_text()}")
    await primary.ask("select pg_reload_conf()")
    await anyio.run_process([*AS_POSTGRES, str(PROGRAMS / "pg_basebackup"), *source, "-D", str(backup), "-Ncfast"])
    await primary.ask("insert into r values (1)")
    timeline = three.store.record.line
    await fail_over_after(three, "set synchronous_commit = local", "insert into r values (2)")
    await rejoin(primary)
    location = only_entry(primary).location
    assert sorted(path.name for path in location.iterdir()) == ["README", "wal"]
    (backup / "standby.signal").rename(backup / "recovery.signal")
    (backup / "pg_hba.conf").write_text("local all all trust\n")
    (backup / "postgresql.conf").write_text(
        f"restore_command = 'cp {location}/wal/%f %p || cp {primary.data}/pg_wal/%f %p'\n"
        f"recovery_target_timeline = '{timeline}'\nlisten_addresses = ''\nhot_standby = off\n"
        "max_prepared_transactions = 4\n"
    )
    assert await query(backup, ROWS) == "1,2"
    shutil.rmtree(backup)


@pytest.mark.deep
async def test_a_role_with_asynchronous_commits_keeps_the_whole_database_after_an_ordinary_failover(
    three: Stage,
) -> None:
    await three.primary.ask("alter role postgres set synchronous_commit = local")
    former = await fail_over_after(three, "insert into r values (1)")
    await rejoin(former)
    await three.primary.ask("alter role postgres reset synchronous_commit")
    assert await query(only_entry(former).location / "data", ROWS) == "1"


@pytest.mark.deep
async def test_without_pg_waldump_a_former_primary_rejoins_and_keeps_its_wal(three: Stage) -> None:
    former = await fail_over_after(three, "set synchronous_commit = local", "insert into r values (1)")
    with replaced_program(former, "pg_waldump", None):
        await rejoin(former)
    assert list(only_entry(former).location.glob("wal/" + "?" * 24))


@pytest.mark.deep
async def test_a_standby_that_was_promoted_by_hand_is_kept_once_although_the_clone_fails_twice(three: Stage) -> None:
    third = three.third
    await third.leave()
    await third.ask("select pg_promote()")
    async with third.client() as client:
        await client.execute("set synchronous_commit = local; insert into r values (7)")
    await third.stop()
    tries = third.folder / "tries"
    fails_twice = f'echo >>{tries}; [ $(wc -l <{tries}) -gt 2 ] && exec {PROGRAMS}/pg_basebackup "$@"'
    with replaced_program(third, "pg_basebackup", fails_twice):
        await rejoin(third)
    assert await query(only_entry(third).location / "data", ROWS) == "7"


@pytest.mark.deep
async def test_a_file_that_a_user_left_in_the_data_directory_survives_a_rewind(three: Stage) -> None:
    primary, partner = three.primary, three.partner
    (primary.data / "dump.sql").write_text("the only copy")
    await primary.power_off()
    await three.take_over(partner)
    await rejoin(primary)
    assert (only_entry(primary).location / "files/dump.sql").read_text() == "the only copy"


@pytest.mark.deep
async def test_a_power_loss_during_a_clone_keeps_the_settings_that_lie_in_the_data_directory() -> None:
    async with stage(2, plain=True) as two:
        first, second = two.nodes
        with (second.data / "postgresql.conf").open("a") as file:
            file.write("work_mem = 7MB\n")
        await two.take_over(first)
        with replaced_program(second, "pg_basebackup", "exec sleep 600"):
            await second.follow()
            await two.until(lambda: bool(second.signal(0, "sleep")))
            await second.power_off()
        second.find()
        await rejoin(second)
        assert await second.one("select current_setting('work_mem')") == "7MB"
        assert second.quarantine.entries() == [], "a cluster that initdb has just created holds nothing"


async def test_commits_are_counted_although_pg_wal_has_preallocated_segments() -> None:
    """Without a file name, pg_waldump takes the segment size from any file, and fails on one that is all zeros."""
    async with stage(1) as one:
        cluster, size = one.nodes[0].cluster, 1 << 20
        control = disk.control(cluster)
        assert control is not None
        for number in range(0x100, 0x140):
            (cluster.data / f"pg_wal/00000001{0:08X}{number:08X}").write_bytes(bytes(8192))
        start = control.checkpoint - control.checkpoint % size
        assert divergence.count_commits(cluster, control, [divergence.Span(1, control.checkpoint)], size) == 0
        assert divergence.count_commits(cluster, control, [divergence.Span(1, control.checkpoint + 4096)], size) == 0
        assert divergence.count_commits(cluster, control, [divergence.Span(1, start, control.checkpoint)], size)
