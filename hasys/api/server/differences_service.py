"""The Differences service, which compares the facts that the nodes of a group report.

The complete facts stay in the leader's memory, and a new leader requests them again. Nodes that do not differ cause no
write to the store.
"""

import asyncio
import hmac
import math
import time
from collections.abc import Callable, Iterable
from contextlib import suppress
from dataclasses import dataclass, field
from functools import cached_property
from hashlib import sha256
from pathlib import Path

from hasys.api.schema import differences
from hasys.api.schema.errors import TooLarge
from hasys.api.schema.kinds import RESOURCES
from hasys.api.schema.prose_fields import set_prose
from hasys.api.schema.protobuf_time_conversion import now
from hasys.api.server import difference_updates, shared_config_differences
from hasys.api.server.call_context import CallContext, CommandWriter
from hasys.lease.wire import parse_secret
from hasys.model.cluster_view import ClusterView
from hasys.model.coded_messages import concat, msg
from hasys.model.errors import Conflict, NotFound, Refused
from hasys.model.log_format import escape_to_one_line
from hasys.placement.node_conditions import is_manual_only_target
from hasys.store.state_machine import ClusterStateMachine
from hasys.util.files import read_regular
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from hasys.v1 import store_pb2

REPORT_LIFETIME_SECONDS = 45.0
"""The time for which a node's facts count as current. Its agent confirms them every ten seconds."""
OVERDUE_SECONDS = 600.0
"""The time without a comparison after which a group is not redundant. An agent has tried several times by then."""
MAX_REPORT_BYTES = 2 * 1024 * 1024
"""The maximum size of the facts of one group on one node."""
JOB_ALERT_DELAY_SECONDS = 60.0
"""The time for a command to copy jobs from the Active, and for the other nodes to report them."""
MAX_ATTEMPTS = 5
MAX_REASON_CHARS = 256
MAX_EVENT_KEYS = 5
_PROGRAM_KINDS = tuple(kind.name for kind in RESOURCES.values() if kind.needs_software)
"""The kinds for which the agents always report facts. For other groups, only the first report shows that they will."""


@dataclass(slots=True)
class _GroupReports:
    """The facts that the nodes of one group have reported to this leader."""

    uid: str
    facts: dict[str, api.GroupFacts] = field(default_factory=dict)
    received_at: dict[str, float] = field(default_factory=dict)
    compared: object = None
    """Identifies the inputs of the last comparison, which is repeated only if they change."""
    keys: list[str] = field(default_factory=list)
    keys_version: str = ""
    examined: dict[str, str] = field(default_factory=dict)
    """The version of the keys that each node has examined."""
    first_compared: dict[str, int] = field(default_factory=dict)
    """The revision of the store that includes the result of each node's first complete comparison."""
    waiting_since: dict[str, float] = field(default_factory=dict)
    """The time since which each of the other nodes has been without a comparison."""
    first_seen: dict[str, float] = field(default_factory=dict)
    """The time at which each difference that is held back appeared."""
    job_alert_at: float | None = None
    """The time at which new differences in jobs are announced, if there are any."""

    def is_complete(self, node: str) -> bool:
        """Return whether a node has a current report on the keys of all nodes."""
        return node in self.facts and (
            self.examined[node] == self.keys_version or all(key in self.facts[node].facts for key in self.keys)
        )


class DifferencesService:
    """The handlers of the Differences service. They run only on the leader."""

    def __init__(
        self,
        machine: ClusterStateMachine,
        writer: CommandWriter,
        secret: Path,
        clock: Callable[[], float] = time.monotonic,
        get_view: Callable[[], ClusterView | None] = lambda: None,
    ) -> None:
        """``secret`` is the file with the lease secret, which all stores share."""
        self._secret = secret
        self._machine = machine
        self._writer = writer
        self._clock = clock
        self._get_view = get_view
        self._reports: dict[str, _GroupReports] = {}

    async def get(self, request: api.GetDifferencesRequest, call: CallContext) -> api.DifferencesResponse:
        """Return how the other nodes of a group differ from its Active."""
        group = self._require_group(request.group)
        active, reports = differences.reference_node(group), self._current_reports(group)
        response = api.DifferencesResponse(
            group=request.group,
            active=active,
            omitted=group.status.comparison.omitted,
            compared=len(reports.facts[active].facts) if active in reports.facts else 0,
            unreported=sorted(
                node.name
                for node in group.spec.nodes
                if node.name not in reports.first_compared and not reports.is_complete(node.name)
            ),
        )
        stored = {difference.key: difference for difference in group.status.comparison.differences}
        for item in differences.evaluate(group):
            view = response.differences.add(
                key=item.key,
                node=item.node,
                severity=differences.BREAKING if item.is_breaking else differences.NOTABLE,
                accepted=item.acceptance is not None,
                acceptance=item.acceptance,
                fingerprint=differences.difference_fingerprint(stored[item.key]),
            )
            set_prose(view, message=item.message)
        return response

    def complete_status(self, view: api.GroupView, revision: int) -> None:
        """Add the nodes of a redundant group whose comparison is not a part of the status at ``revision``.

        At first they do not count against the redundancy. They can take over, and every new leader starts without
        reports. Later they count like a difference, which prevents neither a failover nor planned work.
        """
        group = self._machine.group(view.name)
        if group is None or not view.redundant:
            return
        reports, active = self._current_reports(group), differences.reference_node(group)
        nodes = sorted(node for node, role in view.nodes.items() if role in ("Active", "Standby") and node != active)
        if reports.first_compared.get(active, math.inf) <= revision:
            nodes = [node for node in nodes if reports.first_compared.get(node, math.inf) > revision]
        if not nodes or group.metadata.owner:
            return
        if not (reports.facts or any(self._machine.list(kind, view.name) for kind in _PROGRAM_KINDS)):
            return
        if overdue := self._list_overdue(group, reports, nodes if active in reports.first_compared else [active]):
            alone = msg(
                "api.comparison_overdue",
                "{names} has not completed the comparison of nodes for {minutes} minutes or more, so a difference "
                "would go unnoticed; look for CheckIncomplete in 'hasys events'",
                names=", ".join(overdue),
                minutes=round(OVERDUE_SECONDS / 60),
            )
            view.redundant, view.only_differences = False, True
            set_prose(view, alone=alone)
        else:
            view.uncompared.extend(nodes)

    def _list_overdue(self, group: pb.Group, reports: _GroupReports, nodes: list[str]) -> list[str]:
        """Return the nodes for which this leader has waited too long, if a difference would count against them."""
        name, now, active = group.metadata.name, self._clock(), differences.reference_node(group)
        nodes = [node for node in nodes if now - reports.waiting_since.get(node, now) > OVERDUE_SECONDS]
        cluster = self._get_view() if nodes and group.spec.mode != pb.GroupSpec.Farm else None
        if cluster is None or name not in cluster.groups or cluster.now - cluster.leader_since <= OVERDUE_SECONDS:
            return []
        # A node that has just returned from an outage has had no time to report.
        changes = {node: info.seen.state_since or cluster.leader_since for node, info in cluster.nodes.items()}
        nodes = [node for node in nodes if cluster.now - changes.get(node, cluster.now) > OVERDUE_SECONDS]
        return [
            node for node in nodes if node == active or not is_manual_only_target(node, cluster.groups[name], cluster)
        ]

    async def accept(self, request: api.AcceptDifferencesRequest, call: CallContext) -> api.DifferencesResponse:
        """Accept differences as they are now, or revoke their acceptance, and return the new list."""
        call.caller.require_admin(msg("permission.accept_differences", "accept differences"))
        for attempt in range(MAX_ATTEMPTS):
            group = _copy(self._require_group(request.group))
            events = self._change_acceptances(group, request, call.caller.actor)
            try:
                await self._store(group, events, call, attempt)
                break
            except Conflict:
                if attempt == MAX_ATTEMPTS - 1:
                    raise
        return await self.get(api.GetDifferencesRequest(group=request.group), call)

    def _change_acceptances(self, group: pb.Group, request: api.AcceptDifferencesRequest, actor: str) -> list[pb.Event]:
        """Apply the request to ``group``, and return the event that records it. Raise ``Refused`` or ``NotFound``."""
        stored = {difference.key: difference for difference in group.status.comparison.differences}
        accepted = {acceptance.key for acceptance in group.status.comparison.acceptances}
        for key, fingerprint in sorted(request.keys.items()):
            if key not in stored and not (request.revoke and key in accepted):
                raise NotFound(
                    msg(
                        "api.difference_not_found",
                        "the nodes of {group} do not differ in {key!r}; 'hasys doctor diff {group}' lists the keys",
                        group=request.group,
                        key=key[:200],
                    )
                )
            if fingerprint and not request.revoke and fingerprint != differences.difference_fingerprint(stored[key]):
                raise Refused(msg("api.difference_changed", t"{key} has changed in the meantime; review it again"))
        keys = sorted(accepted & set(request.keys) if request.revoke else request.keys)
        if not keys:
            return []
        reason = escape_to_one_line(request.reason)[:MAX_REASON_CHARS]
        template = None if request.revoke else pb.DifferenceAcceptance(actor=actor, reason=reason, time=now())
        if not difference_updates.set_acceptances(group, keys, template):
            raise TooLarge(
                msg(
                    "api.too_many_acceptances",
                    "{group} has too many accepted differences; make the nodes more alike, or give a shorter reason",
                    group=request.group,
                )
            )
        names = ", ".join([*keys[:MAX_EVENT_KEYS], *(["..."] if len(keys) > MAX_EVENT_KEYS else [])])
        cause = concat(names, " (", reason, ")") if reason else names
        event_reason = "AcceptanceRevoked" if request.revoke else "DifferenceAccepted"
        return [difference_updates.comparison_event(event_reason, group, self._writer.name, cause, actor)]

    async def exchange(self, request: api.ExchangeFactsRequest, call: CallContext) -> api.ExchangeFactsResponse:
        """Compare a node's facts with those of the other nodes, and return the keys that it must examine."""
        call.caller.require_node(request.node, msg("permission.report", "report status"))
        for name in [name for name in self._reports if self._machine.group(name) is None]:
            del self._reports[name]
        response = api.ExchangeFactsResponse(digest_key=self._digest_key)
        for part, report in enumerate(request.groups):
            group = self._machine.group(report.group)
            if group is None or request.node not in (node.name for node in group.spec.nodes):
                continue
            reports = self._current_reports(group)
            if not self._receive(reports, request.node, report):
                response.groups.add(group=report.group, resend=True)
                continue
            await self._compare(group, reports, call, part)
            if report.keys_version != reports.keys_version:
                response.groups.add(group=report.group, keys=reports.keys, keys_version=reports.keys_version)
        return response

    @cached_property
    def _digest_key(self) -> bytes:
        """The key of the digests. The leader distributes it, because nodes without a store lack the lease secret."""
        return hmac.digest(parse_secret(read_regular(self._secret)), b"digests of the comparison of nodes", "sha256")

    def _receive(self, reports: _GroupReports, node: str, report: api.GroupFacts) -> bool:
        """Keep a node's facts, and return False if the node refers to facts that this leader does not have."""
        if not report.unchanged:
            if report.ByteSize() > MAX_REPORT_BYTES:
                raise TooLarge(msg("api.facts_too_large", t"the facts of {report.group} are too large"))
            reports.facts[node] = api.GroupFacts()  # A part of the request would keep all of it in memory.
            reports.facts[node].CopyFrom(report)
        elif node not in reports.facts or reports.facts[node].version != report.version:
            return False
        reports.received_at[node], reports.examined[node] = self._clock(), report.keys_version
        return True

    async def _compare(self, stored: pb.Group, reports: _GroupReports, call: CallContext, part: int) -> None:
        """Store the differences of a group if they have changed."""
        versions = {node: (facts.version, reports.examined[node]) for node, facts in reports.facts.items()}
        inputs = stored.metadata.resource_version, versions
        if inputs == reports.compared:
            return
        reports.keys = sorted(difference_updates.wanted_keys(stored, reports.facts))
        reports.keys_version = sha256("\n".join(reports.keys).encode()).hexdigest()[:16] if reports.keys else ""
        complete = list(filter(reports.is_complete, reports.facts))
        group = _copy(stored)
        difference_updates.update_differences(group, reports.facts)
        databases = [obj.postgresql for obj in self._machine.list("PostgreSQL", group.metadata.name)]
        is_settling = shared_config_differences.hold_back(stored, group, databases, reports.first_seen, self._clock())
        with suppress(Conflict, NotFound):  # The group has changed, and the next exchange compares it again.
            await self._store(group, [], call, part)
            reports.compared = None if is_settling or reports.job_alert_at is not None else inputs
            if differences.reference_node(group) in complete:
                reports.first_compared = dict.fromkeys(complete, self._machine.revision) | reports.first_compared
        await asyncio.sleep(0)  # A node can have many groups, and this process also sends heartbeats.

    async def _store(self, group: pb.Group, events: Iterable[pb.Event], call: CallContext, part: int) -> None:
        """Write a group whose comparison was updated, unless nothing has changed. May raise ``Conflict``."""
        events = [*events, *difference_updates.update_alert(group, self._writer.name, self._defer_job_alert(group))]
        if not group.status.comparison.ByteSize():
            group.status.ClearField("comparison")
        if group == self._machine.group(group.metadata.name):
            return
        update = store_pb2.Mutation(put_status=pb.Object(group=group), expect_version=group.metadata.resource_version)
        await self._writer.write(call, [update, *(store_pb2.Mutation(record=event) for event in events)], part=part)

    def _defer_job_alert(self, group: pb.Group) -> set[str]:
        """Return the keys that are not announced yet. They count against the redundancy all the same."""
        reports, keys = self._current_reports(group), difference_updates.list_new_job_keys(group)
        if not keys:
            reports.job_alert_at = None
            return keys
        commands = (self._machine.cluster() or pb.Cluster()).status.unfinished_commands
        is_changing = any(record.group == group.metadata.name and not record.interrupted for record in commands)
        if reports.job_alert_at is None or is_changing:
            reports.job_alert_at = self._clock() + JOB_ALERT_DELAY_SECONDS
        return keys if self._clock() < reports.job_alert_at else set()

    def _current_reports(self, group: pb.Group) -> _GroupReports:
        """Return the group's reports, without those that are outdated or come from nodes that have left it."""
        name, members = group.metadata.name, {node.name for node in group.spec.nodes}
        if name not in self._reports or self._reports[name].uid != group.metadata.uid:
            self._reports[name] = _GroupReports(group.metadata.uid)
        reports = self._reports[name]
        for node, received_at in list(reports.received_at.items()):
            if node not in members or self._clock() - received_at > REPORT_LIFETIME_SECONDS:
                del reports.facts[node], reports.received_at[node], reports.examined[node]
                if reports.first_compared.pop(node, None) is not None:
                    reports.waiting_since[node] = received_at
                reports.compared = None  # The node may come back with the same facts.
        waiting = members - reports.first_compared.keys()
        reports.waiting_since = {node: reports.waiting_since.get(node, self._clock()) for node in waiting}
        return reports

    def _require_group(self, name: str) -> pb.Group:
        group = self._machine.group(name)
        if group is None:
            raise NotFound(msg("api.group_not_found", "group {group!r} does not exist", group=name[:80]))
        return group


def _copy(group: pb.Group) -> pb.Group:
    copy = pb.Group()
    copy.CopyFrom(group)
    return copy
