"""What only etcd can do to the engine on it: real servers, filled, stopped, compacted and set back."""

from __future__ import annotations

import asyncio
import random
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import pytest

from hasys.cli.etcdcheck import asked, refuses_reads_when_full, versions
from hasys.cli.machine import BAD
from hasys.model.errors import Refused, Unavailable, Unknown
from hasys.model.records import JUMP
from hasys.store.etcd import client as clients
from hasys.store.etcd import snapshots, upkeep
from hasys.store.etcd.appending import Appender
from hasys.store.etcd.client import Etcd, Full, Tls
from hasys.store.etcd.former import leave
from hasys.store.etcd.keys import LogBroken, Names, claimed, delete, get, packed, request, unpacked
from hasys.store.etcd.keys import put as put_key
from hasys.store.etcd.leading import NOBODY, Ask, Kind, Leader
from hasys.store.etcd.v3 import rpc_pb2 as pb
from hasys.store.raft.journal import JOURNAL
from hasys.v1.store_pb2 import Mutation, Outcome
from tests import waiting
from tests.certs import issue, make_ca
from tests.conformance.stages import EtcdStage, Seat, leading, until
from tests.conformance.test_engines import TIMEOUT, caught_up, command, group, names, put
from tests.etcds import Server
from tests.sim.grants.etcd import Server as Simulated
from tests.sim.grants.world import World

pytestmark = pytest.mark.anyio


@pytest.fixture
async def stage(tmp_path: Path) -> AsyncIterator[EtcdStage]:
    stage = EtcdStage(tmp_path)
    try:
        await stage.start()
        yield stage
    finally:
        await stage.stop()


async def test_the_simulated_etcd_answers_as_a_real_one(tmp_path: Path) -> None:
    """Every transaction of the leadership, in random order, on both."""
    server, simulated, rng = Server(tmp_path), Simulated(World(1)), random.Random(1)
    await server.start()
    seen, keys = server.seen_by("n1"), Names("/test/")
    etcd = Etcd(seen.servers, Tls(seen.ca, seen.certificate, seen.key))
    revisions = {0: 0}
    values = [NOBODY, *(Leader(i, f"n{i}", str(i)) for i in (1, 2, 3))]
    seen = set()
    for _ in range(300):
        kind = rng.choice([*Kind])
        at = rng.choice([simulated.key[0], simulated.key[0], *revisions])
        ours = rng.choice([simulated.key[1], *values])
        asked = {"leader": ours if kind is not Kind.LET_GO else Leader(0, "", str(rng.random())), "ours": ours}
        became, revision, marked = simulated.carry_out(Ask(kind, 0.0, revision=at, **asked))
        ask = Ask(kind, 0.0, revision=revisions[at], **asked)
        answer = await etcd.txn(request(keys, ask), timeout=TIMEOUT)
        if kind is Kind.CLAIM and became == "done":
            found = claimed(ask, answer)
            assert found is not None
            assert found[1] == marked
        else:
            assert answer.succeeded == (became == "done"), kind
        if simulated.key[0] not in revisions:
            assert revision == simulated.key[0]
            revisions[revision] = answer.header.revision
        seen.add((kind, became))
    assert seen >= {(kind, "done") for kind in Kind} | {(kind, "not") for kind in Kind if kind is not Kind.LOOK}
    await etcd.close()
    await server.stop()


async def test_a_command_larger_than_etcds_requests_is_applied_everywhere(stage: EtcdStage) -> None:
    seat = await leading(stage)
    long = group("long")
    long.group.metadata.labels["x"] = "y" * 3_000_000
    applied = await seat.engine.propose(command("long", Mutation(put_spec=long)), timeout=TIMEOUT)
    await caught_up(stage, applied.index)
    assert len({s.machine.snapshot() for s in stage.seats.values()}) == 1


async def test_commands_that_come_together_are_one_entry_and_each_has_its_own_index_and_answer(
    stage: EtcdStage,
) -> None:
    seat = await leading(stage)
    before = stage.kept(seat.name)
    wanted = [command(f"c{i}", Mutation(put_spec=group(f"g{i // 2:02}"), expect_absent=True)) for i in range(40)]
    applied = await asyncio.gather(*(seat.engine.propose(one, timeout=TIMEOUT) for one in wanted))
    assert stage.kept(seat.name) == before + 1
    assert [one.index - applied[0].index for one in applied] == list(range(40))
    assert [Outcome.FromString(one.answer).done for one in applied] == [True, False] * 20
    late = await stage.begin_anew(next(name for name in stage.seats if name != seat.name))
    await until(stage, lambda: late.machine.snapshot() == seat.machine.snapshot())


@pytest.mark.parametrize("value", [b"", b"\0\0", packed([b"one", b"two"])[:-1], packed([b"one"]) + b"\0"])
def test_an_entry_that_no_member_wrote_is_not_applied(value: bytes) -> None:
    with pytest.raises(LogBroken, match="no row of commands"):
        unpacked(value)


async def test_snapshots_keep_the_log_short_and_a_restarted_member_begins_with_them(
    stage: EtcdStage, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(snapshots, "ENTRIES", 20)
    seat = await leading(stage)
    for i in range(50):
        await put(seat.engine, f"g{i:02}")
    await until(stage, lambda: all(stage.kept(name) < 40 for name in stage.seats))
    late = await stage.begin_anew(next(name for name in stage.seats if name != seat.name))
    await until(stage, lambda: names(late) == [f"g{i:02}" for i in range(50)])
    assert late.machine.snapshot() == seat.machine.snapshot()


async def test_a_member_that_missed_what_etcd_forgot_reads_everything_anew(stage: EtcdStage) -> None:
    seat = await leading(stage)
    await put(seat.engine, "before")
    await stage.server.stop()
    await stage.server.start()
    await put((await leading(stage)).engine, "between")
    await stage.server.compact()
    after = await put((await leading(stage)).engine, "after")
    await caught_up(stage, after.index)
    assert names(seat) == ["after", "before", "between"]


async def test_a_full_etcd_takes_nothing_and_costs_no_leader_its_authority(stage: EtcdStage) -> None:
    seat = await leading(stage)
    await put(seat.engine, "before")
    before = seat.engine.authority()
    assert before is not None
    await stage.server.alarm(on=True)
    with pytest.raises(Full, match="space"):
        await put(seat.engine, "no")
    end = asyncio.get_running_loop().time() + 2 * waiting.PATIENT.ttl
    await until(stage, lambda: later(seat) > end)
    assert all(s.engine.status().leader == seat.name for s in stage.seats.values())
    assert "full" in seat.engine.status().message
    await stage.server.alarm(on=False)
    await put(seat.engine, "yes")
    now = seat.engine.authority()
    assert now is not None
    assert now.term == before.term


@pytest.mark.parametrize("is_applied", [True, False])
async def test_a_full_etcd_is_asked_whether_it_applied_the_write_that_it_refused(
    tmp_path: Path, is_applied: bool
) -> None:
    """etcd applies the transactions that it admitted before it noticed its quota, and answers them with an error."""
    server, outcomes, checked = Server(tmp_path), [], asyncio.Event()
    await server.start()
    seen = server.seen_by("n1")
    etcd = Etcd(seen.servers, Tls(seen.ca, seen.certificate, seen.key))

    async def txn(sent: pb.TxnRequest, *, timeout: float) -> pb.TxnResponse:
        if not sent.success:
            answer = await etcd.txn(sent, timeout=TIMEOUT)
            checked.set()
            return answer
        if is_applied:
            await etcd.txn(sent, timeout=TIMEOUT)
        raise Full("etcdserver: mvcc: database space exceeded")

    log = SimpleNamespace(names=Names("/test/"), saved_at=0, txn=txn)
    appender = Appender(log, SimpleNamespace(timing=waiting.PATIENT))
    appender.propose(0.0, b"command", outcomes.append)
    (entry,) = appender.take()
    try:
        writing = asyncio.create_task(appender.write(entry))
        writing.add_done_callback(lambda _: checked.set())
        await checked.wait()
        if is_applied:
            appender.applied(entry.name, ["done"])  # The watch brings the entry after the error.
        await writing
    finally:
        await etcd.close()
        await server.stop()
    assert [type(outcome) for outcome in outcomes] == [str if is_applied else Full]


@pytest.mark.parametrize(
    ("version", "refuses"), [("3.4.16", True), ("3.4.20", False), ("3.5.0", True), ("3.5.7", False), ("3.6.0", False)]
)
def test_releases_that_refuse_reads_when_full_are_known(version: str, refuses: bool) -> None:
    assert refuses_reads_when_full(version) is refuses


async def test_the_doctor_reads_the_version_of_a_real_server(stage: EtcdStage) -> None:
    finding = await asyncio.to_thread(versions, stage.server.seen_by("n1"))
    assert finding is not None
    assert finding.found.startswith("3.")


def later(seat: Seat) -> float:
    """``t_q``; fails when authority was lost."""
    authority = seat.engine.authority()
    assert authority is not None
    return authority.t_q


@pytest.mark.deep
async def test_a_key_of_the_leader_that_somebody_deleted_comes_back_in_a_later_term(stage: EtcdStage) -> None:
    seat = await leading(stage)
    await put(seat.engine, "before")
    term, seen = seat.engine.status().term, stage.server.seen_by("n1")
    etcd = Etcd(seen.servers, Tls(seen.ca, seen.certificate, seen.key))
    await etcd.txn(pb.TxnRequest(success=[delete(seat.engine._names.leader)]), timeout=TIMEOUT)
    await etcd.close()
    await until(stage, lambda: all(one.engine.status().term > term + JUMP for one in stage.seats.values()))
    seat = await leading(stage)
    await put(seat.engine, "after")
    assert names(seat) == ["after", "before"]


async def test_an_etcd_that_was_set_back_ends_the_engine(stage: EtcdStage) -> None:
    """A restored backup lacks what was applied here: to go on would make two histories."""
    seat = await leading(stage)
    await put(seat.engine, "web")
    await stage.server.stop()
    stage.server.forget()
    await stage.server.start()
    await until(stage, lambda: all(s.task.done() for s in stage.seats.values()))
    for one in stage.seats.values():
        error = one.task.exception()
        assert isinstance(error, ExceptionGroup)
        assert error.subgroup(LogBroken) is not None
    stage.seats.clear()


async def test_a_member_with_a_log_of_its_own_begins_no_cluster_in_an_empty_etcd(tmp_path: Path) -> None:
    """Somebody wrote etcd into node.yaml before the state was there."""
    async with started(tmp_path) as (_, etcd):
        data = tmp_path / "data"
        data.mkdir()
        (data / JOURNAL).write_bytes(b"x")
        with pytest.raises(Refused, match="has nothing of this cluster"):
            await leave(data, etcd, Names("/hasys/test/"))
        assert (data / JOURNAL).exists()


async def test_the_doctor_asks_every_server(tmp_path: Path) -> None:
    async with started(tmp_path) as (server, _):
        seen = server.seen_by("n1")
        well = await asyncio.to_thread(asked, seen)
        assert (well.state != BAD, "answer" in well.found) == (True, True)
        ill = await asyncio.to_thread(asked, replace(seen, servers=(*seen.servers, "127.0.0.1:1")))
        assert (ill.state, "127.0.0.1:1" in ill.found) == (BAD, True)


async def test_etcds_accounts_may_change_while_it_runs(stage: EtcdStage) -> None:
    """Each change makes what is on its way fail once."""
    seat = await leading(stage)
    await stage.server.guard("/hasys/", *stage.seats)
    await put(seat.engine, "guarded")
    for number in range(10):
        change = asyncio.create_task(stage.server.add_role(f"r{number}"))
        await put(seat.engine, f"g{number}")
        await change
    assert {"guarded", "g9"} <= set(names(await leading(stage)))
    stranger = stage.server.seen_by("stranger")
    etcd = Etcd(stranger.servers, Tls(stranger.ca, stranger.certificate, stranger.key))
    with pytest.raises(Refused, match=r"permission denied|user name not found"):
        await etcd.txn(pb.TxnRequest(success=[put_key(b"/hasys/x", b"")]), timeout=TIMEOUT)
    await etcd.close()


async def test_an_etcd_that_nobody_compacts_is_spoken_of(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(upkeep, "LOOK", 0.05)
    monkeypatch.setattr(upkeep, "LOOKS", 3)
    async with started(tmp_path) as (server, etcd):
        certificate = server.issue("n1").certificate
        keeping = upkeep.Upkeep(etcd, b"x", certificate, lambda: 1)
        task = asyncio.create_task(keeping.run())
        await waiting.until(lambda: "--auto-compaction-retention" in keeping.message, lambda: keeping.message)
        await etcd.txn(pb.TxnRequest(success=[put_key(b"x", b"1")]), timeout=TIMEOUT)
        await server.compact()
        await waiting.until(lambda: not keeping.message, lambda: keeping.message)
        issue(make_ca("etcd"), certificate.parent, "n1", valid_days=7)
        await waiting.until(lambda: "the certificate for etcd ends on" in keeping.message, lambda: keeping.message)
        task.cancel()


async def test_a_renewed_certificate_is_used_without_a_restart(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """What etcd trusts no more is replaced in its place."""
    monkeypatch.setattr(clients, "RENEWED", 0.0)
    look = pb.TxnRequest(success=[get(b"x")])
    async with started(tmp_path) as (server, etcd):
        files = server.issue("n1")
        good = files.certificate.read_bytes(), files.key.read_bytes()
        issue(make_ca("other"), files.certificate.parent, "n1")
        (files.ca).write_bytes(server.issue("n2").ca.read_bytes())
        with pytest.raises((Unavailable, Unknown)):
            await etcd.txn(look, timeout=TIMEOUT)
        for file, content in zip((files.certificate, files.key), good, strict=True):
            file.write_bytes(content)
        await etcd.txn(look, timeout=TIMEOUT)


@asynccontextmanager
async def started(folder: Path) -> AsyncIterator[tuple[Server, Etcd]]:
    """A server, and a client with the files of n1."""
    server = Server(folder)
    await server.start()
    seen = server.seen_by("n1")
    etcd = Etcd(seen.servers, Tls(seen.ca, seen.certificate, seen.key))
    try:
        yield server, etcd
    finally:
        await etcd.close()
        await server.stop()
