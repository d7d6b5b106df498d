"""Test the order of a rolling run and its reaction to failures, against the simulated cluster."""

from dataclasses import replace
from typing import Any

import pytest

from hasys.api.schema.kinds import Ref
from hasys.api.schema.node_steps import job_steps
from hasys.api.schema.node_steps.base import StepCall
from hasys.config.state.rolling_plan import RollingPlan
from hasys.model.errors import Refused, TimedOut, Unavailable
from hasys.model.node_jobs import JobReport
from hasys.store.commit_and_node_metrics_cache import StoreMetrics
from hasys.v1 import api_pb2 as api
from hasys.v1 import monitors_pb2 as mpb
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.rolling import plan as plans
from hasys.workflows.rolling import runner
from hasys.workflows.rolling.runner import RollingCallbacks, RollingRunner
from tests.support.cli.simulated_cluster import SimulatedCluster
from tests.support.cli.simulated_nodes import reply_to_steps
from tests.support.messages import has_message, pattern
from tests.support.workflows.manifests import group_manifest, manifest

PLAN = RollingPlan(("patch",), None, ("n1", "n2", "w"))
TIMEOUT_SECONDS = 10.0


class Members:
    """The servers n1 and n2, the witness w, and the group ``db`` on n1. ``log`` has the actions that took effect."""

    def __init__(self, simulation: SimulatedCluster) -> None:
        self.simulation, self.nodes, self.plan = simulation, simulation.nodes, PLAN
        self.log: list[str] = []
        self.results: dict[str, JobReport] = {}
        """The result of the command, by node. It succeeds by default."""
        self._jobs: set[str] = set()
        self._drained: set[str] = set()
        self.nodes.run_command = reply_to_steps(self._run_job_step)
        simulation.machine.subscribe(lambda *_: self._record_drains())
        simulation.apply(group_manifest("db"), manifest("SystemdUnit", "server", "db", unit="mariadb.service"))

    def _record_drains(self) -> None:
        drained = {obj.node.metadata.name for obj in self.simulation.machine.list("Node") if obj.node.spec.drained}
        self.log += [f"{'drain' if node in drained else 'undrain'} {node}" for node in drained ^ self._drained]
        self._drained = drained

    async def _run_job_step(self, node: str, call: StepCall[JobReport]) -> JobReport:
        job, command = call.arguments["job"], tuple(call.arguments.get("command", ()))
        is_reboot, is_new = command == runner.REBOOT_COMMAND, job not in self._jobs
        if call.step is job_steps.start and is_new:
            self._jobs.add(job)
            self.log.append(f"{'reboot' if is_reboot else command[0]} {node}")
        return JobReport(has_rebooted=not is_new) if is_reboot else self.results.get(node, JobReport(exit_status=0))

    def run(self, **changes: Any) -> None:
        """Continue from the plan that was saved last."""
        callbacks = RollingCallbacks(lambda plan: setattr(self, "plan", plan), print, print)
        plan = replace(self.plan, **changes)
        self.simulation.complete(RollingRunner(self.simulation.client, plan, TIMEOUT_SECONDS, callbacks).run())


@pytest.fixture
def cluster(simulation: SimulatedCluster, monkeypatch: pytest.MonkeyPatch) -> Members:
    monkeypatch.setattr(runner, "REBOOT_PROBE_SECONDS", 0.0)
    monkeypatch.setattr(StoreMetrics, "get", lambda *_: mpb.NodeFigures())  # The simulated agents report none.
    return Members(simulation)


def test_standby_and_witness_come_before_the_active(cluster: Members) -> None:
    cluster.run()
    assert cluster.log == ["drain n2", "patch n2", "undrain n2", "patch w", "drain n1", "patch n1", "undrain n1"]
    assert cluster.plan.is_finished


@pytest.mark.parametrize(("reboot", "expected"), [(None, ["w"]), (True, ["n2", "w", "n1"]), (False, [])])
def test_member_reboots_if_asked_or_required(cluster: Members, reboot: bool | None, expected: list[str]) -> None:
    cluster.results["w"] = JobReport(exit_status=0, needs_reboot=True)
    cluster.run(reboot=reboot)
    assert [line.split()[1] for line in cluster.log if line.startswith("reboot")] == expected


@pytest.mark.parametrize(("exit_status", "code"), [(100, "rolling.command_failed"), (None, "rolling.interrupted")])
def test_failed_command_stops_the_run_and_is_repeated_on_continuation(
    cluster: Members, exit_status: int | None, code: str
) -> None:
    cluster.results["n2"] = JobReport(exit_status=exit_status, output="E: no space")
    with pytest.raises(Refused):
        cluster.run()
    assert has_message(cluster.plan.error, code, node="n2")
    assert cluster.log == ["drain n2", "patch n2"]
    assert cluster.plan.output == "E: no space"
    cluster.results.clear()
    cluster.run()
    assert not cluster.plan.output
    assert cluster.log[2:4] == ["patch n2", "undrain n2"]


def test_member_that_was_undrained_by_hand_is_drained_again(cluster: Members) -> None:
    cluster.run(node="n1", step=plans.RUN, pending=())
    assert cluster.log == ["drain n1", "patch n1", "undrain n1"]


def test_lost_reply_does_not_run_the_command_twice(cluster: Members) -> None:
    losses = [Unavailable("the leader has changed")] * 3

    def lose_reply(request: object) -> None:
        if isinstance(request, api.CreateOperationRequest) and request.spec.command and losses:
            raise losses.pop()

    cluster.simulation.after_request = lose_reply
    cluster.run()
    assert not losses
    assert cluster.log.count("patch n2") == 1


def test_command_that_outlasts_the_timeout_is_awaited_on_continuation(cluster: Members) -> None:
    cluster.results["n2"] = JobReport(is_running=True)
    with pytest.raises(TimedOut):
        cluster.run()
    cluster.results.clear()
    cluster.run()
    assert cluster.log.count("patch n2") == 1


def test_group_that_fails_on_the_patched_node_may_return_to_the_unpatched_one(cluster: Members) -> None:
    cluster.nodes.end_starts("server", "n2", state="Failed")
    with pytest.raises(Refused):
        cluster.run()
    assert cluster.log[-2:] == ["drain n1", "undrain n1"]
    assert (cluster.plan.node, cluster.plan.pending) == ("", ("n1",))
    cluster.simulation.sleep(TIMEOUT_SECONDS)
    status = cluster.simulation.group("db").status
    assert (status.phase, status.assignment.node) == ("Running", "n1")


def test_next_member_waits_for_redundancy_but_not_for_differences(cluster: Members) -> None:
    cluster.nodes.lagging.add("n2")
    cluster.simulation.apply(manifest("ReplicatedDirectory", "data", "db", path="/srv/data"))
    with pytest.raises(TimedOut, match=pattern("rolling.not_redundant", group="db")):
        cluster.run()
    assert cluster.log == []
    cluster.nodes.lagging.clear()
    with cluster.nodes.editing(Ref("Group", "", "db")) as status:
        versions = {node: pb.Fact(attributes={"version": version}) for node, version in (("n1", "11"), ("n2", "10"))}
        status.comparison.differences.add(key="package:mariadb-server", required=True, nodes=versions)
    cluster.simulation.sleep(1)
    (view,) = cluster.simulation.complete(cluster.simulation.admin.status()).groups
    assert (view.redundant, view.only_differences) == (False, True)
    cluster.run()
    assert cluster.plan.is_finished


def test_only_an_obstacle_that_lasts_refuses_the_run(cluster: Members) -> None:
    simulation = cluster.simulation
    checked = RollingRunner(simulation.client, PLAN, 0.0, RollingCallbacks(print, print, print))
    cluster.nodes.lagging.add("n2")
    simulation.apply(manifest("ReplicatedDirectory", "data", "db", path="/srv/data"))
    with pytest.raises(Refused, match=pattern("rolling.not_redundant", group="db")):
        simulation.complete(checked.check_cluster())
    cluster.nodes.lagging.clear()
    simulation.after(1, cluster.nodes.resume)  # Only then do the agents report again.
    simulation.complete(checked.check_cluster())


@pytest.mark.parametrize("state", ["Lost", "Drained"])
def test_reboot_waits_for_a_member_that_became_unavailable_during_the_command(cluster: Members, state: str) -> None:
    """The reboot would cost the quorum. A drained member may be about to reboot in a run from another machine."""
    if state == "Lost":
        cluster.nodes.cut_power("n2", boots=False)
        cluster.simulation.sleep(5)
    else:
        cluster.simulation.operate("Drain", node="n2")
    cluster.log.clear()
    with pytest.raises(TimedOut, match=pattern("rolling.not_ready", name="n2", state=state)):
        cluster.run(node="w", step=plans.REBOOT, pending=("n1",), done=("n2",))
    assert cluster.log == []
    if state == "Lost":
        cluster.nodes.boot("n2")
    else:
        cluster.simulation.operate("Undrain", node="n2")
    cluster.log.clear()
    cluster.run()
    assert cluster.log[0] == "reboot w"


def test_member_that_its_command_has_rebooted_is_not_rebooted_again(cluster: Members) -> None:
    cluster.results["w"] = JobReport(exit_status=0, has_rebooted=True)
    cluster.run(reboot=True, pending=("w",))
    assert cluster.log == ["patch w"]


def test_member_that_has_left_the_cluster_does_not_block_the_run(cluster: Members) -> None:
    cluster.run(node="n9", step=plans.REBOOT, pending=("n8", "w"))
    assert cluster.log == ["patch w"]


def test_obstacles() -> None:
    view = api.StatusResponse(cluster={"quorum": True})
    for name in PLAN.pending:
        view.nodes.add(name=name, role="Witness" if name == "w" else "Voter", state="Ready")
    nodes = {"n1": "Active", "n2": "Standby"}
    group = view.groups.add(name="db", phase="Running", active="n1", redundant=True, nodes=nodes)

    def codes(members: tuple[str, ...] = PLAN.pending, movable: tuple[str, ...] = ()) -> list[str]:
        return [getattr(text, "code", "") for text in plans.find_obstacles(members, view, movable)]

    group.resources.add().copies.add(node="n2", state="Joining")
    assert codes() == ["rolling.resyncing"]
    del group.resources[:]
    group.redundant = False
    assert (codes(), codes(movable=("db",)), codes(members=("w",))) == (["rolling.not_redundant"], [], [])
    group.in_maintenance = True
    assert codes() == ["maintenance.is_on"]
    group.stopped, view.nodes[2].state = True, "Lost"
    assert codes(members=("n1",)) == ["rolling.not_ready"]  # A skipped voter still counts for the majority.
