"""Tests for the etcd engine against real servers that are full, stopped, compacted or rolled back."""

import asyncio
import random
import re
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import pytest

from hasys.model.errors import Refused, Unavailable, Unknown
from hasys.model.placement_records import RECOVERY_JUMP
from hasys.node.doctor.etcd import check_etcd_latency, check_etcd_versions, refuses_reads_when_full
from hasys.node.doctor.host_checks import BAD
from hasys.store.etcd import client as etcd_client
from hasys.store.etcd import maintenance_warnings, snapshots
from hasys.store.etcd.appender import Appender
from hasys.store.etcd.client import EtcdClient, QuotaExceeded, TlsFiles
from hasys.store.etcd.election import NO_LEADER, ElectionTxn, LeaderRecord, TxnKind
from hasys.store.etcd.keys import (
    KeyLayout,
    LogCorrupt,
    build_election_txn,
    delete,
    get,
    pack_commands,
    parse_claim_response,
    unpack_commands,
)
from hasys.store.etcd.keys import put as put_key
from hasys.store.etcd.raft_log_retirement import retire_local_log
from hasys.store.etcd.v3 import rpc_pb2 as pb
from hasys.store.raft.journal import JOURNAL_FILE
from hasys.v1.store_pb2 import Mutation, Outcome
from tests.conformance.commands import TIMEOUT, encode_command, group_names, make_group, put_group, wait_until_applied
from tests.conformance.harnesses import EtcdHarness, RunningMember, wait_for_leader, wait_until
from tests.sim.grants.etcd import FakeEtcd as SimulatedEtcd
from tests.sim.grants.world import World
from tests.support import waiting
from tests.support.certs import issue, make_ca
from tests.support.etcd_server import EtcdServer
from tests.support.messages import has_message, pattern

pytestmark = pytest.mark.anyio


@pytest.fixture
async def harness(tmp_path: Path) -> AsyncIterator[EtcdHarness]:
    instance = EtcdHarness(tmp_path)
    try:
        await instance.start()
        yield instance
    finally:
        await instance.stop()


async def test_simulated_etcd_responds_like_real_etcd(tmp_path: Path) -> None:
    """Run every leader election transaction against both servers in random order."""
    server, simulated, rng = EtcdServer(tmp_path), SimulatedEtcd(World(1)), random.Random(1)
    await server.start()
    seen, keys = server.config_for("n1"), KeyLayout("/test/")
    etcd = EtcdClient(seen.servers, TlsFiles(seen.ca, seen.certificate, seen.key))
    revisions = {0: 0}
    values = [NO_LEADER, *(LeaderRecord(i, f"n{i}", str(i)) for i in (1, 2, 3))]
    seen = set()
    for _ in range(300):
        kind = rng.choice([*TxnKind])
        base_revision = rng.choice([simulated.key[0], simulated.key[0], *revisions])
        record = rng.choice([simulated.key[1], *values])
        arguments = {
            "leader": record if kind is not TxnKind.RESIGN else LeaderRecord(0, "", str(rng.random())),
            "expected": record,
        }
        outcome, revision, marked = simulated.transact(ElectionTxn(kind, 0.0, revision=base_revision, **arguments))
        election_txn = ElectionTxn(kind, 0.0, revision=revisions[base_revision], **arguments)
        response = await etcd.txn(build_election_txn(keys, election_txn), timeout=TIMEOUT)
        if kind is TxnKind.CLAIM and outcome == "done":
            claim = parse_claim_response(election_txn, response)
            assert claim is not None
            assert claim[1] == marked
        else:
            assert response.succeeded == (outcome == "done"), kind
        if simulated.key[0] not in revisions:
            assert revision == simulated.key[0]
            revisions[revision] = response.header.revision
        seen.add((kind, outcome))
    assert seen >= {(kind, "done") for kind in TxnKind} | {
        (kind, "not") for kind in TxnKind if kind is not TxnKind.POLL
    }
    await etcd.close()
    await server.stop()


async def test_command_above_etcd_request_limit_is_applied_on_all_members(harness: EtcdHarness) -> None:
    member = await wait_for_leader(harness)
    large = make_group("long")
    large.group.metadata.labels["x"] = "y" * 3_000_000
    applied = await member.engine.propose(encode_command("long", Mutation(put_spec=large)), timeout=TIMEOUT)
    await wait_until_applied(harness, applied.index)
    assert len({s.machine.snapshot() for s in harness.members.values()}) == 1


async def test_concurrent_commands_share_one_entry_with_separate_indexes_and_results(
    harness: EtcdHarness,
) -> None:
    member = await wait_for_leader(harness)
    before = harness.retained_count(member.name)
    commands = [
        encode_command(f"c{i}", Mutation(put_spec=make_group(f"g{i // 2:02}"), expect_absent=True)) for i in range(40)
    ]
    applied = await asyncio.gather(*(member.engine.propose(item, timeout=TIMEOUT) for item in commands))
    assert harness.retained_count(member.name) == before + 1
    assert [item.index - applied[0].index for item in applied] == list(range(40))
    assert [Outcome.FromString(item.response).done for item in applied] == [True, False] * 20
    restarted = await harness.restart_member(next(name for name in harness.members if name != member.name))
    await wait_until(harness, lambda: restarted.machine.snapshot() == member.machine.snapshot())


@pytest.mark.parametrize("value", [b"", b"\0\0", pack_commands([b"one", b"two"])[:-1], pack_commands([b"one"]) + b"\0"])
def test_malformed_entry_is_rejected(value: bytes) -> None:
    with pytest.raises(LogCorrupt, match=pattern("etcd_log.invalid_entry")):
        unpack_commands(value)


async def test_snapshots_bound_log_and_restore_restarted_member(
    harness: EtcdHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(snapshots, "SNAPSHOT_ENTRIES", 20)
    member = await wait_for_leader(harness)
    for i in range(50):
        await put_group(member.engine, f"g{i:02}")
    await wait_until(harness, lambda: all(harness.retained_count(name) < 40 for name in harness.members))
    restarted = await harness.restart_member(next(name for name in harness.members if name != member.name))
    await wait_until(harness, lambda: group_names(restarted) == [f"g{i:02}" for i in range(50)])
    assert restarted.machine.snapshot() == member.machine.snapshot()


async def test_member_reloads_state_after_missing_compacted_revisions(harness: EtcdHarness) -> None:
    member = await wait_for_leader(harness)
    await put_group(member.engine, "before")
    await harness.server.stop()
    await harness.server.start()
    await put_group((await wait_for_leader(harness)).engine, "between")
    await harness.server.compact()
    after = await put_group((await wait_for_leader(harness)).engine, "after")
    await wait_until_applied(harness, after.index)
    assert group_names(member) == ["after", "before", "between"]


async def test_full_etcd_rejects_writes_but_leader_keeps_leadership(harness: EtcdHarness) -> None:
    member = await wait_for_leader(harness)
    await put_group(member.engine, "before")
    before = member.engine.leadership_proof()
    assert before is not None
    await harness.server.set_quota_alarm(on=True)
    with pytest.raises(QuotaExceeded, match=pattern("etcd_client.full", output=re.compile(".*space"))):
        await put_group(member.engine, "no")
    end = asyncio.get_running_loop().time() + 2 * waiting.RELAXED_TIMING.ttl
    await wait_until(harness, lambda: proof_time(member) > end)
    assert all(s.engine.status().leader == member.name for s in harness.members.values())
    assert has_message(member.engine.status().message, "etcd_engine.full")
    await harness.server.set_quota_alarm(on=False)
    await put_group(member.engine, "yes")
    after = member.engine.leadership_proof()
    assert after is not None
    assert after.term == before.term


@pytest.mark.parametrize("is_applied", [True, False])
async def test_write_rejected_by_full_etcd_is_checked_for_having_been_applied(tmp_path: Path, is_applied: bool) -> None:
    """etcd applies the transactions that it admitted before it noticed its quota, but answers them with an error."""
    server, outcomes, checked = EtcdServer(tmp_path), [], asyncio.Event()
    await server.start()
    config = server.config_for("n1")
    etcd = EtcdClient(config.servers, TlsFiles(config.ca, config.certificate, config.key))

    async def txn(request: pb.TxnRequest, *, timeout: float) -> pb.TxnResponse:
        if not request.success:
            response = await etcd.txn(request, timeout=TIMEOUT)
            checked.set()
            return response
        if is_applied:
            await etcd.txn(request, timeout=TIMEOUT)
        raise QuotaExceeded("etcdserver: mvcc: database space exceeded")

    log = SimpleNamespace(keys=KeyLayout("/test/"), snapshot_revision=0, txn=txn)
    appender = Appender(log, SimpleNamespace(timing=waiting.RELAXED_TIMING))
    appender.propose(0.0, b"command", outcomes.append)
    (entry,) = appender.take_proposed_entries()
    try:
        writing = asyncio.create_task(appender.write(entry))
        writing.add_done_callback(lambda _: checked.set())
        await checked.wait()
        if is_applied:
            appender.on_applied(entry.name, ["done"])  # The watch delivers the entry after the error.
        await writing
    finally:
        await etcd.close()
        await server.stop()
    assert [type(outcome) for outcome in outcomes] == [str if is_applied else QuotaExceeded]


@pytest.mark.parametrize(
    ("version", "refuses"), [("3.4.16", True), ("3.4.20", False), ("3.5.0", True), ("3.5.7", False), ("3.6.0", False)]
)
def test_releases_that_refuse_reads_when_full_are_known(version: str, refuses: bool) -> None:
    assert refuses_reads_when_full(version) is refuses


async def test_doctor_reads_version_of_real_server(harness: EtcdHarness) -> None:
    finding = await asyncio.to_thread(check_etcd_versions, harness.server.config_for("n1"))
    assert finding is not None
    assert finding.detail.startswith("3.")


def proof_time(member: RunningMember) -> float:
    """Return ``t_q`` of the member's leadership proof. Fail if the member has lost leadership."""
    proof = member.engine.leadership_proof()
    assert proof is not None
    return proof.t_q


@pytest.mark.deep
async def test_deleted_leader_key_is_recreated_in_later_term(harness: EtcdHarness) -> None:
    member = await wait_for_leader(harness)
    await put_group(member.engine, "before")
    term, config = member.engine.status().term, harness.server.config_for("n1")
    etcd = EtcdClient(config.servers, TlsFiles(config.ca, config.certificate, config.key))
    await etcd.txn(pb.TxnRequest(success=[delete(member.engine._keys.leader)]), timeout=TIMEOUT)
    await etcd.close()
    await wait_until(
        harness, lambda: all(other.engine.status().term > term + RECOVERY_JUMP for other in harness.members.values())
    )
    member = await wait_for_leader(harness)
    await put_group(member.engine, "after")
    assert group_names(member) == ["after", "before"]


async def test_engine_stops_when_etcd_is_rolled_back(harness: EtcdHarness) -> None:
    """A restored backup lacks entries that the members have applied, so continuing would make the log diverge."""
    member = await wait_for_leader(harness)
    await put_group(member.engine, "web")
    await harness.server.stop()
    harness.server.wipe()
    await harness.server.start()
    await wait_until(harness, lambda: all(s.task.done() for s in harness.members.values()))
    for stopped in harness.members.values():
        error = stopped.task.exception()
        assert isinstance(error, ExceptionGroup)
        assert error.subgroup(LogCorrupt) is not None
    harness.members.clear()


async def test_member_with_local_log_does_not_start_new_cluster_in_empty_etcd(tmp_path: Path) -> None:
    """A user has configured etcd in node.yaml before the state was migrated to it."""
    async with running_etcd(tmp_path) as (_, etcd):
        data = tmp_path / "data"
        data.mkdir()
        (data / JOURNAL_FILE).write_bytes(b"x")
        with pytest.raises(Refused, match=pattern("etcd_engine.state_not_migrated")):
            await retire_local_log(data, etcd, KeyLayout("/hasys/test/"))
        assert (data / JOURNAL_FILE).exists()


async def test_doctor_queries_every_server(tmp_path: Path) -> None:
    async with running_etcd(tmp_path) as (server, _):
        config = server.config_for("n1")
        healthy = await asyncio.to_thread(check_etcd_latency, config)
        assert (healthy.state != BAD, has_message(healthy.detail, "doctor.etcd_responds")) == (True, True)
        unhealthy = await asyncio.to_thread(
            check_etcd_latency, replace(config, servers=(*config.servers, "127.0.0.1:1"))
        )
        assert (unhealthy.state, "127.0.0.1:1" in unhealthy.detail) == (BAD, True)


async def test_writes_succeed_while_etcd_accounts_change(harness: EtcdHarness) -> None:
    """Each change to the accounts makes the requests in flight fail once."""
    member = await wait_for_leader(harness)
    await harness.server.enable_auth("/hasys/", *harness.members)
    await put_group(member.engine, "guarded")
    for number in range(10):
        change = asyncio.create_task(harness.server.add_role(f"r{number}"))
        await put_group(member.engine, f"g{number}")
        await change
    assert {"guarded", "g9"} <= set(group_names(await wait_for_leader(harness)))
    unauthorized = harness.server.config_for("stranger")
    etcd = EtcdClient(unauthorized.servers, TlsFiles(unauthorized.ca, unauthorized.certificate, unauthorized.key))
    with pytest.raises(Refused, match=r"permission denied|user name not found"):
        await etcd.txn(pb.TxnRequest(success=[put_key(b"/hasys/x", b"")]), timeout=TIMEOUT)
    await etcd.close()


async def test_missing_compaction_and_expiring_certificate_are_reported(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(maintenance_warnings, "CHECK_INTERVAL_SECONDS", 0.05)
    monkeypatch.setattr(maintenance_warnings, "COMPACTION_CHECKS", 3)
    async with running_etcd(tmp_path) as (server, etcd):
        certificate = server.issue("n1").certificate
        monitor = maintenance_warnings.MaintenanceMonitor(etcd, b"x", certificate, lambda: 1)
        task = asyncio.create_task(monitor.run())
        await waiting.until(lambda: "--auto-compaction-retention" in monitor.message, lambda: monitor.message)
        await etcd.txn(pb.TxnRequest(success=[put_key(b"x", b"1")]), timeout=TIMEOUT)
        await server.compact()
        await waiting.until(lambda: not monitor.message, lambda: monitor.message)
        issue(make_ca("etcd"), certificate.parent, "n1", valid_days=7)
        await waiting.until(
            lambda: has_message(monitor.message, "etcd_engine.certificate_expiring"), lambda: monitor.message
        )
        task.cancel()


async def test_renewed_certificate_is_used_without_restart(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A certificate that etcd no longer trusts is replaced in place."""
    monkeypatch.setattr(etcd_client, "CERT_CHECK_SECONDS", 0.0)
    read_txn = pb.TxnRequest(success=[get(b"x")])
    async with running_etcd(tmp_path) as (server, etcd):
        files = server.issue("n1")
        trusted = files.certificate.read_bytes(), files.key.read_bytes()
        issue(make_ca("other"), files.certificate.parent, "n1")
        (files.ca).write_bytes(server.issue("n2").ca.read_bytes())
        with pytest.raises((Unavailable, Unknown)):
            await etcd.txn(read_txn, timeout=TIMEOUT)
        for file, content in zip((files.certificate, files.key), trusted, strict=True):
            file.write_bytes(content)
        await etcd.txn(read_txn, timeout=TIMEOUT)


@asynccontextmanager
async def running_etcd(directory: Path) -> AsyncIterator[tuple[EtcdServer, EtcdClient]]:
    """Yield a running server and a client that uses the certificate of n1."""
    server = EtcdServer(directory)
    await server.start()
    config = server.config_for("n1")
    etcd = EtcdClient(config.servers, TlsFiles(config.ca, config.certificate, config.key))
    try:
        yield server, etcd
    finally:
        await etcd.close()
        await server.stop()
