"""The choice of a recovery step, and the rules for its confirmation."""

import asyncio
from collections.abc import Callable
from dataclasses import replace
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest

from hasys.api.schema.kinds import Ref
from hasys.api.schema.node_steps import group_steps
from hasys.api.schema.node_steps.base import parse_command
from hasys.api.schema.prose_fields import set_prose
from hasys.cli.commands.recover import command, observation
from hasys.cli.commands.recover.command import command_lines
from hasys.config import Member
from hasys.conversion.records import reason_message
from hasys.guard.clone_detection import AddressClaim
from hasys.model.data_restore import describe_time
from hasys.model.errors import Refused, TimedOut
from hasys.model.message_codes import NO_REASON, Reason, ReasonKind
from hasys.node.recovery import addresses, diagnosis, isolation
from hasys.node.recovery.plan import (
    Action,
    DisconnectedVolume,
    Forecast,
    Plan,
    Request,
    Situation,
    Step,
    Takeover,
    data_loss,
    unknown_loss,
)
from hasys.node.recovery.procedure import Recovery
from hasys.node.recovery.survivor import ContinuationPlan
from hasys.store.survivor import Prospect
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from tests.support.cli.simulated_cluster import Process, SimulatedCluster
from tests.support.messages import has_message
from tests.support.workflows.manifests import group_manifest, manifest, web_manifests


def cluster(
    phase: str,
    accepted: str = "",
    *,
    n1: str = "Ready",
    n2: str = "Ready",
    why: Reason = NO_REASON,
    record: Any = None,
    **view: Any,
) -> Situation:
    """Return a cluster with a majority, whose group web was last assigned to n1.

    ``accepted`` lists forecasts such as ``Failover:n2``. The suffix ``!`` means a loss, and ``!!`` also a mixture.
    """
    status = api.StatusResponse(nodes=[{"name": "n1", "state": n1}, {"name": "n2", "state": n2}])
    status.cluster.quorum = True
    if record is not None:
        fields = {"group": "web", "remedy": "hasys unprotect web", "interrupted": True, "host": "here", **record}
        status.cluster.unfinished_commands.add(**fields)
    group = status.groups.add(name="web", phase=phase, nodes={"n1": "", "n2": ""}, **view)
    group.typed_reason.CopyFrom(reason_message(why))
    forecasts = {}
    for entry in accepted.split():
        action, node = entry.rstrip("!").split(":")
        forecasts[Step(Action(action), "web", node)] = Forecast(node, "behind" * ("!" in entry), "!!" in entry)
    stored = pb.Group(status={"assignment": {"node": "" if view.get("stopped") else "n1"}})
    return Situation(status, groups={"web": stored}, forecasts=forecasts, host="here")


def held(phase: str = "Running", accepted: str = "") -> Situation:
    return replace(cluster(phase, accepted), held_instances={("web", "n2"): "no space"})


def alone(action: Action = Action.CONTINUE_ALONE, loss: Any = None, view: Any = None, **changes: Any) -> Situation:
    """Return the situation of n2 without a majority."""
    status = api.StatusResponse(groups=[{"name": "web", "phase": "Blocked", **(view or {})}])
    takeover = Takeover(action, [loss("web", "n2")] if loss else [])
    return replace(Situation(status, node="n2", absent=["n1"], takeover=takeover), **changes)


def sites(home: str = "", rival: str = "dr1", *, quorum: bool = True) -> Situation:
    nodes = [{"name": "n1"}, {"name": "n2"}, {"name": "dr1", "site": "dr"}, {"name": "x1", "site": "third"}]
    return Situation(
        api.StatusResponse(cluster={"quorum": quorum, "home": home, "rival": rival, "leader": "n1"}, nodes=nodes)
    )


def split(phase: str, nodes: str = "n1 n2") -> Situation:
    return replace(cluster(phase, "Retry:n1", active="n1"), volumes=[DisconnectedVolume("web", "v", nodes.split())])


def connected(node: str = "", *more: Step) -> Request:
    return Request("web", node, [Step(Action.CONNECT_VOLUME, "web", volume="v"), *more])


def summarize(plan: Plan) -> str:
    steps = (
        " ".join(filter(None, (s.action, s.node, *(r.kind for r in s.risks)))) for s in (*plan.steps, *plan.expected)
    )
    return ", ".join(steps) or ("wait" if plan.waits else "stuck" if plan.obstacles else "nothing")


ALL, WEB, TO_N2 = Request(), Request("web"), Request("web", "n2")
RETRIED = Request(tried=[Step(Action.RETRY, "web", "n1")])
MAY_HOLD = Reason(ReasonKind.LOST_NODE_UNCONFIRMED, ("n1",))
INCOMPLETE_ON_N1 = [{"database": {"replicas": [{"node": "n1", "details": {"incomplete": True}}]}}]
BOTH_LOSE = "Failover:n1! Failover:n2!"
CASES = {
    "running": (cluster("Running", "Switchover:n2"), TO_N2, "nothing"),
    "degraded": (cluster("Degraded", "Switchover:n2"), ALL, "nothing"),
    "optional resource failed": (cluster("Degraded", active="n1", resources=[{"state": "Failed"}]), ALL, "Retry n1"),
    "starting": (cluster("Starting", "Switchover:n2"), ALL, "wait"),
    "unknown group": (cluster("Running"), Request("other"), "stuck"),
    "unknown node": (cluster("Running"), Request(node="n9"), "stuck"),
    "stopped": (cluster("Stopped", "Start:n1", stopped=True), ALL, "nothing"),
    "stopped and named": (cluster("Stopped", "Start:n1 Start:n2", stopped=True), TO_N2, "Start n2"),
    "maintenance": (cluster("Degraded", in_maintenance=True), ALL, "nothing"),
    "maintenance and named": (cluster("Degraded", in_maintenance=True), WEB, "EndMaintenance n1"),
    "died in maintenance": (cluster("Blocked", "Switchover:n2", n1="Lost", in_maintenance=True), ALL, "Switchover n2"),
    "failed": (cluster("Failed", "Retry:n1 Switchover:n2"), ALL, "Retry n1"),
    "failed again": (cluster("Failed", "Retry:n1 Switchover:n2"), RETRIED, "Switchover n2"),
    "a broken program costs no data": (cluster("Failed", "Retry:n1 Failover:n2!"), RETRIED, "stuck"),
    "only unusable data": (
        cluster("Failed", "Retry:n1 Failover:n2!", n2="Lost", resources=INCOMPLETE_ON_N1),
        RETRIED,
        "stuck",
    ),
    "incomplete data is not forced": (
        cluster("Blocked", "Failover:n1!", n2="Lost", resources=INCOMPLETE_ON_N1),
        ALL,
        "stuck",
    ),
    "incomplete data is not retried": (
        cluster("Failed", "Retry:n1 Failover:n1 Failover:n2!", resources=INCOMPLETE_ON_N1),
        ALL,
        "Failover n2 DataLoss",
    ),
    "two nodes can take over": (
        cluster("Blocked", why=Reason(ReasonKind.TAKEOVER_POSSIBLE, ("a", "b"))),
        ALL,
        "ConfirmSite NodeOff NodeOff",
    ),
    "drained node has the data": (cluster("Stopped", "Failover:n2!", n1="Drained"), ALL, "Undrain n1"),
    "precondition": (cluster("Blocked", "Failover:n2", n1="Lost"), ALL, "Failover n2 Preconditions"),
    "outdated": (cluster("Blocked", "Failover:n2!", n1="Lost"), ALL, "Failover n2 DataLoss"),
    "asynchronous": (cluster("Blocked", "Switchover:n2! Failover:n2!", n1="Lost"), ALL, "Failover n2 DataLoss"),
    "inconsistent": (cluster("Blocked", "Failover:n2!!", n1="Lost"), ALL, "Failover n2 DataLoss Inconsistent"),
    "unready node has the data": (cluster("Blocked", "Failover:n1 Failover:n2!", n1="NotReady"), ALL, "stuck"),
    "operator gives it up": (
        cluster("Blocked", "Failover:n1 Failover:n2!", n1="NotReady"),
        TO_N2,
        "Failover n2 DataLoss",
    ),
    "both modified": (cluster("Blocked", BOTH_LOSE), ALL, "Failover n1 DataLoss"),
    "no second loss": (
        cluster("Blocked", "Failover:n2!"),
        Request(tried=[Step(Action.FAILOVER, "web", "n1")]),
        "stuck",
    ),
    "restored": (
        cluster("Blocked", BOTH_LOSE, why=Reason(ReasonKind.REPLICA_CHOICE_NEEDED, ("n2",))),
        ALL,
        "Failover n2 DataLoss",
    ),
    "restored, newest unknown": (
        cluster("Blocked", BOTH_LOSE, why=Reason(ReasonKind.REPLICA_CHOICE_NEEDED)),
        ALL,
        "stuck",
    ),
    "may still hold": (cluster("Blocked", "Switchover:n2", n1="Lost", why=MAY_HOLD), ALL, "FenceConfirm n1 NodeOff"),
    "may hold newer data": (
        cluster("Blocked", "Failover:n2!", n1="Lost", why=MAY_HOLD),
        ALL,
        "FenceConfirm n1 NodeOff, Failover n2 DataLoss",
    ),
    "last-node mode ends": (
        cluster("Blocked", "Failover:n2", why=Reason(ReasonKind.LAST_NODE_MODE_ENDING)),
        ALL,
        "wait",
    ),
    "peer lost again": (
        Situation(
            api.StatusResponse(
                cluster={"quorum": True, "policy": "gateway"}, groups=[{"phase": "Starting", "name": "web"}]
            ),
            unconfirmed=["n2"],
        ),
        ALL,
        "FenceConfirm n2 NodeOff",
    ),
    "lost node answers": (
        replace(cluster("Blocked", "Failover:n2!", n1="Lost", why=MAY_HOLD), signs_of_life={"other": "answers"}),
        ALL,
        "stuck",
    ),
    "not released": (cluster("Blocked", "Failover:n2", why=Reason(ReasonKind.NOT_RELEASED)), ALL, "stuck"),
    "other site silent": (
        cluster("Blocked", why=Reason(ReasonKind.TAKEOVER_POSSIBLE, ("dr",))),
        ALL,
        "ConfirmSite NodeOff",
    ),
    "cannot probe": (replace(cluster("Blocked", n1="Lost", why=MAY_HOLD), probers=["n2"]), ALL, "stuck"),
    "two sites": (sites(), ALL, "stuck"),
    "keep this site": (sites(), TO_N2, "YieldSite dr1 DataLoss"),
    "keep the other site": (sites("dr", "n1"), TO_N2, "YieldSite dr1 DataLoss"),
    "keep the DR site": (sites(), Request(node="dr1"), "YieldSite n1 DataLoss"),
    "two survivors": (sites(rival="n2"), TO_N2, "YieldSite n1 DataLoss"),
    "holder with a dead disk": (
        cluster("Blocked", "Switchover:n2", why=Reason(ReasonKind.HOLDER_DISK_FAILED)),
        ALL,
        "stuck",
    ),
    "holder without an agent": (cluster("Degraded", why=Reason(ReasonKind.UNMONITORED)), ALL, "stuck"),
    "booted without an agent": (cluster("Starting", why=Reason(ReasonKind.AWAITS_AGENT)), ALL, "stuck"),
    "keep a third site": (sites(), Request(node="x1"), "stuck"),
    "idle site yields by itself": (sites(quorum=False), TO_N2, "wait"),
    "no takeover after yielding": (alone(Action.TAKE_OVER_SITE), Request(tried=[Step(Action.YIELD_SITE)]), "wait"),
    "volume disconnected": (split("Failed"), ALL, "ConnectVolume"),
    "volume disconnected, serving": (split("Running"), ALL, "nothing"),
    "volume disconnected, peer lost": (split("Failed", "n1"), ALL, "ConnectVolume n1 UnknownLoss"),
    "split brain": (split("Failed"), connected(), "stuck"),
    "split brain, chosen": (split("Failed"), connected("n2"), "ResolveVolume n1 DataLoss"),
    "split brain, victim serves": (split("Running"), connected("n2"), "stuck"),
    "no room for the image": (
        split("Failed"),
        connected("n1", Step(Action.RESOLVE_VOLUME, "web", "n2", volume="v")),
        "stuck",
    ),
    "no room for the quarantine": (held(), WEB, "SkipQuarantine n2 DataLoss"),
    "no room, group not named": (held(), ALL, "nothing"),
    "no room, data to keep": (held(), Request("web", "n2"), "nothing"),
    "no room, group down": (held("Failed", "Retry:n1"), WEB, "Retry n1"),
    "no room, after a recovery": (held(), Request("web", tried=[Step(Action.RETRY, "web", "n1")]), "nothing"),
    "still held": (held(), Request("web", tried=[Step(Action.SKIP_QUARANTINE, "web", "n2")]), "stuck"),
    "interrupted": (cluster("Stopped", "Start:n1", stopped=True, record={}), WEB, "FinishCommand Remedy"),
    "command still runs": (cluster("Stopped", "Start:n1", record={"interrupted": False}), WEB, "wait"),
    "interrupted, but serving": (cluster("Running", record={}), ALL, "nothing"),
    "interrupted elsewhere": (cluster("Failed", "Retry:n1", record={"group": "", "host": "pc"}), ALL, "Retry n1"),
    "new machine awaited": (
        cluster("Failed", "Retry:n1", record={"group": "", "command": "hasys node replace"}),
        ALL,
        "Retry n1",
    ),
    "hasys is stopped": (Situation(node="n2", stopped_roles=["store"]), ALL, "StartHasys n2"),
    "stopped and alone": (alone(stopped_roles=["guard"]), ALL, "StartHasys n2 NodeOff"),
    "interrupted restore": (
        alone(stopped_roles=["store"], restore_remedy="hasys cluster restore"),
        ALL,
        "FinishCommand Remedy",
    ),
    "no store": (Situation(error="no answer"), ALL, "stuck"),
    "alone": (alone(), ALL, "ContinueAlone n2 NodeOff"),
    "alone with data": (alone(loss=unknown_loss), ALL, "ContinueAlone n2 NodeOff UnknownLoss"),
    "alone and outdated": (alone(loss=data_loss), ALL, "ContinueAlone n2 NodeOff DataLoss"),
    "alone, outdated, stopped": (alone(loss=data_loss, view={"stopped": True}), ALL, "ContinueAlone n2 NodeOff"),
    "alone and serving": (alone(serving={"web": "n2"}), WEB, "nothing"),
    "alone, to accept changes": (alone(serving={"web": "n2"}), ALL, "ContinueAlone n2 NodeOff"),
    "alone and failed": (alone(view={"phase": "Failed", "active": "n2"}), ALL, "Retry n2"),
    "alone and stopped here": (alone(view={"phase": "Stopped", "stopped": True}), WEB, "Start n2"),
    "address answers": (alone(signs_of_life={"web": "answers"}), ALL, "stuck"),
    "workstation": (alone(node=""), ALL, "stuck"),
    "another target": (alone(), Request(node="n1"), "stuck"),
    "election": (alone(absent=[]), ALL, "stuck"),
    "DR site": (alone(Action.TAKE_OVER_SITE, data_loss), ALL, "TakeOverSite n2 NodeOff DataLoss"),
    "override": (alone(Action.OVERRIDE_QUORUM, unknown_loss), ALL, "OverrideQuorum n2 NodeOff UnknownLoss"),
    "no override": (alone(takeover=Takeover(Action.OVERRIDE_QUORUM, obstacles={"web": "database"})), ALL, "stuck"),
}


@pytest.mark.parametrize("name", CASES)
def test_safest_step_is_chosen(name: str) -> None:
    situation, request, expected = CASES[name]
    assert summarize(diagnosis.diagnose(situation, request)) == expected


def test_member_that_refuses_the_certificate_is_not_said_to_be_off() -> None:
    situation = alone(takeover=None, error="n1 still responds; power it off")
    assert situation.status is not None
    situation.status.nodes.add(name="n1", state="NotReady", message="n1 refuses", message_code="CertificateRefused")
    plan = diagnosis.diagnose(situation, ALL)
    assert (plan.steps, plan.obstacles) == ([], ["n1 refuses"])
    assert not has_message(" ".join(plan.findings), "recover.no_majority")


async def client_of(*objects: pb.Object) -> Process:
    """Return the client of a store that has these objects, and the statuses of its OCF resources."""
    store = SimulatedCluster(is_idle=True)
    await store.client.apply(objects)
    for resource in (obj.ocf_resource for obj in objects if obj.HasField("ocf_resource")):
        with store.nodes.editing(Ref("OcfResource", "web", resource.metadata.name)) as status:
            status.CopyFrom(resource.status)
    return store.client


def test_held_instance_is_found_and_its_node_is_asked_to_skip_the_quarantine(monkeypatch: pytest.MonkeyPatch) -> None:
    status, error = cluster("Running").status, "no space"
    assert status is not None
    obj = manifest("OcfResource", "server", "web", agent="ocf:pacemaker:Stateful", promotable=True)
    set_prose(obj.ocf_resource.status.copies["n2"], message=error)
    obj.ocf_resource.status.copies["n2"].held_for_quarantine = True
    set_prose(obj.ocf_resource.status.copies["n1"], message="another error")
    set_prose(status.groups[0].resources.add(kind="OcfResource"), message=error)
    client, call_step = asyncio.run(client_of(group_manifest("web"), obj)), AsyncMock()
    assert asyncio.run(observation._find_held_instances(client, status)) == {("web", "n2"): error}
    monkeypatch.setattr(command, "call_step", call_step)
    monkeypatch.setattr(command, "run_with_client", lambda work: asyncio.run(work(client)))
    command._execute(None, 1, Step(Action.SKIP_QUARANTINE, "web", "n2"))
    _, node, call, _ = call_step.call_args.args
    assert (node, parse_command(call.command)) == ("n2", group_steps.skip_quarantine("web"))


@pytest.mark.parametrize(("n1", "code"), [("Lost", "recover.data_loss"), ("Ready", "recover.unavoidable_loss")])
def test_warning_advises_starting_only_a_server_that_may_be_off(n1: str, code: str) -> None:
    (step,) = diagnosis.diagnose(cluster("Blocked", "Failover:n2!", n1=n1), ALL).steps
    assert has_message(step.risks[0].text, code, node="n2")


def test_remedy_is_split_without_a_shell() -> None:
    step = Step(Action.FINISH_COMMAND, command="hasys start a; hasys postgresql restore db --name 'x; #$(y)'")
    assert command_lines(step) == [["start", "a"], ["postgresql", "restore", "db", "--name", "x; #$(y)"]]


def recover(observe: Callable[[list[str]], Situation]) -> list[str]:
    """Return the questions and the steps of a recovery. ``observe`` receives those so far."""
    log: list[str] = []
    Recovery(lambda: observe(log), lambda _: log.append("ask"), lambda step: log.append(step.action), print, 60).run(
        ALL
    )
    return log


OUTDATED, RUNNING = CASES["outdated"][0], cluster("Running")


@pytest.mark.parametrize(
    ("situations", "expected"),
    [
        pytest.param([alone(loss=data_loss)] * 2 + [OUTDATED], "ask ContinueAlone Failover", id="one question"),
        pytest.param([alone(loss=unknown_loss)] * 2 + [OUTDATED] * 2, "ask ContinueAlone ask Failover", id="new loss"),
        pytest.param([alone()], "ask", id="peer returns during the question"),
        pytest.param([alone(), *[alone(absent=["n1", "w"])] * 2], "ask ask ContinueAlone", id="another node is absent"),
    ],
)
@pytest.mark.usefixtures("instant_waits")
def test_only_confirmed_risks_are_taken(situations: list[Situation], expected: str) -> None:
    assert recover(lambda log: [*situations, RUNNING][len(log)]) == expected.split()


@pytest.mark.usefixtures("instant_waits")
def test_replica_that_has_not_reported_yet_causes_no_question() -> None:
    situations = iter([alone(), alone(), OUTDATED, OUTDATED, RUNNING])
    assert recover(lambda _: next(situations)) == ["ask", "ContinueAlone"]


@pytest.mark.parametrize(("phase", "error"), [("Failed", Refused), ("Starting", TimedOut)])
@pytest.mark.usefixtures("instant_waits")
def test_recovery_that_does_not_help_ends_with_the_cause(phase: str, error: type[Exception]) -> None:
    with pytest.raises(error, match="disk full"):
        recover(lambda _: cluster(phase, "Retry:n1", reason="disk full"))


@pytest.mark.usefixtures("instant_waits")
def test_start_that_does_not_end_names_the_resource_that_holds_it_up() -> None:
    resources = [
        {"name": "data", "state": "Starting", "message": "mount its disk"},
        {"name": "app", "state": "Stopped", "message": "waiting for data"},
    ]
    with pytest.raises(TimedOut, match=r"data: mount its disk$"):
        recover(lambda _: cluster("Starting", resources=resources))


@pytest.mark.parametrize(
    ("also_answers_for", "groups"), [("192.0.2.12", ["web"]), ("192.0.2.1", []), ("192.0.2.11", [])]
)
@pytest.mark.usefixtures("instant_waits")
def test_proxy_arp_is_no_sign_of_life(
    monkeypatch: pytest.MonkeyPatch, also_answers_for: str, groups: list[str]
) -> None:
    claims = [AddressClaim(address, "02:00:00:00:00:01") for address in ("192.0.2.100", also_answers_for)]
    monkeypatch.setattr(addresses, "KernelAddressProber", lambda _: Mock(exchange=lambda _: claims))
    monkeypatch.setattr(addresses, "read_gateways", lambda: {"eth0": ["192.0.2.1"]})
    vip = pb.Object(virtual_ip={"metadata": {"group": "web"}, "spec": {"address": "192.0.2.100/24"}})
    assert list(addresses.find_other_holders([vip], Member("n1", "Voter", ("192.0.2.11",)))) == groups


def test_replacement_that_node_yaml_lacks_is_a_member(monkeypatch: pytest.MonkeyPatch) -> None:
    first, replaced = (Member(name, "Voter", ("192.0.2.11",)) for name in ("n1", "n2"))
    cached = [pb.Object(node={"metadata": {"name": name}}) for name in ("n1", "n3")]
    monkeypatch.setattr(observation.persistent_object_cache, "read_objects", lambda _: cached)
    config: Any = SimpleNamespace(name="n1", me=first, members=(first, replaced))
    assert [member.name for member in isolation.list_members(config)] == ["n1", "n3"]


@pytest.mark.parametrize(("member", "probers"), [("", ["n2"]), ("w", ["n2"]), ("dr1", ["n2"]), ("n2", [])])
def test_only_a_server_next_to_the_lost_node_can_probe_it(
    monkeypatch: pytest.MonkeyPatch, member: str, probers: list[str]
) -> None:
    situation = replace(cluster("Blocked", n1="Lost", why=MAY_HOLD), unconfirmed=["n1"])
    assert situation.status is not None
    situation.status.nodes.add(name="dr1", site="dr", state="Ready")
    situation.status.groups[0].nodes["dr1"] = ""
    client = asyncio.run(client_of(*web_manifests()))
    monkeypatch.setattr(addresses, "find_other_holders", lambda *_: {})
    config: Any = SimpleNamespace(name=member, me=None) if member else None
    observed = asyncio.run(observation._probe_addresses(situation, client, config))
    assert (list(observed.probers), bool(diagnosis.diagnose(observed, ALL).steps)) == (probers, not probers)


@pytest.mark.parametrize(("times", "code"), [({"web": 86400}, "survivor.data_time"), ({}, "survivor.no_data_time")])
@pytest.mark.parametrize("loss", [unknown_loss, data_loss])
def test_warning_about_a_loss_has_the_time_of_the_data(loss: Any, times: dict[str, int], code: str) -> None:
    *_, risk = diagnosis.diagnose(replace(alone(loss=loss), data_times=times), Request()).risks
    assert has_message(risk.text, code, node="n2")
    assert (describe_time(86400) in risk.text) == bool(times)


def test_warning_about_a_frozen_group_has_the_time_since_which_its_memory_is_lost() -> None:
    config: Any = SimpleNamespace(name="n2")
    plan = ContinuationPlan(config, (), False, dict.fromkeys(("db", "web"), Prospect.UNCERTAIN), frozen={"web": 60})
    running, frozen = observation.describe_continuation(plan, {}).risks
    assert not has_message(running.text, "recover.frozen_programs")
    assert has_message(frozen.text, "recover.frozen_programs", node="n2", time=describe_time(60))


def test_choice_between_two_servers_has_the_time_of_each() -> None:
    situation = cluster("Running")
    assert situation.status is not None
    situation.status.cluster.MergeFrom(api.ClusterView(leader="n1", rival="n2", data_times={"n2": {"seconds": 60}}))
    *_, first, second = diagnosis.diagnose(situation, Request()).findings
    assert has_message(first, "survivor.no_data_time", node="n1")
    assert has_message(second, "survivor.data_time", node="n2", time=describe_time(60))
    situation.status.cluster.rival_older_data_times["web"].seconds = 7
    older = diagnosis.diagnose(situation, Request()).findings[-1]
    assert older.startswith("web: ")
    assert has_message(older, "survivor.data_time", node="n2", time=describe_time(7))


@pytest.mark.parametrize(("last_node", "is_left_alone"), [("n1", False), ("n2", True)])
def test_maintenance_mode_holds_no_group_whose_last_node_is_lost(last_node: str, is_left_alone: bool) -> None:
    stored = pb.Group(status={"assignment": {"last_node": last_node}})
    situation = replace(cluster("Blocked", "Switchover:n2", n1="Lost", in_maintenance=True), groups={"web": stored})
    plan = diagnosis.diagnose(situation, Request())
    assert (plan.left_alone, bool(plan.steps)) == (dict.fromkeys(["web"] * is_left_alone, False), not is_left_alone)


@pytest.mark.parametrize(("voters", "outcome"), [(1, "stuck"), (3, "wait")])
def test_end_of_last_node_mode_is_not_awaited_if_it_needs_a_lost_member(voters: int, outcome: str) -> None:
    situation = cluster("Blocked", why=Reason(ReasonKind.LAST_NODE_MODE_ENDING))
    situation.status.cluster.voters = voters
    situation.status.nodes.add(name="w", role="Witness", state="Lost")
    plan = diagnosis.diagnose(situation, ALL)
    assert summarize(plan) == outcome
    assert has_message("\n".join(plan.findings), "recover.awaits_all_members", names="w") == (voters == 1)


@pytest.mark.parametrize("is_asked_on_chosen_side", [False, True])
@pytest.mark.parametrize(
    ("chosen_view", "outcome", "warns"),
    [
        ({"phase": "Running"}, "YieldSite n2 DataLoss", False),
        ({"phase": "Blocked"}, "YieldSite n2 DataLoss DataLoss", True),
        ({"phase": "Blocked", "resources": INCOMPLETE_ON_N1}, "stuck", False),
    ],
)
def test_side_is_not_chosen_silently_if_a_group_runs_only_on_the_other(
    chosen_view: dict[str, Any], outcome: str, warns: bool, is_asked_on_chosen_side: bool
) -> None:
    chosen, other = sites(rival="n2").status, sites(rival="n1").status
    other.cluster.leader = "n2"
    chosen.groups.add(name="web", **chosen_view)
    other.groups.add(name="web", phase="Running")
    own, rival = (chosen, other) if is_asked_on_chosen_side else (other, chosen)
    plan = diagnosis.diagnose(Situation(own, rival_status=rival), Request(node="n1"))
    assert summarize(plan) == outcome
    warnings = "\n".join(risk.text for risk in plan.risks)
    assert has_message(warnings, "recover.runs_only_on_loser", group="web", names="n2", node="n1") == warns
    assert has_message("\n".join(plan.obstacles), "recover.side_cannot_serve", node="n2") == (outcome == "stuck")


@pytest.mark.parametrize(
    "situation",
    [
        *(alone(action) for action in (Action.CONTINUE_ALONE, Action.OVERRIDE_QUORUM, Action.TAKE_OVER_SITE)),
        alone(stopped_roles=["agent"]),
        cluster("Blocked", n1="Lost", why=MAY_HOLD),
        cluster("Blocked", why=Reason(ReasonKind.TAKEOVER_POSSIBLE, ("dr1",))),
    ],
)
def test_unplugged_server_takes_no_step_that_counts_on_others_being_off(situation: Situation) -> None:
    assert diagnosis.diagnose(situation, ALL).steps
    plan = diagnosis.diagnose(replace(situation, isolation="no carrier"), ALL)
    assert (plan.steps, plan.expected, plan.obstacles) == ([], [], ["no carrier"])


@pytest.mark.parametrize("action", [Action.CONTINUE_ALONE, Action.OVERRIDE_QUORUM])
def test_no_takeover_begins_if_the_group_could_not_start_afterwards(action: Action) -> None:
    plan = diagnosis.diagnose(alone(action, lost_networks={"web": "no carrier"}), ALL)
    assert (plan.steps, plan.obstacles) == ([], ["web: no carrier"])
    assert diagnosis.diagnose(alone(action, lost_networks={"other": "no carrier"}), ALL).steps


@pytest.mark.parametrize(("group", "is_named"), [("", True), ("web", True), ("other", False)])
def test_pending_choice_about_diverged_writes_is_named(group: str, is_named: bool) -> None:
    situation = cluster("Running", diverged_writes=[{"node": "n2", "resources": ["db"], "commits": 3}])
    situation.status.groups.add(name="other", phase="Running")
    plan = diagnosis.diagnose(situation, Request(group))
    assert any(has_message(line, "recover.choice_pending", group="web") for line in plan.findings) == is_named
    assert plan.steps == plan.obstacles == []
