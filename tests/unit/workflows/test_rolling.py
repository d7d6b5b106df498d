"""Test the order of a rolling run and its reaction to failures, against a scripted cluster."""

from __future__ import annotations

import asyncio
from dataclasses import replace
from typing import Any

import pytest

from hasys.config.state.rolling_plan import RollingPlan
from hasys.model import node_jobs
from hasys.model.errors import Refused, TimedOut, Unavailable
from hasys.model.node_jobs import JobReport
from hasys.util import dataclass_json
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.rolling import plan as plans
from hasys.workflows.rolling import runner
from hasys.workflows.rolling.runner import RollingCallbacks, RollingRunner
from tests.support.messages import has_message

PLAN = RollingPlan(("patch",), None, ("n1", "n2", "w"))


class FakeCluster:
    """The servers n1 and n2, the witness w, and the group ``db`` on n1. ``log`` has the actions that took effect."""

    def __init__(self) -> None:
        self.view = api.StatusResponse(cluster=api.ClusterView(quorum=True))
        for name in ("n1", "n2", "w"):
            self.view.nodes.add(
                name=name, role="Witness" if name == "w" else "Voter", state="Ready"
            ).figures.SetInParent()
        self.group = self.view.groups.add(name="db", phase="Running", active="n1", redundant=True)
        self.group.nodes.update({"n1": "Active", "n2": "Standby"})
        self.log: list[str] = []
        self.results: dict[str, JobReport] = {}
        """The result of the command, by node. It succeeds by default."""
        self.broken = ""
        """The node on which the group fails to start."""
        self.lost_replies = 0
        self.plan = PLAN
        self._jobs: set[str] = set()

    async def status(self) -> api.StatusResponse:
        return self.view

    async def create_operation(self, spec: pb.OperationSpec) -> pb.Operation:
        status = pb.OperationStatus(state="Succeeded")
        node = next(node for node in self.view.nodes if node.name == spec.node)
        if spec.type == pb.OperationSpec.Run:
            status.run.output = dataclass_json.encode(self._run_job_step(spec)).decode()
        elif spec.type == pb.OperationSpec.Drain:
            self.log.append(f"drain {spec.node}")
            node.state = "Drained"
            if self.group.active == spec.node:
                self.group.active = "n2" if spec.node == "n1" else "n1"
                self.group.phase = "Failed" if self.group.active == self.broken else "Running"
        else:
            self.log.append(f"undrain {spec.node}")
            node.state = "Ready"
        return pb.Operation(status=status)

    def _run_job_step(self, spec: pb.OperationSpec) -> JobReport:
        step, job, *command = spec.command[len(node_jobs.JOB_COMMAND) :]
        is_reboot, is_new = tuple(command[1:]) == runner.REBOOT_COMMAND, job not in self._jobs
        if step == "start" and is_new:
            self._jobs.add(job)
            self.log.append(f"{'reboot' if is_reboot else command[1]} {spec.node}")
        if self.lost_replies:
            self.lost_replies -= 1
            raise Unavailable("the leader has changed")
        return (
            JobReport(has_rebooted=not is_new) if is_reboot else self.results.get(spec.node, JobReport(exit_status=0))
        )

    def run(self, timeout: float = 60.0, **changes: Any) -> None:
        """Continue from the plan that was saved last."""
        callbacks = RollingCallbacks(lambda plan: setattr(self, "plan", plan), print, print)
        asyncio.run(RollingRunner(self, replace(self.plan, **changes), timeout, callbacks).run())  # type: ignore[arg-type]


@pytest.fixture
def cluster(monkeypatch: pytest.MonkeyPatch) -> FakeCluster:
    monkeypatch.setattr(runner, "POLL_SECONDS", 0.0)
    monkeypatch.setattr(runner, "REBOOT_PROBE_SECONDS", 0.0)
    return FakeCluster()


def test_standby_and_witness_come_before_the_active(cluster: FakeCluster) -> None:
    cluster.run()
    assert cluster.log == ["drain n2", "patch n2", "undrain n2", "patch w", "drain n1", "patch n1", "undrain n1"]
    assert cluster.plan.is_finished


@pytest.mark.parametrize(("reboot", "expected"), [(None, ["w"]), (True, ["n2", "w", "n1"]), (False, [])])
def test_member_reboots_if_asked_or_required(cluster: FakeCluster, reboot: bool | None, expected: list[str]) -> None:
    cluster.results["w"] = JobReport(exit_status=0, needs_reboot=True)
    cluster.run(reboot=reboot)
    assert [line.split()[1] for line in cluster.log if line.startswith("reboot")] == expected


@pytest.mark.parametrize(("exit_status", "code"), [(100, "rolling.command_failed"), (None, "rolling.interrupted")])
def test_failed_command_stops_the_run_and_is_repeated_on_continuation(
    cluster: FakeCluster, exit_status: int | None, code: str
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


def test_member_that_was_undrained_by_hand_is_drained_again(cluster: FakeCluster) -> None:
    cluster.run(node="n1", step=plans.RUN, pending=())
    assert cluster.log == ["drain n1", "patch n1", "undrain n1"]


def test_lost_reply_does_not_run_the_command_twice(cluster: FakeCluster) -> None:
    cluster.lost_replies = 3
    cluster.run()
    assert cluster.log.count("patch n2") == 1


def test_command_that_outlasts_the_timeout_is_awaited_on_continuation(cluster: FakeCluster) -> None:
    cluster.results["n2"] = JobReport(is_running=True)
    with pytest.raises(TimedOut):
        cluster.run(timeout=0.0)
    cluster.results.clear()
    cluster.run()
    assert cluster.log.count("patch n2") == 1


def test_group_that_fails_on_the_patched_node_may_return_to_the_unpatched_one(cluster: FakeCluster) -> None:
    cluster.broken = "n2"
    with pytest.raises(Refused):
        cluster.run()
    assert cluster.log[-2:] == ["drain n1", "undrain n1"]
    assert (cluster.plan.node, cluster.plan.pending) == ("", ("n1",))


def test_next_member_waits_for_redundancy_but_not_for_differences(cluster: FakeCluster) -> None:
    cluster.group.redundant = False
    with pytest.raises(TimedOut):
        cluster.run(timeout=0.0)
    assert cluster.log == []
    cluster.group.only_differences = True
    cluster.run()
    assert cluster.plan.is_finished


@pytest.mark.parametrize("state", ["Lost", "Drained"])
def test_reboot_waits_for_a_member_that_became_unavailable_during_the_command(cluster: FakeCluster, state: str) -> None:
    """The reboot would cost the quorum. A drained member may be about to reboot in a run from another machine."""
    cluster.view.nodes[1].state = state
    with pytest.raises(TimedOut):
        cluster.run(timeout=0.0, node="w", step=plans.REBOOT, pending=("n1",), done=("n2",))
    assert cluster.log == []
    cluster.view.nodes[1].state = "Ready"
    cluster.run()
    assert cluster.log[0] == "reboot w"


def test_member_that_its_command_has_rebooted_is_not_rebooted_again(cluster: FakeCluster) -> None:
    cluster.results["w"] = JobReport(exit_status=0, has_rebooted=True)
    cluster.run(reboot=True, pending=("w",))
    assert cluster.log == ["patch w"]


def test_member_that_has_left_the_cluster_does_not_block_the_run(cluster: FakeCluster) -> None:
    cluster.run(node="n9", step=plans.REBOOT, pending=("n8", "w"))
    assert cluster.log == ["patch w"]


def test_obstacles(cluster: FakeCluster) -> None:
    def codes(members: tuple[str, ...] = PLAN.pending, movable: tuple[str, ...] = ()) -> list[str]:
        return [getattr(text, "code", "") for text in plans.find_obstacles(members, cluster.view, movable)]

    cluster.group.resources.add().copies.add(node="n2", state="Joining")
    assert codes() == ["rolling.resyncing"]
    del cluster.group.resources[:]
    cluster.group.redundant = False
    assert (codes(), codes(movable=("db",)), codes(members=("w",))) == (["rolling.not_redundant"], [], [])
    cluster.group.in_maintenance = True
    assert codes() == ["maintenance.is_on"]
    cluster.group.stopped, cluster.view.nodes[2].state = True, "Lost"
    assert codes(members=("n1",)) == ["rolling.not_ready"]  # A skipped voter still counts for the majority.
