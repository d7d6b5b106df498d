"""How busy nodes were, with what happened meanwhile."""

from __future__ import annotations

from collections.abc import Callable, Iterable

from hasys.api.schema.access import Role
from hasys.manager.calls import Asker
from hasys.manager.clusters import Cluster
from hasys.manager.live import Sees
from hasys.manager.outages.log import OutageLog
from hasys.manager.past import figures as kept
from hasys.manager.past.events import Events, Span
from hasys.manager.past.history import History, Moved, of_group
from hasys.manager.past.interruptions import Stretch
from hasys.manager.past.shown import interruption, lasted, move, stamp
from hasys.manager.past.words import Wanted, Word, mark
from hasys.manager.services.past import last_known_serving
from hasys.manager.v1 import manager_pb2 as pb
from hasys.model.errors import NotFound

SHORTEST = 600
"""Seconds."""
MOVES = 100
_SECOND = 10**6


class Figures:
    """The figures of a node are for everybody who may look at its cluster; moves for those who see the group."""

    def __init__(
        self,
        figures: kept.Figures,
        events: Events,
        clusters: Iterable[Cluster],
        clock: Callable[[], float],
        sees: Callable[[Asker], Sees],
        outages: OutageLog | None = None,
    ) -> None:
        self._figures = figures
        self._history = History(events, outages)
        self._clusters = clusters
        self._clock = clock
        self._sees = sees

    async def course(self, request: pb.CourseRequest, asker: Asker) -> pb.CourseResponse:
        cluster = next((one for one in self._clusters if one.id == request.cluster), None)
        if cluster is None or cluster.rights(asker.known).anywhere < Role.VIEWER:
            raise NotFound(f"this manager does not watch a cluster {request.cluster[:64]!r}")
        end = int(self._clock() + cluster.ahead) + 1
        begin = end - min(kept.KEPT, max(SHORTEST, request.last.seconds))
        span = Span(begin * _SECOND, end * _SECOND)
        if request.group:
            nodes, moves, interruptions = await self._of_group(cluster, request.group, span, self._sees(asker))
        else:
            nodes, moves, interruptions = await self._of_node(cluster, request.node, span, self._sees(asker))
        course = await self._figures.course(cluster.id, nodes, begin, end)
        return pb.CourseResponse(
            step=lasted(course.step * _SECOND), moves=map(move, moves), interruptions=map(interruption, interruptions),
            nodes=[
                pb.NodeCourse(
                    node=node, cpu=kinds[0], memory=kinds[1], received=kinds[2], sent=kinds[3], read=kinds[4],
                    written=kinds[5],
                )
                for node, kinds in course.nodes.items()
            ],
            **{"from": stamp(course.begin * _SECOND)},
        )  # fmt: skip

    async def _of_group(
        self, cluster: Cluster, group: str, span: Span, sees: Sees
    ) -> tuple[list[str], list[Moved], list[Stretch]]:
        news = cluster.picture.group(group)
        if not sees(cluster, news or pb.GroupNews()):
            return [], [], []
        moves = await self._history.moves(Wanted((of_group(cluster.id, group),)), span, MOVES)
        now = news.view if news is not None else None
        serves = None if news is None else last_known_serving(cluster, news)
        interruptions = await self._history.interruptions(cluster.id, group, span, serves, now.epoch if now else 0)
        nodes = {*now.nodes, *now.hindered} if now is not None else set[str]()
        return sorted(nodes | {one.line.node for one in moves}), moves, list(interruptions)

    async def _of_node(
        self, cluster: Cluster, node: str, span: Span, sees: Sees
    ) -> tuple[list[str], list[Moved], list[Stretch]]:
        moves = await self._history.moves(Wanted(((Word(mark("cluster", cluster.id)),),)), span, MOVES)
        own = [
            one
            for one in moves
            if node in (one.line.node, one.line.previous)
            and sees(cluster, cluster.picture.group(one.line.group) or pb.GroupNews())
        ]
        return [node], own, await self._history.absences(cluster.id, node, span)
