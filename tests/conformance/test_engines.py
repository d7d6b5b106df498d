"""The conformance suite, which runs against every engine in ``tests.conformance.harnesses.HARNESSES``."""

import asyncio
from collections.abc import AsyncIterator
from importlib import import_module
from pathlib import Path
from pkgutil import walk_packages

import pytest

from hasys import store
from hasys.api import server
from hasys.api.schema.kinds import Ref, unwrap
from hasys.model.errors import Unavailable
from hasys.store.interfaces import ApplyResult, ConsensusEngine
from hasys.v1.api_pb2 import WatchResponse
from hasys.v1.store_pb2 import Mutation, Outcome
from tests.conformance.commands import TIMEOUT, encode_command, group_names, make_group, put_group, wait_until_applied
from tests.conformance.harnesses import (
    ENGINES,
    HARNESSES,
    EngineHarness,
    current_leader,
    wait_for_leader,
    wait_until,
)

pytestmark = pytest.mark.anyio


@pytest.fixture(params=HARNESSES)
async def harness(request: pytest.FixtureRequest, tmp_path: Path) -> AsyncIterator[EngineHarness]:
    instance = HARNESSES[request.param](tmp_path)
    try:
        await instance.start()
        yield instance
    finally:
        await instance.stop()


def decode_outcome(applied: ApplyResult) -> Outcome:
    return Outcome.FromString(applied.response)


# ---------------------------------------------------------------- proposals and objects
async def test_proposals_to_any_member_are_applied_identically_on_all_members(harness: EngineHarness) -> None:
    members = list(harness.members.values())
    writes = [put_group(members[i % len(members)].engine, f"g{i}") for i in range(20)]
    results = await asyncio.gather(*writes)
    assert all(decode_outcome(r).done for r in results)
    assert len({r.index for r in results}) == 20
    await wait_until_applied(harness, max(r.index for r in results))
    assert {s.machine.snapshot() for s in members} == {members[0].machine.snapshot()}
    assert group_names(members[0]) == sorted(f"g{i}" for i in range(20))


async def test_write_is_applied_locally_before_reply_and_ordered_after_earlier_ones(harness: EngineHarness) -> None:
    for member in harness.members.values():
        first = await put_group(member.engine, f"{member.name}-a")
        assert f"{member.name}-a" in group_names(member)
        second = await put_group(member.engine, f"{member.name}-b")
        assert first.index < second.index
        stored = member.machine.get(Ref("Group", "", f"{member.name}-b"))
        assert stored is not None
        assert unwrap(stored).metadata.resource_version == second.index


async def test_exactly_one_of_racing_conditional_writes_succeeds(harness: EngineHarness) -> None:
    first = await put_group((await wait_for_leader(harness)).engine, "web")
    racing = [
        member.engine.propose(
            encode_command(f"rival {i}", Mutation(put_spec=make_group("web", f"n{i}"), expect_version=first.index)),
            timeout=TIMEOUT,
        )
        for i, member in enumerate([*harness.members.values()] * 3)
    ]
    results = [decode_outcome(r) for r in await asyncio.gather(*racing)]
    assert sum(r.done for r in results) == 1
    assert {r.code for r in results if not r.done} == {"Conflict"}


async def test_duplicate_command_is_applied_once(harness: EngineHarness) -> None:
    engine = (await wait_for_leader(harness)).engine
    create = encode_command("the same", Mutation(put_spec=make_group("web"), expect_absent=True))
    first = await engine.propose(create, timeout=TIMEOUT)
    again = await engine.propose(create, timeout=TIMEOUT)
    assert first.response == again.response
    assert decode_outcome(again).done


async def test_engine_reports_applied_index(harness: EngineHarness) -> None:
    member = await wait_for_leader(harness)
    indexes: list[int] = []
    member.engine.on_applied(indexes.append)
    applied = await put_group(member.engine, "web")
    await wait_until(harness, lambda: bool(indexes) and indexes[-1] >= applied.index)
    assert indexes == sorted(indexes)
    assert member.engine.status().applied_index >= applied.index


# ---------------------------------------------------------------- watches
async def test_watch_on_any_member_is_complete_and_ordered(harness: EngineHarness) -> None:
    for member in harness.members.values():
        stream = member.hub.watch(("Group",))
        await anext(stream)
        expected = [f"{member.name}-{i}" for i in range(10)]
        results = [await put_group(member.engine, name) for name in expected]
        received: list[tuple[str, int]] = []
        async with asyncio.timeout(TIMEOUT):
            while len(received) < 10:
                changes = (await anext(stream)).changes
                received += [
                    (c.object.group.metadata.name, c.object.group.metadata.resource_version)
                    for c in changes
                    if c.type == WatchResponse.ADDED and c.object.group.metadata.name in expected
                ]
        assert received == list(zip(expected, [r.index for r in results], strict=True))


# ---------------------------------------------------------------- without quorum
async def test_nothing_is_accepted_granted_or_confirmed_without_quorum(harness: EngineHarness) -> None:
    await put_group((await wait_for_leader(harness)).engine, "before")
    await harness.lose_majority()
    (member,) = harness.members.values()
    await wait_until(harness, lambda: current_leader(harness) is None)
    with pytest.raises(Unavailable):
        await put_with_short_timeout(member.engine, "after")
    with pytest.raises(Unavailable):
        await member.engine.confirm_leadership(timeout=0.3)
    assert member.engine.leadership_proof() is None
    if member.engine.status().leader not in (None, member.name):
        # On a busy machine, another member can take over just before it stops. A follower notices after a timeout.
        await wait_until(harness, lambda: member.engine.status().leader is None)
    assert not member.engine.status().quorum
    assert group_names(member) == ["before"]


async def put_with_short_timeout(engine: ConsensusEngine, name: str) -> ApplyResult:
    return await engine.propose(encode_command(f"put {name}", Mutation(put_spec=make_group(name))), timeout=0.3)


# ---------------------------------------------------------------- leadership proofs
async def test_leadership_proof_of_term_belongs_to_one_member_and_is_monotonic(harness: EngineHarness) -> None:
    member = await wait_for_leader(harness)
    by_term: dict[int, tuple[str, float, int]] = {}
    for i in range(30):
        await put_group(member.engine, f"g{i}")
        for other in harness.members.values():
            proof = other.engine.leadership_proof()
            if proof is None:
                continue
            name, t_q, applied = by_term.get(proof.term, (other.name, proof.t_q, proof.applied))
            assert name == other.name
            assert t_q <= proof.t_q <= asyncio.get_running_loop().time()
            assert applied <= proof.applied
            by_term[proof.term] = (name, proof.t_q, proof.applied)
    assert by_term


async def test_new_leader_accounts_for_last_proof_of_previous_leader(harness: EngineHarness) -> None:
    """All members share one clock in this test, so their leadership proofs are comparable."""
    member = await wait_for_leader(harness)
    await put_group(member.engine, "web")
    earlier = member.engine.leadership_proof()
    assert earlier is not None
    await harness.replace_leader()
    later = (await wait_for_leader(harness)).engine.leadership_proof()
    assert later is not None
    assert later.term > earlier.term
    assert later.silent_since >= earlier.t_q
    assert later.applied >= earlier.applied


async def test_confirm_leadership_succeeds_only_on_leader(harness: EngineHarness) -> None:
    member = await wait_for_leader(harness)
    await member.engine.confirm_leadership(timeout=TIMEOUT)
    for other in harness.members.values():
        if other is not member:
            with pytest.raises(Unavailable):
                await other.engine.confirm_leadership(timeout=1.0)


async def test_leader_change_is_reported_to_every_member(harness: EngineHarness) -> None:
    notified: list[str] = []
    for member in harness.members.values():
        member.engine.on_change(lambda name=member.name: notified.append(name))  # type: ignore[misc]
    await harness.replace_leader()
    assert set(harness.members) <= set(notified)


# ---------------------------------------------------------------- restarts
async def test_restart_of_all_members_keeps_acknowledged_writes(harness: EngineHarness) -> None:
    results = [await put_group((await wait_for_leader(harness)).engine, f"g{i}") for i in range(10)]
    term = max(s.engine.status().term for s in harness.members.values())
    await harness.restart()
    member = await wait_for_leader(harness)
    assert group_names(member) == [f"g{i}" for i in range(10)]
    again = await put_group(member.engine, "after")
    assert again.index > max(r.index for r in results)
    assert member.engine.status().term >= term


async def test_loss_of_leader_keeps_acknowledged_writes(harness: EngineHarness) -> None:
    last = [await put_group((await wait_for_leader(harness)).engine, f"g{i}") for i in range(10)][-1]
    await harness.replace_leader()
    member = await wait_for_leader(harness)
    assert member.machine.revision >= last.index
    assert group_names(member) == [f"g{i}" for i in range(10)]


def test_every_engine_has_harness() -> None:
    """An engine is any class in the store or the API server that implements the engine interface.

    An engine that serves as a base class is tested through its subclasses.
    """
    interface = {name for name in vars(ConsensusEngine) if not name.startswith("_")}
    packages = ((store.__path__, "hasys.store."), (server.__path__, "hasys.api.server."))
    modules = [import_module(info.name) for package in packages for info in walk_packages(*package)]
    classes = {c for module in modules for c in vars(module).values() if isinstance(c, type) and interface <= {*dir(c)}}
    engines = {c for c in classes if not vars(c).get("_is_protocol")}
    base_classes = {c for c in engines if any(c is not other and issubclass(other, c) for other in engines)}
    # The memory engine exists only in the tests.
    assert engines - base_classes == set(ENGINES.values()) - {ENGINES["memory"]}
    assert ENGINES.keys() == HARNESSES.keys()
