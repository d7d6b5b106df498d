"""Test the guard under the ``gateway`` policy, with a scripted peer and router."""

import errno

import pytest

from hasys.guard import ownership_tokens, worker_thread
from hasys.guard.gateway import load_records
from hasys.guard.protocol import StandbyGroup
from hasys.lease.gateway_lease import SILENCE_TTLS
from hasys.lease.gateway_wire import Echo, GatewayCodec, GroupState, Heartbeat, group_key
from hasys.lease.sole_owner_records import RecordFile
from hasys.lease.wire import DatagramRefused
from hasys.model.errors import Refused
from hasys.model.gateway_limits import MAX_GROUPS
from tests.support.guard.fakes import KEY, TIMING
from tests.support.guard.gateway_pair import ROUTER, Pair


@pytest.fixture
def pair():
    return Pair()


def test_wanted_group_is_offered_and_the_other_gets_a_record(pair):
    status = pair.gateway.to_json()
    assert (status["offered"], status["sole_owner"], status["problem"]) == (["web"], ["db"], "")
    assert pair.records_file.content == {"db": {"standalone": False}}


def test_watchdog_is_petted_while_the_groups_are_extended_by_different_rights(pair):
    pair.advance_without_leader(15.0)
    assert pair.holder.held_groups().keys() == {"web", "db"}
    assert pair.loop.time - pair.watchdog_device.pets[-1] < TIMING.ttl


def test_writing_alone_waits_for_the_exclusion_of_a_silent_peer(pair):
    pair.is_peer_up = False
    pair.advance_without_leader((SILENCE_TTLS - 0.5) * TIMING.ttl)
    assert not pair.gateway.set_standalone("web", True)
    assert "no heartbeats are exchanged with n2" in pair.guard.health().message
    pair.advance_without_leader(TIMING.ttl)
    assert pair.gateway.set_standalone("web", True)
    assert pair.records_file.content["web"] == {"standalone": True}


def test_change_to_this_policy_needs_no_heartbeats_of_a_peer_that_is_confirmed_to_be_off(pair):
    pair.is_peer_up = False
    pair.advance_without_leader(SILENCE_TTLS * TIMING.ttl)
    assert pair.gateway.arming_obstacle
    pair.holder.is_peer_off = True
    assert not pair.gateway.arming_obstacle


def test_full_disk_is_reported_and_leaves_the_decision_to_the_store(pair):
    pair.records_file.error = OSError(errno.ENOSPC, "No space left on device")
    assert not pair.gateway.set_standalone("web", True)
    pair.advance(0.3, web=(1, 1), db=(1, 1))
    with pytest.raises(Refused, match="No space left on device"):
        pair.gateway.set_standalone("web", True)
    pair.records_file.error = None
    pair.advance(1.2, web=(1, 1), db=(1, 1))
    assert pair.gateway.set_standalone("web", True)
    assert not pair.guard.health().message


def test_router_is_not_blamed_while_the_peer_leaves_or_returns(pair):
    """Echoes count only with the peer, so they are missing at first."""
    messages = set()
    pair.can_send = pair.is_peer_up = False
    for step in range(round(5 * TIMING.ttl / 0.02)):
        pair.is_peer_up = step * 0.02 > 4 * TIMING.ttl
        pair.advance_without_leader(0.02)
        messages.add(pair.guard.health().message)
    assert not any("router" in message for message in messages)
    pair.advance_without_leader(3 * TIMING.ttl)
    assert "router" in pair.guard.health().message


def test_no_echo_follows_a_heartbeat_that_could_not_be_sent(pair):
    pair.can_send, echoes = False, pair.echoes
    pair.advance_without_leader(4 * TIMING.ttl)
    assert pair.echoes == echoes
    assert "router 192.0.2.1 does not return this node's echoes" in pair.guard.health().message


def test_peer_with_another_key_is_reported_and_never_excluded(pair):
    pair.peer_codec = GatewayCodec("demo", "n2", "n1", b"x" * 32)
    pair.advance_without_leader(2 * SILENCE_TTLS * TIMING.ttl)
    assert "n2 has another lease secret" in pair.guard.health().message
    assert pair.gateway.to_json()["sole_owner"] == ["db"]


def test_forced_failover_is_refused_while_the_peer_runs_the_group(pair):
    pair.peer_groups["mail"] = GroupState.RETAINED | GroupState.RUNNING
    pair.advance_without_leader(2 * TIMING.ttl)
    with pytest.raises(Refused, match="mail is running on n2"):
        pair.guard.start_override("mail", 5, "by root")


def test_records_survive_a_reboot(tmp_path):
    path = tmp_path / "gateway"
    assert load_records(path, tmp_path / "tokens") == RecordFile()
    path.write_text('{"web": {"standalone": true}, "db": {"standalone": false}, "mail": {"superseded": true}}')
    assert load_records(path, tmp_path / "tokens") == RecordFile({"web": True, "db": False}, frozenset({"mail"}))


@pytest.mark.parametrize("content", ["", "[]", '{"web": 1}', '{"web": {}}', "\0\0\0"])
def test_damaged_records_are_refused_with_advice(tmp_path, content):
    (tmp_path / "gateway").write_text(content)
    with pytest.raises(Refused, match="remove the file while the peer is running"):
        load_records(tmp_path / "gateway", tmp_path / "tokens")


def test_full_heartbeat_fits_into_one_packet_and_its_echo_has_the_same_size():
    own, peer = GatewayCodec("demo", "n1", "n2", KEY), GatewayCodec("demo", "n2", "n1", KEY)
    groups = {group_key(f"group-{index}"): GroupState.RETAINED for index in range(MAX_GROUPS)}
    heartbeat = Heartbeat(1, 2, 3, 4, 5, 1.1, ROUTER, True, False, groups)
    datagram = own.encode_heartbeat(heartbeat)
    assert peer.decode(datagram) == heartbeat
    assert len(datagram) + 28 == 1_321
    echo = own.encode_echo(Echo(7), len(datagram))
    assert (len(echo), own.decode(echo)) == (len(datagram), Echo(7))


def test_damaged_or_reflected_datagram_is_refused():
    own, peer = GatewayCodec("demo", "n1", "n2", KEY), GatewayCodec("demo", "n2", "n1", KEY)
    datagram = own.encode_heartbeat(Heartbeat(1, 2, 3, 4, 5, 1.1, ROUTER, True, False))
    flipped = [datagram[:i] + bytes([datagram[i] ^ 1]) + datagram[i + 1 :] for i in range(len(datagram))]
    truncated = [datagram[:i] for i in range(len(datagram))]
    for codec, data in [*((peer, data) for data in flipped + truncated), (own, datagram)]:
        with pytest.raises(DatagramRefused):
            codec.decode(data)


def test_router_that_filters_heartbeats_gets_no_echoes_until_it_forwards_again(pair):
    pair.is_forwarding = False
    pair.advance_without_leader(4 * TIMING.ttl)
    status = pair.gateway.to_json()
    assert (status["offered"], status["echoes"]) == ([], False)
    assert "does not forward the heartbeats of n2" in status["problem"]
    pair.is_forwarding = True
    pair.advance_without_leader(2 * TIMING.ttl)
    status = pair.gateway.to_json()
    assert (status["offered"], status["problem"]) == (["web"], "")


def test_keepalive_names_a_standby_group_only_while_the_node_is_armed_for_it(pair):
    def reported(state):
        pair.peer_groups["mail"] = GroupState.RETAINED | GroupState.RUNNING | state
        pair.advance(TIMING.ttl, web=(1, 1), db=(1, 1))
        return pair.sockets.sent[-1].health.takeover_groups

    pair.guard.takeover.standbys = {"mail": StandbyGroup(5)}
    assert reported(GroupState.OFFERED) == ("mail",)
    assert reported(GroupState.RECORD) == ()


def test_standby_reports_a_group_that_the_active_does_not_offer(pair):
    pair.guard.takeover.standbys = {"mail": StandbyGroup(5)}
    pair.peer_groups["mail"] = GroupState.RETAINED | GroupState.RECORD | GroupState.RUNNING
    pair.advance(TIMING.ttl, web=(1, 1), db=(1, 1))
    assert not pair.guard.health().message
    pair.advance(SILENCE_TTLS * TIMING.ttl, web=(1, 1), db=(1, 1))
    assert "n2 has not allowed this node to take over mail" in pair.guard.health().message
    pair.peer_groups["mail"] = GroupState.RETAINED | GroupState.OFFERED | GroupState.RUNNING
    pair.advance(TIMING.ttl, web=(1, 1), db=(1, 1))
    assert not pair.guard.health().message


def test_records_that_were_removed_with_the_tokens_stay_removed(tmp_path):
    """The manual tells an administrator to remove both, so that the node does not start a group that has moved."""
    path, tokens = tmp_path / "gateway", tmp_path / "tokens"
    worker_thread.save(path, {"web": {"standalone": True}})
    worker_thread.save(tokens, {"web": 5})
    for file in (path, tokens):
        file.unlink()
    for _ in range(2):
        assert (ownership_tokens.load(tokens), load_records(path, tokens).records) == ({}, {})
        worker_thread.save(tokens, {})
