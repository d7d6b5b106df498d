"""Test which requests begin, redirect or undo a policy change, and what the leader writes and reports meanwhile."""

from dataclasses import replace
from types import SimpleNamespace
from typing import cast

import pytest

from hasys.api.client.caller_certificate_identity import NODE, Caller
from hasys.api.schema.cluster_timing import complete_timing
from hasys.api.schema.errors import Invalid
from hasys.api.schema.kinds import Ref, copy_object
from hasys.api.schema.protobuf_time_conversion import detection_to_proto, timing_of
from hasys.api.schema.quorum_mode_restrictions import check_two_node_replication
from hasys.api.server.agent_reports import plan_report_mutations
from hasys.api.server.policy_change_requests import PolicyChangePlanner
from hasys.api.server.ttl_changes import add_ttl_change
from hasys.config import Member, NodeConfig
from hasys.config.policy_mode import Mode
from hasys.lease.policy_change import LEASES_MODE, MAJORITY_MODE, SAFE_MODE, TOKENS_MODE, PolicyRecord
from hasys.model.detection import Detection
from hasys.model.errors import Refused
from hasys.model.timing import PROFILES
from hasys.store import cluster_policy
from hasys.store.policy_record_conversion import policy_record_of
from hasys.v1 import objects_pb2 as pb
from hasys.v1.api_pb2 import ReportRequest
from hasys.v1.store_pb2 import Mutation
from tests.support.messages import has_message, pattern
from tests.support.store.builders import CommandLog, group

N1, N2, N3 = (Member(f"n{i}", "Voter", (f"10.0.0.{i}",)) for i in (1, 2, 3))
WITNESS, OBSERVER = Member("w", "Witness", ("10.0.0.8",)), Member("o", "Observer", ("10.0.0.9",))
ARBITER = Mode("arbiter", settings={"arbiter": "/dev/a"})


def log_with(record: PolicyRecord) -> CommandLog:
    log = CommandLog()
    log.must_put(pb.Object(cluster=pb.Cluster(metadata=pb.Metadata(name="c"))))
    assert log.apply(cluster_policy.write_record(log.machine, record)).done
    return log


def planner(state: PolicyRecord | CommandLog, *members: Member, learners: tuple[str, ...] = ()) -> PolicyChangePlanner:
    config = cast(
        NodeConfig,
        SimpleNamespace(
            initial_policy="", policy_step=(0, 0), etcd=None, me=N1, initial_cluster_timing=lambda: PROFILES["default"]
        ),
    )
    return PolicyChangePlanner(
        config, (log_with(state) if isinstance(state, PolicyRecord) else state).machine, members, learners
    )


def test_two_nodes_accept_one_voter_at_a_time_and_nothing_else() -> None:
    pair = planner(PolicyRecord(ARBITER), N1, N2)
    for member in (OBSERVER, replace(N3, site="busan")):
        with pytest.raises(Refused, match=pattern("api.two_nodes_need_third_voter")):
            pair.add(member)
    with pytest.raises(Refused, match=pattern("member_workflow.two_node_policy")):
        pair.remove("n2", None)
    record = pair.add(WITNESS)
    assert planner(record, N1, N2).add(WITNESS) == record
    joining = planner(record, N1, N2, WITNESS)
    for request in (lambda: joining.add(N3), lambda: joining.remove("n2", None), lambda: joining.set_policy(SAFE_MODE)):
        with pytest.raises(Refused, match=pattern("api.policy_change_in_progress")):
            request()
    assert joining.remove("w", None) == joining.undo() == replace(record, target=ARBITER)


@pytest.mark.parametrize(
    ("members", "name", "gets_policy"),
    [
        ((N1, N2, WITNESS), "w", True),
        ((N1, N2, N3), "n1", True),
        ((N1, N2, WITNESS), "n2", False),
        ((N1, N2, N3, WITNESS), "w", False),
        ((N1, N2, WITNESS, OBSERVER), "w", False),
    ],
)
def test_removal_gives_a_policy_only_to_two_servers(members: tuple[Member, ...], name: str, gets_policy: bool) -> None:
    record = planner(PolicyRecord(MAJORITY_MODE), *members).remove(name, None)
    assert (record is not None and record.target == SAFE_MODE) == gets_policy


def test_removal_cannot_be_undone_once_the_member_has_left() -> None:
    record = PolicyRecord(TOKENS_MODE, 2, LEASES_MODE, SAFE_MODE, MAJORITY_MODE, "w")
    assert planner(record, N1, N2, WITNESS).undo().target == MAJORITY_MODE
    with pytest.raises(Refused, match=pattern("api.third_voter_has_left")):
        planner(record, N1, N2).undo()
    assert not has_message(cluster_policy.describe_change(record, (N1, N2), ()), "policy_change.undo_advice")


@pytest.mark.parametrize(
    "mode",
    [
        Mode(),
        Mode("other"),
        Mode("safe", "tokens"),
        Mode("arbiter"),
        Mode("arbiter", settings={"arbiter": "relative"}),
        Mode("safe", settings={"dataDir": "/tmp"}),
        Mode("gateway", settings={"router": "10.0.0.2"}),
    ],
    ids=repr,
)
def test_invalid_policy_is_refused(mode: Mode) -> None:
    with pytest.raises(Invalid):
        planner(PolicyRecord(Mode("alone-allowed")), N1, N2).set_policy(mode)


def test_present_policy_changes_nothing_and_three_members_have_none() -> None:
    record = PolicyRecord(ARBITER, 4)
    assert planner(record, N1, N2).set_policy(Mode("arbiter")) == planner(record, N1, N2).set_policy(ARBITER) == record
    with pytest.raises(Refused, match=pattern("api.policy_needs_two_nodes")):
        planner(PolicyRecord(MAJORITY_MODE), N1, N2, WITNESS).set_policy(SAFE_MODE)


def test_leader_transfers_the_in_sync_set_only_between_the_modes_without_a_policy() -> None:
    log = log_with(PolicyRecord(MAJORITY_MODE))
    log.must_put(group("web", "n1", "n2"))
    log.assign(node="n1", epoch=1)
    stored = copy_object(log.stored(Ref("Group", "", "web")))
    stored.group.status.directories.MergeFrom(pb.CopySet(writer="n1", generation=5, kept=True))
    assert log.apply(Mutation(put_status=stored)).done

    def transfer(mode: Mode, previous: Mode) -> tuple[bool, int]:
        log.apply(*cluster_policy.transfer_replica_records(log.machine, PolicyRecord(mode, 1, previous)))
        directories = log.stored(Ref("Group", "", "web")).group.status.directories
        return directories.kept, directories.generation

    assert transfer(LEASES_MODE, TOKENS_MODE) == (True, 5)
    assert transfer(MAJORITY_MODE, LEASES_MODE) == (False, 6)
    assert transfer(TOKENS_MODE, LEASES_MODE) == (False, 6)
    assert transfer(LEASES_MODE, MAJORITY_MODE) == (True, 7)


def test_leader_gives_the_record_of_a_volume_to_its_primary() -> None:
    log = log_with(PolicyRecord(MAJORITY_MODE))
    log.must_put(group("web", "n1", "n2"), pb.Object(replicated_volume={"metadata": {"name": "v", "group": "web"}}))
    log.assign(node="n1", epoch=1)
    stored = copy_object(log.stored(Ref("Group", "", "web")))
    stored.group.status.copies["v"].primary = "n1"
    assert log.apply(Mutation(put_status=stored)).done
    log.apply(*cluster_policy.transfer_replica_records(log.machine, PolicyRecord(LEASES_MODE, 1, MAJORITY_MODE)))
    assert log.stored(Ref("Group", "", "web")).group.status.copies["v"].owner == "n1"


def role_command(standby: str = "follow", *, needs_active: bool = True) -> pb.Object:
    step = pb.CommandStep(metadata=pb.Metadata(name="notify", group="web"))
    step.spec.standby.command.append(standby)
    step.spec.standby_needs_active = needs_active
    return pb.Object(command=step)


def log_with_replica_command(record: PolicyRecord) -> CommandLog:
    log = log_with(record)
    log.must_put(group("web", "n1", "n2"), role_command())
    return log


@pytest.mark.parametrize("policy", ["", "safe", "arbiter", "gateway", "alone-allowed"])
def test_new_replica_command_is_refused_only_under_safe(policy: str) -> None:
    log = CommandLog()
    harmless = [role_command("true"), role_command(needs_active=False)]
    assert not [*check_two_node_replication(harmless, log.machine, policy)]
    for stored in (group("web", "n1", "n2"), *harmless):
        log.must_put(stored)
        faults = check_two_node_replication([role_command()], log.machine, policy)
        assert any(has_message(f.message, "validation.replica_command_with_safe") for f in faults) == (policy == "safe")


@pytest.mark.parametrize(
    "record", [PolicyRecord(ARBITER), PolicyRecord(SAFE_MODE, 2, ARBITER, Mode("alone-allowed"), ARBITER)]
)
def test_change_to_safe_is_refused_with_a_replica_command(record: PolicyRecord) -> None:
    pair = planner(log_with_replica_command(record), N1, N2)
    with pytest.raises(Refused, match=pattern("validation.replica_command_with_safe")):
        pair.set_policy(SAFE_MODE)
    assert pair.set_policy(Mode("alone-allowed")).target == Mode("alone-allowed")


@pytest.mark.parametrize("addresses", [["192.0.2.1"], ["192.0.2.1", "198.51.100.1"]])
def test_drbd_under_arbiter_needs_two_networks_unless_it_is_already_set_up(addresses: list[str]) -> None:
    log, volume = (
        log_with(PolicyRecord(SAFE_MODE)),
        pb.Object(replicated_volume={"metadata": {"name": "v", "group": "web"}}),
    )
    log.must_put(
        pb.Object(node={"metadata": {"name": "n1"}, "spec": {"addresses": addresses}}), group("web", "n1", "n2")
    )
    assert bool([*check_two_node_replication([volume], log.machine, "arbiter")]) == (len(addresses) == 1)
    log.must_put(volume)
    assert not [*check_two_node_replication([volume], log.machine, "arbiter")]
    if len(addresses) == 1:
        with pytest.raises(Refused, match=pattern("validation.volume_needs_two_networks")):
            planner(log, N1, N2).set_policy(ARBITER)
    else:
        assert planner(log, N1, N2).set_policy(ARBITER).target == replace(ARBITER, ttl=1)


def test_third_voter_stays_while_a_group_with_a_replica_command_runs() -> None:
    log = log_with_replica_command(PolicyRecord(MAJORITY_MODE))
    with pytest.raises(Refused, match=pattern("api.removal_endangers_replica", group="web")):
        planner(log, N1, N2, WITNESS).remove("w", None)
    assert log.assign(stopped=True, epoch=1).done
    removal = planner(log, N1, N2, WITNESS).remove("w", None)
    assert removal is not None
    assert removal.target == SAFE_MODE


def test_replica_command_blocks_no_recovery() -> None:
    log = log_with_replica_command(PolicyRecord(SAFE_MODE))
    assert not [*check_two_node_replication([role_command("corrected")], log.machine, "safe")]
    assert planner(log, N1, N2).set_policy(SAFE_MODE) == PolicyRecord(SAFE_MODE)
    joining = log_with_replica_command(planner(log, N1, N2).add(WITNESS))
    assert planner(joining, N1, N2, WITNESS).undo().target == SAFE_MODE


def test_policy_changes_without_the_peer_only_if_that_is_confirmed_to_be_off() -> None:
    log = log_with(PolicyRecord(ARBITER))
    with pytest.raises(Refused, match=pattern("api.policy_needs_two_nodes")):
        planner(log, N1, N2, learners=("n2",)).set_policy(SAFE_MODE)
    peer = pb.Object(node=pb.Node(metadata={"name": "n2"}, status={"fence_confirmed": True}))
    log.must_put(peer)
    assert log.apply(Mutation(put_status=peer)).done
    assert planner(log, N1, N2, learners=("n2",)).set_policy(SAFE_MODE).target == SAFE_MODE


# ---------------------------------------------------------------------- Changes of the detection time


def apply(log: CommandLog, detection: Detection | None = None, profile: str = "default") -> PolicyRecord:
    stored = log.machine.cluster()
    record = policy_record_of(stored)
    assert stored is not None
    assert record is not None
    spec = pb.ClusterSpec(profile=profile, detection=detection_to_proto(detection))
    obj = pb.Object(cluster=pb.Cluster(metadata=pb.Metadata(name="c"), spec=spec))
    complete_timing(obj.cluster, stored, record.lasting_mode.policy)
    put = Mutation(put_spec=obj, expect_version=stored.metadata.resource_version)
    assert log.apply(*add_ttl_change([put], [obj], log.machine, record, PROFILES["default"])).done
    result = log.machine.cluster()
    assert result is not None
    assert timing_of(result.spec) == timing_of(obj.cluster.spec)
    return policy_record_of(result) or record


@pytest.mark.parametrize(("mode", "ttl"), [(ARBITER, 4), (Mode("alone-allowed"), 2)])
def test_detection_becomes_the_target_and_can_be_taken_back(mode: Mode, ttl: float) -> None:
    log = log_with(PolicyRecord(mode))
    assert apply(log).target is None
    assert apply(log, Detection(2, 10)).target == replace(mode, ttl=ttl)
    assert apply(log).target == mode


@pytest.mark.parametrize("mode", [MAJORITY_MODE, SAFE_MODE, Mode("gateway"), replace(ARBITER, ttl=4)])
def test_no_steps_are_taken_if_none_are_needed(mode: Mode) -> None:
    assert apply(log_with(PolicyRecord(mode)), Detection(2, 10)) == PolicyRecord(mode)


def test_second_change_is_derived_for_the_target_while_the_cluster_passes_through_safe() -> None:
    record = PolicyRecord(SAFE_MODE, 2, target=replace(ARBITER, ttl=4), origin=ARBITER)
    assert apply(log_with(record), Detection(3, 10)).target == replace(ARBITER, ttl=6)


def test_detection_that_cannot_take_effect_is_refused() -> None:
    record = PolicyRecord(ARBITER).aim_at(MAJORITY_MODE, "w")
    log = log_with(record)
    with pytest.raises(Invalid) as refused:
        apply(log, Detection(2, 10))
    assert has_message(refused.value.faults[0].message, "detection.member_changing")
    assert apply(log, profile="wan") == record


def test_manifest_from_before_the_upgrade_does_not_change_the_takeover_time() -> None:
    log = log_with(PolicyRecord(ARBITER))
    log.must_put(pb.Object(cluster=pb.Cluster(metadata=pb.Metadata(name="c"), spec=pb.ClusterSpec(profile="wan"))))
    assert apply(log, profile="wan").target is None


def test_new_policy_gets_the_ttl_in_effect_whatever_the_request_says() -> None:
    log = log_with(PolicyRecord(SAFE_MODE))
    apply(log, profile="wan")
    assert planner(log, N1, N2).set_policy(replace(ARBITER, ttl=0.01)).target == replace(ARBITER, ttl=5)
    log = log_with(PolicyRecord(replace(ARBITER, ttl=3)))
    assert planner(log, N1, N2).set_policy(Mode("alone-allowed")).target == Mode("alone-allowed", ttl=3)
    assert planner(log, N1, N2).set_policy(SAFE_MODE).target == SAFE_MODE


def test_gateway_needs_consent_once_a_node_has_reported_a_hypervisor() -> None:
    log, gateway = log_with(PolicyRecord(SAFE_MODE)), Mode("gateway", settings={"router": "10.0.0.254"})
    log.must_put(pb.Object(node=pb.Node(metadata=pb.Metadata(name="n2"))))
    assert planner(log, N1, N2).set_policy(gateway).target == gateway
    report = ReportRequest(node="n2", figures={"host": {"virtual_platform": "VMware"}})
    assert log.apply(*plan_report_mutations(report, Caller(NODE, "n2"), log.machine)[1]).done
    for later in (report, ReportRequest(node="n2")):
        assert not plan_report_mutations(later, Caller(NODE, "n2"), log.machine)[1]
    with pytest.raises(Refused, match=pattern("assumption.virtual_risk", names="n2: VMware")):
        planner(log, N1, N2).set_policy(gateway)
    assert planner(log, N1, N2).set_policy(gateway, accepts_loss=True).target == gateway
    assert planner(log, N1, N2).set_policy(ARBITER).target == replace(ARBITER, ttl=1)
