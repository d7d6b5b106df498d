"""Show that every rule of the ``gateway`` policy is needed: without it, a history fails that otherwise passes."""

import inspect
import sys
from dataclasses import replace
from functools import partial
from types import ModuleType

import pytest

from hasys.lease.gateway_lease import PairLease
from hasys.lease.gateway_rights import GatewayRights
from hasys.lease.grantor import Grantor
from hasys.lease.sole_owner_records import SoleOwnerRecords
from tests.proofs import proves
from tests.sim.grants.gateway import GatewayComponents
from tests.sim.grants.gateway_scenario import GatewayScenario
from tests.sim.grants.state import SetTiming
from tests.sim.grants.world import Violation

pytestmark = proves("gateway-10")

COMPONENT_NAMES = {PairLease: "lease", GatewayRights: "gateway_rights", SoleOwnerRecords: "records", Grantor: "grantor"}


def mutated(original, old, new):
    """Return a copy of a class whose module has the one occurrence of ``old`` replaced by ``new``."""
    source = inspect.getsource(sys.modules[original.__module__])
    assert source.count(old) == 1, f"the rule {old!r} has changed"
    module = ModuleType(original.__module__)
    exec(compile(source.replace(old, new), original.__module__, "exec"), module.__dict__)
    return getattr(module, original.__name__)


# ---------------------------------------------------------------------- Histories
def delayed_offer(pair, *, restart=False):
    """An offer arrives after the Active has disarmed the Standby, and the Active is then cut off."""
    pair.network.heartbeat_delays["n1"] = 0.6
    pair.run_for(0.13)
    pair.network.heartbeat_delays.clear()
    pair.counters["web"].is_replicating = False
    if restart:
        pair.kill_guard("n1")
        pair.start_guard("n1", wiped=False)
    pair.wait_until_sole_owner("n1")
    pair.set_cable("n1")
    pair.run_for(8.0)


def active_only_sends(pair):
    pair.set_cable("n1", send_loss=0.0)
    pair.wait_until_active("n2")


def cables_alternate(pair):
    pair.set_cable("n2")
    pair.wait_until_sole_owner("n1")
    pair.set_cable("n1")
    pair.repair_cable("n2")
    pair.run_for(8.0)


def few_echoes_of_the_active_return(pair):
    pair.pass_some_echoes("n1", passing=1, of=4)
    pair.split_network()
    pair.wait_until_active("n2")


def most_echoes_of_the_standby_return(pair):
    pair.pass_some_echoes("n2", passing=7, of=8)
    pair.split_network()
    pair.run_for(8.0)


def different_routers(pair):
    pair.network.router_macs["n2"] = bytes.fromhex("020000000002")
    pair.run_for(2.0)
    pair.split_network()
    pair.run_for(8.0)


def wrong_key(pair):
    pair.has_wrong_key = True
    pair.separate_stores()
    pair.run_for(8.0)


def one_way_filter(pair):
    pair.network.without_heartbeats.add("n2")
    pair.separate_stores()
    pair.run_for(8.0)


def brief_split(pair):
    pair.split_network()
    pair.run_for(4.5)


def former_active_returns_without_leader(pair):
    pair.set_power("n1", on=False)
    pair.wait_until_active("n2")
    pair.separate_stores()
    pair.set_power("n1", on=True)
    pair.run_for(5.0)


def new_owner_loses_power_before_its_writes_end(pair):
    pair.record_seconds["n2"] = pair.token_seconds = 2.0
    pair.set_power("n1", on=False)
    pair.wait_until_active("n2")
    pair.run_for(0.5)
    pair.separate_stores()
    pair.power_cycle("n2")
    pair.set_power("n1", on=True)
    pair.run_for(5.0)


def active_loses_power_while_it_deletes_its_record(pair):
    pair.network.is_router_up = False
    pair.wait_until_sole_owner("n1")
    pair.record_seconds["n1"], pair.network.is_router_up = 5.0, True
    pair.run_for(2.0)
    pair.set_cable("n1")
    pair.power_cycle("n1")
    pair.run_for(8.0)


def replication_fails_before_the_active(pair):
    pair.counters["web"].is_replicating = False
    pair.run_for(1.0)
    pair.assert_writes_are_acknowledged()
    pair.run_for(1.0)
    pair.set_power("n1", on=False)
    pair.run_for(8.0)


def active_without_echoes_loses_its_peer(pair):
    pair.network.without_echoes.add("n1")
    pair.run_for(2.0)
    pair.set_power("n2", on=False)
    pair.run_for(3.0)
    pair.wait_until_active("n1")


def active_is_cut_off(pair):
    pair.counters["web"].is_replicating = False
    pair.network.without_heartbeats.add("n1")
    pair.run_for(0.2)
    pair.set_cable("n1")
    pair.wait_until_active("n2")
    pair.assert_writes_are_acknowledged()


def heartbeats_are_filtered_before_a_cable_breaks(pair):
    pair.network.without_heartbeats |= {"n1", "n2"}
    pair.run_for(7.0)
    pair.set_cable("n1")
    pair.run_for(8.0)


def raise_ttl(pair):
    timing = replace(pair.timing, ttl=9.0)
    for store in pair.leaders():
        store.execute(partial(store.propose, SetTiming(timing)))
    pair.wait_until(lambda: pair.processes["n1"].holder.granted_ttl == timing.ttl)


def only_the_active_learns_of_a_longer_ttl(pair):
    pair.without_grants.add("n2")
    pair.network.without_heartbeats.add("n1")
    raise_ttl(pair)
    pair.set_cable("n1")
    pair.wait_until_active("n2")


def fencing_takes_time(pair):
    pair.fencing_wait = 3.0
    pair.set_power("n1", on=False)
    if pair.wait_until_active("n2") < 5.0 + pair.fencing_wait - 0.2:
        raise Violation("the programs of n1 may still be running")


def former_active_loses_power_during_a_switchover(pair):
    pair.network.is_router_up = False
    pair.wait_until_sole_owner("n1")
    pair.record_seconds["n1"] = 9.0
    pair.move("n1")
    pair.run_for(4.0)
    pair.set_cable("n1")
    pair.power_cycle("n1")
    pair.run_for(4.0)


def forced_node_reboots(pair):
    pair.network.is_router_up = False
    pair.wait_until_sole_owner("n1")
    pair.set_power("n1", on=False)
    pair.run_for(2.5)
    pair.force("n2")
    pair.wait_until_active("n2")
    pair.assert_writes_are_acknowledged()
    pair.separate_stores()
    pair.power_cycle("n2")
    pair.set_power("n1", on=True)
    pair.run_for(5.0)


def leader_returns_the_group_to_a_stale_node(pair):
    """Both nodes reboot after a takeover, and the new owner fails again before the agents compare the replicas."""
    pair.counters["web"].agents_compare = False
    pair.set_power("n1", on=False)
    pair.wait_until_active("n2")
    pair.run_for(1.0)
    pair.power_cycle("n2")
    pair.set_power("n1", on=True)
    pair.wait_until_active("n1")
    pair.run_for(1.0)
    pair.power_cycle("n1")
    pair.wait_until_active("n1")
    pair.run_for(1.0)
    pair.set_power("n2", on=False)
    pair.run_for(8.0)


def split_ends_without_leader(pair):
    pair.allow_two_holders()
    pair.split_network()
    pair.wait_until(lambda: len(pair.active_nodes()) == 2)
    pair.network.repair()
    pair.separate_stores()
    pair.wait_until(lambda: pair.active_nodes() == {"n1"}, 3.0)


TWO_HOLDERS, LOST_WRITE, NO_SERVICE = "S1a", "lost write", "L1"
MUTATIONS = {
    "1-applies-older-heartbeats": (
        PairLease, "heartbeat.seq > self._newest_seqs.get(heartbeat.boot, 0)", "True", delayed_offer, TWO_HOLDERS,
    ),
    "1-applies-an-earlier-boot": (
        PairLease, "quoted_at > self.applied_at", "True", partial(delayed_offer, restart=True), TWO_HOLDERS,
    ),
    "1-applies-stale-heartbeats": (PairLease, "now - quoted_at <= self.ttl", "True", active_only_sends, NO_SERVICE),
    "2-echo-revives-the-lease": (PairLease, " or self.until <= now:", ":", cables_alternate, TWO_HOLDERS),
    "2-one-echo-suffices": (PairLease, "= 8, 4", "= 8, 1", few_echoes_of_the_active_return, TWO_HOLDERS),
    "2-any-router": (PairLease, " or not self.shares_router", "", different_routers, TWO_HOLDERS),
    "3-counts-a-deaf-peer": (PairLease, "is_current or heartbeat.has_lease", "True", active_only_sends, NO_SERVICE),
    "3-ignores-a-peer-with-a-lease": (PairLease, " or heartbeat.has_lease", "", one_way_filter, TWO_HOLDERS),
    "3-ignores-a-wrong-key": (PairLease, "self._restart_silence(now, self.ttl)", "pass", wrong_key, TWO_HOLDERS),
    "4-short-silence": (PairLease, "SILENCE_TTLS = 5", "SILENCE_TTLS = 4", brief_split, TWO_HOLDERS),
    "4-tolerates-lost-echoes": (
        PairLease, "self._echoes_complete_since + self._silence", "0.0", most_echoes_of_the_standby_return, TWO_HOLDERS,
    ),
    "5-ignores-the-peers-record": (
        GatewayRights, "_DISTANT_PAST if self._may_belong_to_peer(group) else ", "",
        former_active_returns_without_leader, TWO_HOLDERS,
    ),
    "5-record-need-not-be-durable": (
        SoleOwnerRecords, "(self.desired, self._certain)", "(self.desired,)",
        new_owner_loses_power_before_its_writes_end, LOST_WRITE,
    ),
    "5-forgets-that-the-peer-is-ahead": (
        GatewayRights, "self.records.superseded.add(group)", "pass",
        leader_returns_the_group_to_a_stale_node, LOST_WRITE,
    ),
    "6-offers-before-the-deletion": (
        GatewayRights, "if group not in self.records.reported:", "if True:",
        active_loses_power_while_it_deletes_its_record, TWO_HOLDERS,
    ),
    "6-offers-without-own-echoes": (
        GatewayRights, " and lease.has_echoes(now)", "", active_without_echoes_loses_its_peer, NO_SERVICE,
    ),
    "6-takes-over-without-an-offer": (
        GatewayRights, " if GroupState.OFFERED in self._peer_state(group))", ")",
        replication_fails_before_the_active, LOST_WRITE,
    ),
    "7-writes-alone-at-once": (
        GatewayRights, "not standalone or self.records.is_durable(group, standalone=True)", "True",
        active_is_cut_off, LOST_WRITE,
    ),
    "7-withdraws-offers-while-deaf": (
        GatewayRights, "if is_deaf and", "if False and", active_only_sends, NO_SERVICE,
    ),
    "7-needs-no-answer": (
        GatewayRights, "answered.seq > self._last_offer_seqs.get(group, 0)", "True", active_is_cut_off, TWO_HOLDERS,
    ),
    "8-stays-armed-beside-a-leader": (
        GatewayRights, "self._is_disarmed = True", "pass", heartbeats_are_filtered_before_a_cable_breaks, TWO_HOLDERS,
    ),
    "8-grant-outlasts-the-confirmed-ttl": (
        Grantor, "guard.confirmed_ttl if", "self.timing.ttl if", only_the_active_learns_of_a_longer_ttl, TWO_HOLDERS,
    ),
    "8-no-fencing-wait": (GatewayRights, "is_alone and waited", "is_alone", fencing_takes_time, "programs"),
    "9-hides-its-record": (
        GatewayRights, "return self.records.reported", "return ()",
        former_active_loses_power_during_a_switchover, TWO_HOLDERS,
    ),
    "9-override-leaves-no-record": (
        GatewayRights, "desired.setdefault(group, False)", "pass", forced_node_reboots, NO_SERVICE,
    ),
    "10-both-keep-the-group": (GatewayRights, "if loses:", "if False:", split_ends_without_leader, NO_SERVICE),
}  # fmt: skip


@pytest.mark.parametrize("name", MUTATIONS)
def test_history_fails_only_without_the_rule(name):
    original, old, new, history, expected = MUTATIONS[name]
    history(GatewayScenario())
    components = GatewayComponents(**{COMPONENT_NAMES[original]: mutated(original, old, new)})
    pair = GatewayScenario(components=components)
    with pytest.raises(Violation, match=expected):
        history(pair)
