"""Test every kind of replicated data against every operation that must know which nodes have it."""

from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import cast

import pytest

from hasys.api.schema.data_holders import has_current_replicas, holders_of
from hasys.api.schema.kinds import RESOURCES, Ref, copy_object, unwrap_resource
from hasys.api.schema.quorum_mode_restrictions import check_two_node_replication
from hasys.cli.output import site_takeover_forecast
from hasys.config import Member, NodeConfig
from hasys.config.replacement_request import Replacement
from hasys.features.protect.workflow.unprotect import describe_group
from hasys.model.cluster_view import ClusterView, Group, Operation, OperationType
from hasys.model.data_holders import DataHolders
from hasys.model.errors import Refused
from hasys.model.placement_records import RECOVERY_JUMP, Assignment, GroupRecord, Phase
from hasys.placement import node_selection, replicated_data
from hasys.placement.replicated_data.base import ReplicatedData
from hasys.store import peer_replacement
from hasys.store.backup_restore import Backup, prepare_restored_state
from hasys.store.leader.directory_replica_status import replica_views
from hasys.store.sites import switchover
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.membership import replacement
from hasys.workflows.membership.group_nodes import GroupObjects, check_can_lose_node
from tests.support.messages import has_message
from tests.support.placement.decisions import decide
from tests.support.store.replicated_data import (
    DATA_KINDS,
    AddData,
    add_database,
    add_promotable,
    add_unrecorded_volume,
    add_volume,
    store_resource,
)
from tests.support.store.two_sites import GROUP, NOW, SITES, TwoSites

WITHOUT_REPLICAS = {
    "Application", "Command", "ConfigFile", "Database", "Delay", "DnsName", "LoadBalancer", "NetbiosName", "Pooler",
    "ScheduledJobs", "Share", "SharedDisk", "SystemdUnit", "VirtualIP",
}  # fmt: skip


@pytest.fixture(autouse=True)
def no_local_files(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(site_takeover_forecast, "read_lag", lambda *_: None)
    monkeypatch.setattr(
        site_takeover_forecast, "_inspect_database", lambda *_: site_takeover_forecast.LocalReplicaState()
    )


def build(add: AddData, standby: str, *, is_current: bool) -> TwoSites:
    """Return a store whose group runs on n1. The Standby has the higher priority, which must never decide."""
    sites = TwoSites(standby, "n1")
    add(sites, standby, is_current)
    return sites


def config_of(node: str) -> NodeConfig:
    member = Member(node, "Voter", ("127.0.0.1",), 1, 2, 3, site=SITES[node])
    return cast(NodeConfig, SimpleNamespace(name=node, me=member, cluster_id="", data_dir=Path("/unused")))


def objects_of(sites: TwoSites) -> GroupObjects:
    resources = map(unwrap_resource, sites.machine.members_of("db").values())
    return GroupObjects(sites.stored(GROUP).group, list(filter(None, resources)))


def place(sites: TwoSites, *operations: Operation) -> GroupRecord:
    return decide(sites.view(*operations), NOW).groups.get("db", sites.record)


def can_start(sites: TwoSites, node: str) -> bool:
    view = sites.view()
    return not node_selection.find_obstacle(node, view.groups["db"], view)


def recover_site(sites: TwoSites) -> str:
    """Let dr1 take over from the lost first site, and return the forecast."""
    (forecast,) = site_takeover_forecast.forecast_takeover(sites.machine, config_of("dr1"))
    sites.take_over("dr1", planned=False, without=() if forecast.local_is_usable else ("db",))
    sites.lost = {"n1", "n2"}
    return forecast.text


def restore(sites: TwoSites) -> None:
    sites.load(prepare_restored_state(Backup(api.BackupHeader(), sites.machine.snapshot()), config_of("n1")))


def explain_refused_removal(sites: TwoSites, node: str) -> str:
    try:
        check_can_lose_node(objects_of(sites), node)
    except Refused as refusal:
        return str(refusal)
    return ""


def unprotect(sites: TwoSites) -> str:
    """Return the node that gets the service, or the refusal."""
    try:
        return describe_group(sites.stored(GROUP).group, list(sites.machine.members_of("db").values())).handback.holder
    except Refused as refusal:
        return str(refusal)


# ---------------------------------------------------------------- the operations
def site_recovery(add: AddData) -> None:
    sites = build(add, "dr1", is_current=True)
    forecast = recover_site(sites)
    assert place(sites).assignment.node == "dr1"
    assert forecast != site_takeover_forecast.STARTS_HERE, "the forecast must say what is lost"
    sites.lost.clear()
    assert add is add_volume or not can_start(sites, "n1"), "only DRBD compares its replicas itself"


def site_recovery_from_outdated_replica(add: AddData) -> None:
    sites = build(add, "dr1", is_current=False)
    forecast = recover_site(sites)
    outcome = "unknown_loss" if place(sites).assignment.node else "does_not_start"
    assert has_message(forecast, f"takeover_forecast.{outcome}")


def site_move(add: AddData) -> None:
    sites = build(add, "dr1", is_current=True)
    assert sites.apply(*switchover.build_destination_writes(sites.machine, "busan", sites.view())).done
    assert sites.record.destination == "dr1"
    sites.stop()
    assert not list(switchover.list_blockers("busan", sites.view(), groups_run=False))
    sites.take_over("dr1", planned=True)
    assert place(sites).assignment.node == "dr1"


def site_move_to_outdated_replica(add: AddData) -> None:
    sites = build(add, "dr1", is_current=False)
    assert list(switchover.list_blockers("busan", sites.view(), groups_run=True, prepared=True))
    sites.stop()
    assert list(switchover.list_blockers("busan", sites.view(), groups_run=False))


def site_move_of_paused_group(add: AddData) -> None:
    sites = TwoSites("n1", "dr1", "dr2")
    add(sites, "dr2", True)
    sites.change(paused=True)
    sites.stop()
    sites.take_over("dr1", planned=True)
    assert place(sites).assignment.node == "dr2"


def restore_of_backup(add: AddData) -> None:
    sites = build(add, "n2", is_current=True)
    restore(sites)
    assert add is add_volume or place(sites).phase is Phase.BLOCKED, "only DRBD compares its replicas itself"
    assert has_message(explain_refused_removal(sites, "n2"), "group_nodes.replicas_unknown")


def node_removal(add: AddData) -> None:
    """The removal from a group and the removal of a member make the same check."""
    sites, redundant = build(add, "n2", is_current=False), build(add, "n2", is_current=True)
    redundant.stop(for_move=False)
    assert has_message(explain_refused_removal(sites, "n1"), "group_nodes.only_current_replica")
    assert explain_refused_removal(sites, "n2") == explain_refused_removal(redundant, "n1") == ""


def member_replacement(add: AddData) -> None:
    for is_current in (True, False):
        objects = objects_of(build(add, "n2", is_current=is_current))
        view = api.GroupView(nodes={"n1": "Active", "n2": "Standby"})
        for resource in objects.resources:
            if isinstance(resource, pb.ReplicatedDirectory):
                view.resources.add(name=resource.metadata.name, copies=replica_views(objects.group, resource, None))
        assert any(replacement._find_obstacles(objects, view, "n2", is_remote=False)) is not is_current


def replacement_of_lost_peer(add: AddData) -> None:
    sites = build(add, "n2", is_current=False)
    if add is add_promotable:
        faults = check_two_node_replication(sites.machine.members_of("db").values(), sites.machine, "safe")
        assert has_message(next(faults).message, "validation.promotable_needs_witness")
        return
    assert list(peer_replacement.find_groups_at_risk(sites.machine, "n2", "n1", ())) == ["db"]
    sites.load(peer_replacement.build_state(sites.machine, config_of("n2"), Replacement(config_of("n1").me, 1)))
    assert (can_start(sites, "n1"), can_start(sites, "n2")) == (False, True)


def unprotect_after_failed_move(add: AddData) -> None:
    sites = build(add, "n2", is_current=True)
    sites.change(assignment=Assignment("n2", 4), phase=Phase.FAILED)
    assert unprotect(sites) == "n1" or has_message(unprotect(sites), "unprotect.disk", node="n1")


def unprotect_after_restore(add: AddData) -> None:
    sites = build(add, "n2", is_current=False)
    restore(sites)
    assert has_message(unprotect(sites), "unprotect.holder_unknown")


def forced_failover(add: AddData) -> None:
    failover = Operation("op", OperationType.FAILOVER, group="db", node="n2")
    assert place(build(add, "n2", is_current=True), failover).assignment.node == "n2"
    sites = build(add, "n2", is_current=False)
    assert place(sites, failover).assignment.node == "n1"
    sites.write(forced := place(sites, replace(failover, accept_loss=True)))
    assert forced.assignment.node == "n2"
    assert can_start(sites, "n2") or forced.loss_accepted_epoch == forced.assignment.epoch


OPERATIONS = (
    site_recovery, site_recovery_from_outdated_replica, site_move, site_move_to_outdated_replica,
    site_move_of_paused_group, restore_of_backup, node_removal, member_replacement, replacement_of_lost_peer,
    unprotect_after_failed_move, unprotect_after_restore, forced_failover,
)  # fmt: skip


@pytest.mark.parametrize("operation", OPERATIONS)
@pytest.mark.parametrize("kind", DATA_KINDS)
def test_operation_knows_who_has_the_data(kind: str, operation: Callable[[AddData], None]) -> None:
    operation(DATA_KINDS[kind])


def test_every_kind_of_resource_is_in_the_table_or_has_no_replicas() -> None:
    assert RESOURCES.keys() - WITHOUT_REPLICAS == DATA_KINDS.keys()
    assert not any(RESOURCES[kind].has_replicas for kind in WITHOUT_REPLICAS)


# ---------------------------------------------------------------- a new kind
def add_invented(sites: TwoSites, standby: str, is_current: bool) -> None:
    """Add a Delay whose message lists the nodes that have its data, the primary first."""
    status = {"message": " ".join([sites.record.assignment.node, *[standby] * is_current])}
    store_resource(sites, pb.Object(delay={"metadata": {"name": "queue", "group": "db"}, "status": status}))


class Invented(ReplicatedData):
    @staticmethod
    def list_names(group: Group) -> list[str]:
        return [resource.name for resource in group.resources if resource.kind == "Delay"]

    def _read_holders(self) -> DataHolders:
        nodes = next(resource.message.split() for resource in self.group.resources if resource.name == self.name)
        return DataHolders(True, next(iter(nodes), ""), tuple(nodes))

    def explain_loss(self, node: str, view: ClusterView) -> str:
        return "" if self.is_in_sync(node) else "its queue is outdated"

    def forced_to(self, record: GroupRecord, node: str, view: ClusterView) -> GroupRecord:
        return replace(record, loss_accepted_epoch=record.assignment.epoch + 1)

    def reset_status(self, status: pb.ResourceStatus, source: str) -> None:
        status.message = source


@pytest.mark.parametrize("operation", OPERATIONS)
def test_new_kind_needs_an_adapter_and_nothing_else(
    operation: Callable[[AddData], None], monkeypatch: pytest.MonkeyPatch
) -> None:
    with pytest.raises(AssertionError):
        operation(add_invented)
    monkeypatch.setattr(replicated_data, "ADAPTERS", (*replicated_data.ADAPTERS, Invented))
    operation(add_invented)


# ---------------------------------------------------------------- single kinds
SERVER = Ref("OcfResource", "db", "server")


def change_instance(sites: TwoSites, node: str, **fields: object) -> None:
    obj = copy_object(sites.stored(SERVER))
    for name, value in fields.items():
        setattr(obj.ocf_resource.status.promotion.instances[node], name, value)
    store_resource(sites, obj)


def test_recovered_instance_applies_what_it_received_and_survives_a_restart() -> None:
    sites = build(add_promotable, "dr1", is_current=True)
    forecast = recover_site(sites)
    assert has_message(forecast, "takeover_forecast.unknown_lag")
    assert has_message(forecast, "takeover_forecast.overwrites_others", names="server")
    demotion = sites.stored(SERVER).ocf_resource.status.promotion.notifications[0]
    assert (demotion.type, demotion.operation, demotion.node) == ("post", "demote", "n1")
    change_instance(sites, "dr1", data="Restarted")
    assert place(sites).assignment.node == "dr1"


def test_site_move_waits_until_a_lagging_instance_has_the_last_writes() -> None:
    def explain_wait() -> str:
        return next(switchover.list_blockers("busan", sites.view(), groups_run=False), "")

    sites = build(add_promotable, "dr1", is_current=True)
    sites.stop()
    demoted = copy_object(sites.stored(SERVER))
    demoted.ocf_resource.status.promotion.promoted = False
    demoted.ocf_resource.status.promotion.notifications.add(sequence=1, type="post", operation="demote", node="n1")
    store_resource(sites, demoted)
    assert has_message(explain_wait(), "promotable.still_applying", node="n1")
    change_instance(sites, "dr1", handled=1)
    assert explain_wait() == ""
    change_instance(sites, "dr1", data="Outdated")
    assert has_message(explain_wait(), "promotable.outdated", names="n1")


def test_instance_that_never_followed_a_primary_is_not_recovered() -> None:
    sites = build(add_promotable, "dr1", is_current=True)
    change_instance(sites, "dr1", data="Restarted", term=0)
    assert has_message(recover_site(sites), "takeover_forecast.replica_outdated", group="db", node="dr1")
    assert has_message(place(sites).reason, "placement.choice_overwrites_others")


def test_status_does_not_guess_the_newest_instance_from_a_backup() -> None:
    sites = build(add_promotable, "n2", is_current=False)
    restore(sites)
    assert has_message(place(sites).reason, "placement.choice_overwrites_others", group="db")


def test_volume_without_a_record_counts_as_data() -> None:
    sites = TwoSites("n1", "n2", "dr1")
    add_unrecorded_volume(sites)
    assert explain_refused_removal(sites, "n2") == ""
    sites.stop(for_move=False)
    assert has_message(explain_refused_removal(sites, "n1"), "group_nodes.replicas_unknown")
    assert has_message(recover_site(sites), "takeover_forecast.unknown_lag")


def test_unprotect_accepts_a_primary_that_its_own_stop_has_ended() -> None:
    sites = build(add_promotable, "n2", is_current=True)
    sites.stop(for_move=False)
    change_instance(sites, "n1", data="Restarted")
    plan = describe_group(sites.stored(GROUP).group, [sites.stored(SERVER)])
    assert (plan.handback.holder, plan.abandoned) == ("n1", [SERVER])


def test_unprotect_accepts_directories_that_were_added_after_a_restore_and_never_started() -> None:
    sites = TwoSites("n2", "n1")
    directory = pb.ReplicatedDirectory(metadata={"name": "files", "group": "db"}, spec={"first_copy": "n1"})
    directory.status.copies["n1"].directory.files = True
    store_resource(sites, pb.Object(replicated_directory=directory))
    sites.change(assignment=Assignment(epoch=RECOVERY_JUMP + 1, stopped=True, cause="hasys unprotect"))
    assert unprotect(sites) == "n1"


def test_unprotect_ignores_the_record_of_a_deleted_database() -> None:
    sites = build(add_database, "n2", is_current=True)
    sites.change(assignment=Assignment("n2", 4))
    assert describe_group(sites.stored(GROUP).group, []).handback.holder == "n2"


@pytest.mark.parametrize("is_current", [True, False])
@pytest.mark.parametrize("kind", DATA_KINDS)
def test_stored_objects_give_the_answer_of_the_adapter(kind: str, is_current: bool) -> None:
    objects = objects_of(build(DATA_KINDS[kind], "n2", is_current=is_current))
    ((name, adapter),) = objects.data.items()
    (resource,) = (item for item in objects.resources if item.metadata.name == name)
    assert holders_of(objects.group, resource) == adapter.holders
    assert adapter.holders.has_latest_data("n2", ("n1", "n2")) is is_current
    assert has_current_replicas(objects.group, objects.resources, "n2") is is_current
    assert adapter.has_caught_up("n2", is_remote=False) is is_current


def test_recreated_volume_does_not_inherit_the_holders() -> None:
    objects = objects_of(build(add_volume, "n2", is_current=False))
    (volume,) = (item for item in objects.resources if item.metadata.name == "disk")
    recreated = GroupObjects(objects.group, [pb.ReplicatedVolume(metadata={"name": "disk", "group": "db", "uid": "x"})])
    assert not holders_of(objects.group, volume).is_in_sync("n2")
    assert holders_of(recreated.group, recreated.resources[0]).is_in_sync("n2")
    assert recreated.data["disk"].is_in_sync("n2")
