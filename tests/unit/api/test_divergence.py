"""Test how diverged writes get from a node's disk into the status, and that only a user's choice ends that state."""

import os
from collections.abc import Sequence
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from hasys.api.client.caller_certificate_identity import NODE, Caller
from hasys.api.schema.diverged_writes import explain_unresolved, list_unresolved
from hasys.api.schema.json_output import status_json
from hasys.api.schema.protobuf_time_conversion import format_time
from hasys.api.server.agent_reports import plan_report_mutations
from hasys.api.server.divergence_updates import MAX_UNRESOLVED, plan_resolution
from hasys.cli.commands.check import MonitoringPluginStatus, find_problems
from hasys.cli.output.status_headline import list_headlines
from hasys.config.state.divergences import Divergence, DivergenceIndex
from hasys.manager.notifications.incidents import IncidentAggregator
from hasys.manager.v1 import manager_pb2
from hasys.model.errors import NotFound
from hasys.reconciler.cluster.divergence_reporter import DivergenceReporter
from hasys.store.leader.group_status import describe_group, read_inputs
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from tests.support.messages import has_message
from tests.support.store.builders import GROUP, CommandLog, group

pytestmark = pytest.mark.anyio

SINCE = int(datetime(2026, 3, 1, 9, 30, tzinfo=UTC).timestamp())
FILES = Divergence("a", "web", "ReplicatedDirectory", ("data",), SINCE, SINCE + 60)
COMMITS = Divergence("b", "web", "PostgreSQL", ("db",), SINCE + 1, SINCE + 61, commits=51)


@pytest.fixture
def anyio_backend() -> str:
    return "asyncio"


class Cluster:
    """A store with the group ``web``, and the reporter of n2."""

    def __init__(self, data_dir: Path) -> None:
        self.index, self.ignores_reports = DivergenceIndex(data_dir), False
        self.start_generation()

    def start_generation(self) -> None:
        self.log = CommandLog()
        self.log.must_put(group("web"))

    @property
    def group(self) -> pb.Group:
        return self.log.stored(GROUP).group

    @property
    def unresolved(self) -> list[str]:
        return [writes.id for writes in list_unresolved(self.group.status)]

    @property
    def events(self) -> list[pb.Event]:
        return [obj.event for obj in self.log.machine.list("Event")]

    async def report(self, name: str, writes: Sequence[pb.DivergedWrites], node: str = "n2") -> None:
        request = api.ReportRequest(node=node, divergences={name: api.DivergenceReport(writes=writes)})
        _, mutations = plan_report_mutations(request, Caller(NODE, node), self.log.machine)
        if mutations and not self.ignores_reports:
            assert self.log.apply(*mutations).done

    async def add_and_compare(self, *divergences: Divergence) -> None:
        for divergence in divergences:
            self.index.add(divergence)
        cache: Any = SimpleNamespace(synced=True, stale=False, groups={"web": self.group})
        await DivergenceReporter("n2", self.index, cache, self.report).compare()

    def resolve(self, *ids: str) -> None:
        request = api.ResolveDivergenceRequest(group="web", ids=ids)
        if mutations := plan_resolution(request, "kim", self.log.machine, "n1"):
            assert self.log.apply(*mutations).done

    def status(self, *, quorum: bool = True) -> api.StatusResponse:
        view = describe_group(self.log.machine, self.group, None, read_inputs(self.group))
        view.phase, view.active, view.only_differences = "Running", "n1", True
        return api.StatusResponse(cluster=api.ClusterView(quorum=quorum), groups=[view])


@pytest.fixture
def cluster(tmp_path: Path) -> Cluster:
    return Cluster(tmp_path)


async def test_status_says_which_writes_are_out_of_service_and_from_when(cluster: Cluster) -> None:
    await cluster.add_and_compare(FILES, COMMITS)
    problem, advice = list_headlines(cluster.status(), format_time)
    assert has_message(problem, "divergence.since", node="n2", time="2026-03-01T09:30:00.000Z")
    assert has_message(problem, "divergence.commits", count=51, names="db")
    assert has_message(advice, "headline.choose_side", group="web")
    assert problem in list_headlines(cluster.status(quorum=False), format_time)
    assert has_message(explain_unresolved(cluster.group), "divergence.unresolved", names="n2")
    assert [level for level, _ in find_problems(cluster.status(), datetime.now(UTC))] == [
        MonitoringPluginStatus.CRITICAL
    ]
    assert status_json(cluster.status())["groups"][0]["divergedWrites"][1] == {
        "id": "b", "node": "n2", "kind": "PostgreSQL", "resources": ["db"], "commits": 51,
        "since": "2026-03-01T09:30:01.000Z", "found": "2026-03-01T09:31:01.000Z",
    }  # fmt: skip


async def test_unknown_beginning_is_not_invented(cluster: Cluster) -> None:
    await cluster.add_and_compare(replace(COMMITS, since=0, commits=0))
    assert has_message(cluster.events[0].cause, "divergence.before", time="2026-03-01 09:31:01 UTC")


async def test_one_alert_stays_open_until_all_writes_are_resolved(cluster: Cluster) -> None:
    for _ in range(2):
        await cluster.add_and_compare(FILES, COMMITS)
    for ids in (["a"], ["a"], ["b"]):
        cluster.resolve(*ids)
    alerts, states = IncidentAggregator(manager_pb2.Incident()), []
    for event in cluster.events:
        alerts.add_event(event, 0, 0)
        states.append((event.reason, event.type, bool(alerts.open_problems())))
    assert states == [
        ("WritesOutOfService", "Critical", True),
        ("DivergencePartlyResolved", "Normal", True),
        ("DivergenceResolved", "Normal", False),
    ]
    assert not explain_unresolved(cluster.group)
    assert not list_headlines(cluster.status(), format_time)


async def test_record_is_repeated_until_a_store_has_it(cluster: Cluster) -> None:
    cluster.ignores_reports = True  # The leader runs an older version.
    await cluster.add_and_compare(FILES)
    cluster.ignores_reports = False
    await cluster.add_and_compare()
    assert cluster.unresolved == ["a"]
    cluster.start_generation()
    await cluster.add_and_compare()
    assert cluster.unresolved == ["a"]


async def test_state_outlives_the_disk_of_the_node(cluster: Cluster, tmp_path: Path) -> None:
    await cluster.add_and_compare(FILES)
    cluster.index = DivergenceIndex(tmp_path / "new-disk")
    await cluster.add_and_compare(COMMITS)
    assert cluster.unresolved == ["a", "b"]


async def test_choice_is_final_but_does_not_cover_later_writes(cluster: Cluster) -> None:
    await cluster.add_and_compare(FILES)
    cluster.resolve("a")
    await cluster.add_and_compare(FILES)  # The replica tries to rejoin again.
    assert (cluster.unresolved, cluster.index.entries()) == ([], [])
    await cluster.add_and_compare(replace(FILES, id="c"))
    assert [writes.id for writes in cluster.group.status.diverged_writes] == cluster.unresolved == ["c"]
    with pytest.raises(NotFound):
        cluster.resolve("c", "unknown")
    assert cluster.unresolved == ["c"]


async def test_records_beyond_the_limit_wait_on_their_node(cluster: Cluster) -> None:
    await cluster.add_and_compare(*(replace(FILES, id=f"{number:03}") for number in range(MAX_UNRESOLVED + 1)))
    cluster.resolve(*cluster.unresolved)
    await cluster.add_and_compare()
    assert cluster.unresolved == [f"{MAX_UNRESOLVED:03}"]


async def test_node_reports_only_its_own_unresolved_writes(cluster: Cluster) -> None:
    writes = pb.DivergedWrites(id="a", node="n1", resolved=True, since={"seconds": 1 << 62}, found={"seconds": -1})
    await cluster.report("web", [writes], node="n3")
    assert not cluster.unresolved
    await cluster.report("web", [writes])
    assert [(each.node, each.HasField("since")) for each in list_unresolved(cluster.group.status)] == [("n2", False)]


async def test_replica_waits_for_the_report_while_an_agent_can_make_it(cluster: Cluster) -> None:
    index = cluster.index
    index.add(FILES)
    assert not index.awaits_report("web", ["data"])
    lock = index.become_reporter()
    assert (index.awaits_report("web", ["data"]), index.awaits_report("web", ["db"])) == (True, False)
    await cluster.add_and_compare()
    assert not index.awaits_report("web", ["data"])
    os.close(lock)


@pytest.mark.parametrize(("yielded", "is_asked"), [(SINCE - 1, True), (SINCE + 30, False), (SINCE + 3600, True)])
def test_user_who_has_given_up_a_side_is_not_asked_about_it_again(tmp_path: Path, yielded: int, is_asked: bool) -> None:
    index = DivergenceIndex(tmp_path)
    index.note_yield(yielded)
    index.add(FILES)
    assert bool(index.entries()) is is_asked
