"""Test the store's lease server with real sockets on the loopback interface."""

import asyncio
import itertools
import socket
from dataclasses import replace
from pathlib import Path

import pytest

from hasys.lease import connectivity_probe
from hasys.lease.assignments import GroupAssignment
from hasys.lease.holder import LeaseHolder
from hasys.lease.wire import Grant, LeaderHint, derive_key, encode
from hasys.model.farm_bucket_sets import ALL_BUCKETS
from tests.proofs import proves
from tests.support.lease.server_harness import NETWORKS, SECRET, TIMING, FakeGuard, running_server
from tests.support.messages import has_message

pytestmark = pytest.mark.anyio


async def test_new_guard_gets_probe_then_grant_on_every_network(tmp_path: Path) -> None:
    async with running_server(tmp_path) as harness:
        assert (await harness.n1.request_grant()).probe
        message = harness.n1.send_keepalive()
        grants = [await harness.n1.receive(0), await harness.n1.receive(1)]
        while grants[-1].seq != message.seq:  # the probe's duplicate on the second network
            grants[-1] = await harness.n1.receive(1)
        assert [g.groups for g in grants if isinstance(g, Grant)] == [(("web", 1, 7),)] * 2
        assert harness.server.refused == {}


@proves("T32")
async def test_connectivity_probe_is_echoed_at_same_size_and_its_report_is_kept(tmp_path: Path) -> None:
    async with running_server(tmp_path) as harness:
        lost = frozenset({connectivity_probe.NetworkPath("w", 0)})
        request = connectivity_probe.ProbeRequest("n2", 1, connectivity_probe.NetworkPath("n1", 0, large=True), lost)
        harness.n2.sockets[0].sendto(
            connectivity_probe.encode(request, "c1", harness.n2.key, 1472), (NETWORKS[0], harness.port)
        )
        data = await asyncio.wait_for(asyncio.get_running_loop().sock_recv(harness.n2.sockets[0], 65_536), 5)
        assert len(data) == 1472
        assert connectivity_probe.decode(data, "c1", lambda _: harness.n2.key) == connectivity_probe.ProbeReply(
            "n2", 1, request.path
        )
        assert harness.server.probes.reports()["n2"].lost == lost
        harness.n1.sockets[0].sendto(data, (NETWORKS[0], harness.port))  # a probe reply, from another machine
        await harness.n1.request_grant()
        assert harness.server.refused == {"not-a-probe": 1}


async def test_switchover_ends_with_push_to_new_node(tmp_path: Path) -> None:
    async with running_server(tmp_path) as harness:
        for guard in (harness.n1, harness.n1, harness.n2, harness.n2):
            await guard.request_grant()
        harness.assign(GroupAssignment("n2", 2, "n1", 1, version=7))
        assert (await harness.n1.request_grant()).groups == (("web", 1, 7),)
        harness.n1.holder.on_released("web", 1, harness.n1.now())
        harness.n1.send_keepalive()
        while True:
            push = await harness.n2.receive()
            if isinstance(push, Grant) and push.groups:
                break
        assert push.groups == (("web", 2, 7),)


@proves("E2")
async def test_closed_buckets_are_pushed_to_their_new_owner(tmp_path: Path) -> None:
    async with running_server(tmp_path) as harness:
        harness.assign_buckets(n1=ALL_BUCKETS, n2=0)
        for guard in (harness.n1, harness.n2):
            guard.holder.instances.set_ready(f"web@{guard.node}", ready=True)
            for _ in range(3):
                await guard.request_grant()
        assert harness.n1.holder.instances.open_buckets() == {"web@n1": ALL_BUCKETS}
        harness.assign_buckets(n1=1, n2=ALL_BUCKETS - 1)
        while harness.n1.holder.instances.open_buckets() != {"web@n1": 1}:
            await harness.n1.receive()
        harness.changed.clear()
        harness.n1.send_keepalive()
        while harness.n2.holder.instances.open_buckets() != {"web@n2": ALL_BUCKETS - 1}:
            await harness.n2.receive()
        await asyncio.wait_for(harness.changed.wait(), 5)  # placement may be waiting for this


async def test_revocation_is_pushed_without_keepalive(tmp_path: Path) -> None:
    async with running_server(tmp_path) as harness:
        await harness.n1.request_grant()
        assert (await harness.n1.request_grant()).groups
        harness.assign(GroupAssignment("n2", 2, "n1", 1, version=7, revoked=True))
        push = await harness.n1.receive()
        assert isinstance(push, Grant)
        assert (push.groups, push.withheld) == ((), ())


async def test_withheld_group_is_pushed_when_wait_ends(tmp_path: Path) -> None:
    async with running_server(tmp_path) as harness:
        harness.engine.silent_since = None
        await harness.n1.request_grant()
        assert (await harness.n1.request_grant()).withheld == (("web", 1),)
        harness.engine.silent_since = harness.n1.now() - 1.0
        for callback in harness.engine.change_callbacks:
            callback()
        push = await harness.n1.receive()
        assert isinstance(push, Grant)
        assert push.groups == (("web", 1, 7),)


async def test_follower_replies_with_leader_hint(tmp_path: Path) -> None:
    async with running_server(tmp_path) as harness:
        harness.engine.leading = False
        harness.n1.send_keepalive()
        hint = await harness.n1.receive()
        assert isinstance(hint, LeaderHint)
        assert hint.leader == "n2"


async def test_garbage_replays_and_foreign_keys_are_counted_and_dropped(tmp_path: Path) -> None:
    async with running_server(tmp_path) as harness:
        message, _ = harness.n2.holder.make_keepalive(harness.n2.now())
        unknown_node = replace(message, node="n9")
        foreign = replace(message, cluster="c2")
        older = replace(message, seq=0)
        grant = Grant("c1", "n1", 1, "n2", 1, 1, 1, 0.0, 1.0)
        datagrams = [
            b"GET / HTTP/1.1\r\n\r\n",
            b"",
            bytes(60_001),
            encode(foreign, harness.n2.key),
            encode(unknown_node, derive_key(SECRET, "n9")),
            encode(message, derive_key(SECRET, "n1")),
            encode(grant, harness.n2.key),
            encode(message, harness.n2.key),
            encode(older, harness.n2.key),
        ]
        for datagram in datagrams:
            harness.n2.sockets[0].sendto(datagram, ("127.0.0.1", harness.port))
        assert isinstance(await harness.n2.receive(), Grant)
        assert (await harness.n1.request_grant()).probe
        assert harness.server.refused == {
            "not-ours": 2,
            "too-long": 1,
            "foreign-cluster": 1,
            "unknown-node": 1,
            "wrong-key": 1,
            "not-a-keepalive": 1,
            "replayed": 1,
        }


@proves("T31")
async def test_replayed_keepalive_from_non_member_address_is_not_answered(tmp_path: Path) -> None:
    async with running_server(tmp_path) as harness:
        message = harness.n1.send_keepalive()
        await harness.n1.receive()
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as outsider:
            outsider.bind(("127.0.0.9", 0))
            outsider.setblocking(False)
            outsider.sendto(encode(message, harness.n1.key), ("127.0.0.1", harness.port))
            await harness.n1.request_grant()
            assert harness.server.refused["replayed"] == 1
            with pytest.raises(BlockingIOError):
                outsider.recv(100)


async def test_suspicion_timeout_triggers_change_notification_immediately(tmp_path: Path) -> None:
    async with running_server(tmp_path) as harness:
        await harness.n2.request_grant()
        await harness.n2.request_grant()
        await harness.n1.request_grant()
        await harness.n1.request_grant()
        harness.changed.clear()
        started_at = harness.n1.now()
        if harness.server._notify_pending:  # The rate limit has postponed the notification of these grants.
            await asyncio.wait_for(harness.changed.wait(), 5)
            harness.changed.clear()
        await asyncio.wait_for(harness.changed.wait(), 5)
        facts = harness.server.facts(harness.n1.now())
        assert max(f.since_contact for f in facts.values()) >= TIMING.suspicion_timeout
        assert harness.n1.now() - started_at < TIMING.suspicion_timeout + 0.5


async def test_losing_and_gaining_leadership_triggers_change_notification(tmp_path: Path) -> None:
    async with running_server(tmp_path) as harness:
        for leading in (False, True):
            harness.changed.clear()
            harness.engine.leading = leading
            for callback in harness.engine.change_callbacks:
                callback()
            assert harness.changed.is_set()
        assert harness.server.grantor.possible_holders("web", harness.n1.now()) == frozenset()


async def test_two_machines_with_same_node_name_are_reported(tmp_path: Path) -> None:
    async with running_server(tmp_path) as harness:
        clone = FakeGuard("n1", NETWORKS, harness.port)
        clone.holder = LeaseHolder("c1", "n1", ("n1",), TIMING, "boot-copy", itertools.count(1).__next__)
        try:
            for _ in range(4):
                harness.n1.send_keepalive()
                await clone.request_grant()  # accepted, like a restarted guard
            health = harness.server.facts(harness.n1.now())["n1"].health
            assert (health.armed, has_message(health.message, "node_condition.duplicate", node="n1")) == (False, True)
        finally:
            clone.close()
