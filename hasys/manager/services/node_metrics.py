"""The ``Figures`` service, which returns node metrics together with the moves and interruptions of the same time."""

import asyncio
from collections.abc import Callable, Iterable

from hasys.api.schema.errors import Invalid
from hasys.api.schema.prose_fields import replace_prose
from hasys.api.schema.user_roles import Role
from hasys.manager.cluster_registry import WatchedCluster
from hasys.manager.history import node_metrics
from hasys.manager.history.availability_calculation import ServingInterval
from hasys.manager.history.event_store import EventStore, TimeSpan
from hasys.manager.history.export import MEDIA_TYPES, export_table
from hasys.manager.history.group_history import GroupHistory, MoveRecord, group_terms
from hasys.manager.history.protobuf_conversion import (
    duration_from_micros,
    interruption_to_proto,
    move_to_proto,
    timestamp_from_micros,
)
from hasys.manager.history.search_index_tokenizer import SearchQuery, SearchTerm, field_term
from hasys.manager.history.visible_events import VisibleEvents
from hasys.manager.live_updates import GroupFilter
from hasys.manager.outages.outage_store import OutageLog
from hasys.manager.rpc_dispatch import Requester
from hasys.manager.services.history import was_serving_at_last_quorum
from hasys.manager.v1 import manager_pb2 as pb
from hasys.model.coded_messages import msg
from hasys.model.errors import NotFound

MIN_RANGE_SECONDS = 600
MAX_MOVES = 100
TABLE_FORMATS = ("csv", "xlsx")
MAX_TABLE_COLUMNS, MAX_TABLE_ROWS = 20, 20_000
_MICROS_PER_SECOND = 10**6


class Figures:
    """Serves node metrics to every viewer of the cluster. Moves are included only for groups that the user sees."""

    def __init__(
        self,
        metrics: node_metrics.NodeMetricsStore,
        events: EventStore,
        clusters: Iterable[WatchedCluster],
        clock: Callable[[], float],
        filter_for: Callable[[Requester], GroupFilter],
        outages: OutageLog | None = None,
    ) -> None:
        self._metrics = metrics
        self._events = events
        self._history = GroupHistory(events, outages)
        self._clusters = clusters
        self._clock = clock
        self._filter_for = filter_for

    async def export(self, request: pb.TableRequest, requester: Requester) -> pb.File:
        """Return the table of the request as a file."""
        if request.format not in TABLE_FORMATS:
            raise Invalid(
                (),
                msg("event_history.format_invalid", "format: must be one of {names}", names=", ".join(TABLE_FORMATS)),
            )
        width = len(request.headers)
        is_rectangular = all(len(row.cells) == width for row in request.rows)
        if not is_rectangular or not 0 < width <= MAX_TABLE_COLUMNS or len(request.rows) > MAX_TABLE_ROWS:
            raise Invalid(
                (),
                msg(
                    "manager_api.table_invalid",
                    "the table must have 1 to {columns} columns and at most {rows} rows; narrow it with the filter",
                    columns=MAX_TABLE_COLUMNS,
                    rows=MAX_TABLE_ROWS,
                ),
            )
        rows = [[cell.number if cell.HasField("number") else cell.text for cell in row.cells] for row in request.rows]
        data = await asyncio.to_thread(export_table, request.format, list(request.headers), rows)
        return pb.File(name=f"hasys-monitoring.{request.format}", type=MEDIA_TYPES[request.format], data=data)

    async def course(self, request: pb.CourseRequest, requester: Requester) -> pb.CourseResponse:
        """Return the recent metrics of one node, or of the nodes of one group."""
        cluster = next((item for item in self._clusters if item.id == request.cluster), None)
        if cluster is None or cluster.rights(requester.current_user).highest_role < Role.VIEWER:
            raise NotFound(
                msg(
                    "manager_api.unknown_cluster",
                    "cluster {cluster!r} is not connected to this web manager",
                    cluster=request.cluster[:64],
                )
            )
        end = int(self._clock() + cluster.clock_skew) + 1
        begin = end - min(node_metrics.RETENTION_SECONDS, max(MIN_RANGE_SECONDS, request.last.seconds))
        span = TimeSpan(begin * _MICROS_PER_SECOND, end * _MICROS_PER_SECOND)
        if request.group:
            nodes, moves, interruptions = await self._group_history(
                cluster, request.group, span, self._filter_for(requester)
            )
        else:
            nodes, moves, interruptions = await self._node_history(
                cluster, request.node, span, self._filter_for(requester)
            )
        series = await self._metrics.series(cluster.id, nodes, begin, end)
        response = pb.CourseResponse(
            step=duration_from_micros(series.step * _MICROS_PER_SECOND), moves=map(move_to_proto, moves),
            interruptions=map(interruption_to_proto, interruptions),
            nodes=[
                pb.NodeCourse(
                    node=node, cpu=values[0], memory=values[1], received=values[2], sent=values[3], read=values[4],
                    written=values[5],
                )
                for node, values in series.nodes.items()
            ],
            **{"from": timestamp_from_micros(series.begin * _MICROS_PER_SECOND)},
        )  # fmt: skip
        visible = await VisibleEvents.load(self._events, [cluster], requester.current_user, self._filter_for(requester))
        if not request.group and cluster.id in visible.filters:
            for interruption in response.interruptions:
                replace_prose(interruption, visible.filters[cluster.id].redact_shared_text)
        return visible.filtered(cluster.id, response)

    async def _group_history(
        self, cluster: WatchedCluster, group: str, span: TimeSpan, can_see: GroupFilter
    ) -> tuple[list[str], list[MoveRecord], list[ServingInterval]]:
        """Return the group's nodes, moves and interruptions. All are empty if the user may not see the group."""
        update = cluster.state.group(group)
        if not can_see(cluster, update or pb.GroupNews()):
            return [], [], []
        moves = await self._history.moves(SearchQuery((group_terms(cluster.id, group),)), span, MAX_MOVES)
        view = update.view if update is not None else None
        serving = None if update is None else was_serving_at_last_quorum(cluster, update)
        interruptions = await self._history.interruptions(cluster.id, group, span, serving, view.epoch if view else 0)
        nodes = {*view.nodes, *view.hindered} if view is not None else set[str]()
        return sorted(nodes | {item.timeline.node for item in moves}), moves, list(interruptions)

    async def _node_history(
        self, cluster: WatchedCluster, node: str, span: TimeSpan, can_see: GroupFilter
    ) -> tuple[list[str], list[MoveRecord], list[ServingInterval]]:
        """Return the node, the visible moves to or from it, and the intervals in which it was down."""
        moves = await self._history.moves(
            SearchQuery(((SearchTerm(field_term("cluster", cluster.id)),),)), span, MAX_MOVES
        )
        visible = [
            item
            for item in moves
            if node in (item.timeline.node, item.timeline.previous)
            and can_see(cluster, cluster.state.group(item.timeline.group) or pb.GroupNews())
        ]
        return [node], visible, await self._history.node_downtime(cluster.id, node, span)
