"""Test when n1 has a claim against a survivor on n2, and what it remembers of the age of its data."""

import asyncio
from dataclasses import replace

import pytest
from google.protobuf.timestamp_pb2 import Timestamp

from hasys.config import NodeConfig
from hasys.config.state import records
from hasys.lease.assignments import Assignments
from hasys.lease.wire import KeepAlive
from hasys.model.placement_records import GroupRecord, Phase
from hasys.store import service_record
from hasys.store.interfaces import ServiceClaim
from hasys.store.service_record import RECENT_SECONDS, SETTLE_SECONDS, ServiceRecord, ServiceRecorder
from hasys.util import group_state_files
from hasys.util.group_state_files import GroupState
from tests.support.store.backups import config
from tests.support.store.lost_peer import ON_N2, ONLY_ON_N2, build_machine

__all__ = ["config"]

GENERATION = 9


class Node:
    """The recorder of n1, with a clock that the test advances."""

    def __init__(self, config: NodeConfig, record: GroupRecord = ON_N2) -> None:
        self.config, self.machine, self.time = config, build_machine(record), 0.0
        for directory in (config.data_dir, config.run_dir):
            directory.mkdir(parents=True, exist_ok=True)
        service_record.write(config.data_dir, ServiceRecord(GENERATION))
        self.reboot()

    def reboot(self) -> None:
        if saved := service_record.read(self.config.data_dir):
            service_record.write(self.config.data_dir, replace(saved, boot="an earlier one"))
        group_state_files.write(self.config.run_dir, "web", GroupState.INACTIVE)
        self.recorder = ServiceRecorder(self.config, self.machine, lambda: self.time)

    def observe(self, state: str = "idle", *joined: str, has_leader: bool = False) -> None:
        web = (("web", 5),)
        held, retained = web * (state in ("serving", "starting", "failed")), web * (state != "idle")
        states = {"serving": GroupState.SERVING, "frozen": GroupState.SERVING, "failed": GroupState.FAILED}
        group_state_files.write(self.config.run_dir, "web", states.get(state, GroupState.INACTIVE))
        self.recorder.on_keepalive(KeepAlive("demo", "n1", "boot", 1, 1, None, None, held, retained=retained))
        self.recorder.on_heard(joined)
        asyncio.run(self.recorder.update(GENERATION, ["n2"], Assignments({}) if has_leader else None))

    @property
    def claim(self) -> ServiceClaim:
        return self.recorder.claim_against("n2", GENERATION)


def test_service_without_the_peer_counts_until_the_peer_is_heard(config: NodeConfig) -> None:
    node = Node(config)
    node.observe("serving")
    node.reboot()
    node.observe()
    assert (node.claim.served_without_peer, node.claim.holds_data) == (True, False)
    assert not node.recorder.claim_against("n2", GENERATION + 1).served_without_peer
    node.observe("idle", "n2")
    node.reboot()
    assert not node.claim.served_without_peer


def test_active_that_died_and_returns_has_no_claim(config: NodeConfig) -> None:
    node = Node(config)
    node.observe("serving", "n2")
    node.observe("serving")  # It outlives its peer.
    node.reboot()
    node.observe("token")
    assert (node.claim.served_without_peer, node.claim.holds_data, node.claim.has_served) == (False, False, True)


@pytest.mark.parametrize(("state", "counts"), [("idle", False), ("token", True), ("starting", True)])
def test_power_loss_just_after_a_start_cannot_hide_it(config: NodeConfig, state: str, counts: bool) -> None:
    node = Node(config)
    node.observe(state)
    assert not node.claim.served_without_peer
    node.reboot()
    assert node.claim.served_without_peer == counts


@pytest.mark.parametrize(("state", "counts"), [("token", False), ("starting", True)])
def test_orderly_shutdown_proves_that_a_token_was_not_used(config: NodeConfig, state: str, counts: bool) -> None:
    node = Node(config)
    node.observe(state)
    node.recorder.close()
    node.reboot()
    assert node.claim.served_without_peer == counts


@pytest.mark.parametrize(("state", "is_dated"), [("starting", True), ("frozen", False)])
def test_group_that_starts_just_before_the_store_exits_has_a_date(config, state: str, is_dated: bool) -> None:
    node = Node(config)
    node.observe(state)
    group_state_files.write(config.run_dir, "web", GroupState.SERVING)
    node.recorder.close()
    node.reboot()
    assert bool(node.claim.data_time) == is_dated


@pytest.mark.parametrize("last_update", ["starting", "token"])
def test_first_greeting_after_a_start_reports_it(config: NodeConfig, last_update: str) -> None:
    node = Node(config)
    node.observe(last_update)
    node.recorder.on_keepalive(KeepAlive("demo", "n1", "boot", 1, 2, None, None, (("web", 5),)))
    assert (node.claim.data_time, node.claim.has_served) == (0, False)
    group_state_files.write(config.run_dir, "web", GroupState.SERVING)
    assert node.claim.data_time
    assert (node.claim.has_served, node.claim.holds_data, node.claim.held) == (True, True, {"web": 5})


def test_late_report_of_the_guard_does_not_lower_the_epoch_of_a_start(config: NodeConfig) -> None:
    node = Node(config)
    node.observe("starting")
    node.recorder.on_keepalive(KeepAlive("demo", "n1", "boot", 1, 2, None, None, (("web", 4),)))
    group_state_files.write(config.run_dir, "web", GroupState.SERVING)
    assert node.claim.held == {"web": 5}


def test_failed_group_may_have_writes_but_does_not_count_as_used(config: NodeConfig) -> None:
    node = Node(config)
    node.observe("failed")
    assert (node.claim.served_without_peer, node.claim.is_unused, node.claim.data_time) == (True, True, 0)


@pytest.mark.parametrize(("confirmed_after", "competes"), [(-60, True), (0, False), (60, False)])
def test_service_after_a_wrong_confirmation_counts_after_a_reboot(
    config: NodeConfig, confirmed_after: int, competes: bool
) -> None:
    node = Node(config)
    node.observe("serving", "n2")
    node.reboot()
    assert node.claim.may_outdate(node.claim.data_time + confirmed_after, is_survivor_unused=False) == competes
    assert not node.claim.may_outdate(0, is_survivor_unused=False), "an earlier version sends no time"
    assert node.recorder.claim_against("n2", GENERATION + 1).generation_time >= node.claim.data_time


def test_side_that_yields_dates_its_data_back_to_the_last_time_in_sync(config: NodeConfig, monkeypatch) -> None:
    node = Node(config, replace(ON_N2, phase=Phase.RUNNING))
    monkeypatch.setattr(service_record, "now", lambda: Timestamp(seconds=1000 + int(node.time)))
    node.time = 100.0
    node.observe("idle", "n2", has_leader=True)
    node.reboot()
    node.time = 200.0
    node.observe("serving")
    assert node.claim.data_time == 1200
    service_record.fall_back_to_shared_times(config.data_dir)
    node.reboot()
    assert node.claim.data_time == 1100


def test_newest_group_does_not_hide_older_ones(config: NodeConfig) -> None:
    node = Node(config)
    service_record.write(config.data_dir, ServiceRecord(GENERATION, data_times={"db": 900, "mail": 899, "files": 100}))
    node.reboot()
    assert (node.claim.data_time, node.claim.older_data_times) == (900, {"files": 100, "web": 0})


def test_frozen_group_counts_only_for_a_moment(config: NodeConfig) -> None:
    node = Node(config)
    node.observe("serving", "n2")
    node.observe("frozen")
    assert (node.claim.holds_data, node.claim.held) == (True, {"web": 5})
    node.time += RECENT_SECONDS
    node.observe("frozen")
    assert (node.claim.holds_data, node.claim.held) == (False, {})


def test_node_without_a_record_competes_until_it_hears_its_peer(config: NodeConfig) -> None:
    node = Node(config)
    records.remove(config.data_dir / service_record.FILE_NAME)
    node.reboot()
    assert node.claim.served_without_peer
    node.observe("idle", "n2")
    assert not node.claim.served_without_peer


@pytest.mark.parametrize(("record", "is_unused"), [(ON_N2, True), (ONLY_ON_N2, False)])
def test_complete_replica_is_unused_until_it_serves(config: NodeConfig, record: GroupRecord, is_unused: bool) -> None:
    node = Node(config, record)
    node.observe("starting")
    assert node.claim.is_unused == is_unused
    node.observe("serving")
    assert not node.claim.is_unused


@pytest.mark.parametrize(
    ("record", "phase", "has_leader", "is_current"),
    [
        (ON_N2, Phase.RUNNING, True, True),
        (ON_N2, Phase.RUNNING, False, False),
        (ON_N2, Phase.BLOCKED, True, False),
        (ONLY_ON_N2, Phase.RUNNING, True, False),
    ],
)
def test_standby_is_current_only_while_it_follows_a_running_active(
    config: NodeConfig, record: GroupRecord, phase: Phase, has_leader: bool, is_current: bool
) -> None:
    node = Node(config, replace(record, phase=phase))
    node.observe(has_leader=has_leader)
    assert not node.claim.data_time
    node.time += SETTLE_SECONDS
    node.observe(has_leader=has_leader)
    node.reboot()
    assert bool(node.claim.data_time) == is_current
