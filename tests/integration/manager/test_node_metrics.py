"""Tests for the node metrics, moves and outages that the charts of a group and of a node display."""

import io
import zipfile
from math import isnan
from pathlib import Path

import pytest
from google.protobuf.duration_pb2 import Duration

from hasys.api.schema.errors import Invalid
from hasys.api.schema.user_roles import Role
from hasys.manager.auth.accounts import User
from hasys.manager.database import Database
from hasys.manager.history.event_store import EventStore
from hasys.manager.history.node_metrics import RETENTION_SECONDS, ROW_SECONDS, SAMPLE_INTERVAL_SECONDS, STEP_SECONDS
from hasys.manager.history.node_metrics import NodeMetricsStore as MetricsStore
from hasys.manager.rpc_dispatch import Requester
from hasys.manager.services.node_metrics import Figures
from hasys.manager.v1 import manager_pb2 as pb
from hasys.model.errors import NotFound
from hasys.v1 import api_pb2 as api
from tests.proofs import proves
from tests.support.manager.enrollment import grant
from tests.support.manager.event_builders import T0, event
from tests.support.manager.registry import Registry

pytestmark = pytest.mark.anyio
REQUESTER = Requester("192.0.2.1", user=User("kim"))
START_TIME = T0 - T0 % ROW_SECONDS


class MetricsHarness:
    """A metrics store for one cluster, whose nodes are sampled in virtual time at the manager's interval."""

    def __init__(self, database: Database, directory: Path) -> None:
        self.now = float(START_TIME)
        self.clusters = Registry(directory, lambda: self.now)
        self.cluster = self.clusters.add("a")
        self.events = EventStore(database)
        self.database = database
        self.restart()

    def restart(self) -> None:
        self.store = MetricsStore(self.database, self.clusters, lambda: self.now)

    def report_metrics(self, **cpu: float) -> None:
        """Apply a status with the given CPU usage per node. Disk and network rates are derived from the same value."""
        status = api.StatusResponse(groups=[api.GroupView(name="web", phase="Running", nodes={"n1": "Active"})])
        for name, value in cpu.items():
            metrics = status.nodes.add(name=name).figures
            metrics.cpu, metrics.disk.written = value, value * 1000
            metrics.traffic["lo"].sent, metrics.traffic["eth0"].sent = 9e9, value * 10
        self.cluster.state.apply_status(status)

    async def advance(self, seconds: float, **cpu: float) -> None:
        for _ in range(round(seconds / SAMPLE_INTERVAL_SECONDS)):
            self.report_metrics(**cpu)
            await self.store.record_samples()
            self.now += SAMPLE_INTERVAL_SECONDS

    async def query(
        self, last: float = 600, *, group: str = "", node: str = "", can_view: bool = True
    ) -> pb.CourseResponse:
        service = Figures(self.store, self.events, self.clusters, lambda: self.now, lambda _: lambda *_: can_view)
        request = pb.CourseRequest(cluster="a", group=group, node=node, last=Duration(seconds=int(last)))
        return await service.course(request, REQUESTER)

    async def export(self, file_format: str, *cells: pb.TableCell) -> bytes:
        service = Figures(self.store, self.events, [], lambda: self.now, lambda _: lambda *_: True)
        request = pb.TableRequest(
            format=file_format, headers=["그룹", "CPU", "Memory"], rows=[pb.TableRow(cells=cells)]
        )
        return (await service.export(request, REQUESTER)).data


@pytest.fixture
async def harness(database: Database, tmp_path: Path) -> MetricsHarness:
    result = MetricsHarness(database, tmp_path)
    await result.clusters.set_access("a", grant("kim", Role.VIEWER))
    return result


def measured(values: object) -> list[float]:
    """Return the values, rounded, without the gaps."""
    return [round(value, 1) for value in values if not isnan(value)]  # type: ignore[attr-defined]


async def test_metrics_survive_manager_restart(harness: MetricsHarness) -> None:
    await harness.advance(ROW_SECONDS, n1=10)
    await harness.advance(STEP_SECONDS, n1=30)
    await harness.store.save()
    harness.restart()
    await harness.advance(STEP_SECONDS, n1=50)
    (series,) = (await harness.query(node="n1")).nodes
    assert measured(series.cpu) == [10.0] * (ROW_SECONDS // STEP_SECONDS) + [30.0, 50.0]
    assert measured(series.sent)[-1] == 500.0  # Loopback traffic is excluded.
    assert measured(series.written)[-1] == 50_000.0


async def test_period_without_samples_is_gap_and_not_zero(harness: MetricsHarness) -> None:
    await harness.advance(60, n1=10)
    harness.now += 120
    await harness.advance(60, n1=10)
    response = await harness.query(node="n1")
    (series,) = response.nodes
    assert response.step.seconds == STEP_SECONDS
    first = next(index for index, value in enumerate(series.cpu) if not isnan(value))
    assert [isnan(sample) for sample in series.cpu[first : first + 16]] == [False] * 4 + [True] * 8 + [False] * 4


async def test_long_range_uses_larger_steps_and_is_limited_by_retention(harness: MetricsHarness) -> None:
    await harness.advance(ROW_SECONDS * 2, n1=10)
    response = await harness.query(10 * RETENTION_SECONDS, node="n1")
    assert len(response.nodes[0].cpu) <= 361
    assert getattr(response, "from").seconds >= harness.now - RETENTION_SECONDS - response.step.seconds
    harness.now += RETENTION_SECONDS + ROW_SECONDS
    await harness.advance(ROW_SECONDS + SAMPLE_INTERVAL_SECONDS, n1=20)
    assert set(measured((await harness.query(RETENTION_SECONDS, node="n1")).nodes[0].cpu)) == {20.0}


@proves("F3", "F13")
async def test_metrics_response_includes_moves_and_outages(harness: MetricsHarness) -> None:
    await harness.advance(ROW_SECONDS, n1=10, n2=20)
    at = harness.now - T0 - 60
    await harness.events.add("a", [
        event(1, "GroupAssigned", at - 200, group="web", epoch=1),
        event(2, "GroupRunning", at - 199, group="web", epoch=1),
        event(3, "NodeLost", at, node="n1", cause="silent for 0.7 s"),
        event(4, "FailoverStarted", at + 0.1, group="web", node="n2", epoch=2, took=0.8, cause="n1 is lost"),
        event(5, "GroupRunning", at + 1.1, group="web", node="n2", epoch=2), event(6, "NodeReady", at + 30, node="n1"),
    ])  # fmt: skip
    group = await harness.query(group="web")
    assert next((item.kind, item.source, item.target) for item in group.moves) == ("failover", "n1", "n2")
    assert [(item.cause, item.lasted.ToMilliseconds()) for item in group.interruptions] == [("n1 is lost", 1800)]
    assert [item.node for item in group.nodes] == ["n1", "n2"]
    node = await harness.query(node="n1")
    assert [item.group for item in node.moves] == ["web", "web"]
    assert [(item.cause, item.lasted.ToMilliseconds()) for item in node.interruptions] == [("silent for 0.7 s", 30_000)]


@proves("F9")
async def test_group_history_is_returned_only_to_users_who_can_view_group(harness: MetricsHarness) -> None:
    await harness.advance(60, n1=10)
    await harness.events.add("a", [event(1, "GroupAssigned", harness.now - T0 - 30, group="web", epoch=1)])
    assert not (await harness.query(group="web", can_view=False)).nodes
    other = await harness.query(node="n1", can_view=False)
    assert (len(other.nodes), len(other.moves)) == (1, 0)
    await harness.clusters.set_access("a")
    with pytest.raises(NotFound):
        await harness.query(node="n1")


@proves("F16")
async def test_exported_table_has_numbers_empty_cells_and_no_formulas(harness: MetricsHarness) -> None:
    cells = pb.TableCell(text="=1+1"), pb.TableCell(number=12.5), pb.TableCell()
    assert (await harness.export("csv", *cells)).decode("utf-8-sig") == "그룹,CPU,Memory\r\n'=1+1,12.5,\r\n"
    sheet = zipfile.ZipFile(io.BytesIO(await harness.export("xlsx", *cells))).read("xl/worksheets/sheet1.xml")
    assert b'<c r="B2"><v>12.5</v>' in sheet
    assert b"<f>" not in sheet


@pytest.mark.parametrize(("file_format", "cells"), [("pdf", 3), ("csv", 2)])
async def test_export_rejects_unknown_format_and_ragged_rows(
    harness: MetricsHarness, file_format: str, cells: int
) -> None:
    with pytest.raises(Invalid):
        await harness.export(file_format, *[pb.TableCell()] * cells)
