"""The page of ``hasys status``: a row for each service, a line for the servers, and a note for each problem."""

from collections import Counter
from collections.abc import Collection, Iterable, Iterator

from rich.console import Group as Stack
from rich.console import RenderableType
from rich.text import Text

from hasys.api.schema.prose_fields import get_prose
from hasys.api.schema.protobuf_time_conversion import detection_of, format_time, seconds
from hasys.api.schema.reasons import redundancy_reason
from hasys.api.schema.replica_progress import describe_verification
from hasys.api.schema.service_state import (
    is_competing,
    is_down,
    is_lone_survivor,
    is_serving,
    is_start_pending,
    lacks_standby,
    list_lost_nodes,
)
from hasys.cli.output import cluster_status_tables as tables
from hasys.cli.output.database_config import describe_configuration_problems
from hasys.cli.output.database_status import database_argument
from hasys.cli.output.printing import TimeFormatter, make_table, styled_state
from hasys.cli.output.status_headline import is_starting_alone
from hasys.cli.output.tables import SummaryLine
from hasys.cli.output_translation import translate
from hasys.model.coded_messages import concat, join_texts, msg
from hasys.model.display_name import get_display_name
from hasys.model.message_codes import Code, ReasonKind
from hasys.model.placement_records import Phase
from hasys.v1 import api_pb2 as api

_COLUMNS = ("GROUP", "STATE", "ACTIVE", "STANDBY", "ADDRESS", "DATA", "REDUNDANT")
_MAX_NODES = 8
"""In a larger cluster, the nodes that are ready are only counted."""
_PRIMARY_STATES = ("Writing", "Primary")
_CURRENT_STATES = (*_PRIMARY_STATES, "InStep")
_RESYNC_STATES = ("Joining", "Copying", "Rewinding")
_NORMAL_MONITOR_STATES = ("Ok", "Waiting", "")
_COMPETING = msg("overview.competing", "on the other side")


def render_overview(
    status: api.StatusResponse, time_formatter: TimeFormatter = format_time, *, lists_parts: bool = False
) -> Stack:
    """Return the page. ``lists_parts`` adds the resources, monitors, backups and drills that are in order."""
    lost = {node.name for node in list_lost_nodes(status)}
    lost |= {node.name for node in status.nodes if is_competing(node, status)}  # Their reports are as outdated.
    notes = [
        (group.name, note)
        for group in status.groups
        for note in (
            *_list_group_notes(group, status, lost),
            *tables.list_activity_notes(group, time_formatter, includes_successes=lists_parts),
            *(() if lists_parts else _list_part_problems(group, status, lost)),
        )
    ]
    rows = [_group_row(group, status, lost) for group in status.groups]
    parts = [row for group in status.groups for row in tables.list_part_rows(group)] if lists_parts else []
    sections: list[list[RenderableType]] = [
        [*tables.render_headlines(status, time_formatter), *_list_cluster_problems(status, lost)],
        [make_table(_COLUMNS, rows) if rows else tables.render_no_groups(status.cluster), *_render_notes(notes)],
        [make_table(("RESOURCE", "STATE", "NODE", "MESSAGE"), parts)] if parts else [],
        [_summarize_nodes(status), *_render_notes(_list_node_notes(status))],
    ]
    return Stack(*[part for section in sections if section for part in (Text(), *section)][1:])


def _render_notes(notes: Iterable[tuple[str, str]]) -> Iterator[Text]:
    """Yield each note once, after the names of the groups or nodes to which it applies."""
    subjects: dict[str, dict[str, None]] = {}
    for name, note in notes:
        if note:
            subjects.setdefault(note, {})[name] = None
    for note, names in subjects.items():
        yield Text.assemble((", ".join(names) + ": ", "bold"), (translate(note), "yellow"))


# ---------------------------------------------------------------- cluster and nodes
def _list_cluster_problems(status: api.StatusResponse, lost: Collection[str]) -> Iterator[Text]:
    cluster = status.cluster
    if not cluster.quorum and not is_lone_survivor(status):
        yield Text(translate(tables.format_no_quorum(cluster)), "bold red")
    yield from tables.list_site_problems(status)
    detection = detection_of(cluster)
    warnings = (
        get_prose(cluster, "policy_change"),
        tables.format_false_assumption(status),
        get_prose(cluster, "last_node") if cluster.absent_voter not in lost else "",
        tables.format_detection(cluster)
        if detection and not detection.matches(seconds(cluster.detection_time))
        else "",
    )
    yield from (Text(translate(warning), "bold yellow") for warning in warnings if warning)


def _summarize_nodes(status: api.StatusResponse) -> SummaryLine:
    cluster, is_large = status.cluster, len(status.nodes) > _MAX_NODES
    items = [Text.assemble((translate("cluster "), "dim"), (cluster.name, "bold"))]
    if cluster.policy:
        items.append(Text(translate(msg("status_view.policy", t"policy {cluster.policy}"))))
    if is_large:
        count = sum(node.state == "Ready" for node in status.nodes)
        items.append(Text(translate(msg("overview.ready_count", t"{count} Ready")), "green"))
    for node in (node for node in status.nodes if not (is_large and node.state == "Ready")):
        remarks = ", ".join(filter(None, (translate(node.role) if node.role == "Witness" else "", node.site)))
        state = Text(translate(_COMPETING), "bold red") if is_competing(node, status) else styled_state(node.state)
        items.append(Text.assemble((node.name, "bold"), f" ({remarks}) " if remarks else " ", state))
    return SummaryLine(items)


def _list_node_notes(status: api.StatusResponse) -> Iterator[tuple[str, str]]:
    is_waiting = is_starting_alone(status)
    has_sites = len({node.site for node in status.nodes}) > 1
    for node in status.nodes:
        yield node.name, tables.format_maintenance(node)
        if node.HasField("guard") and not node.guard.armed and node.state != "Lost":
            yield node.name, tables.GUARD_NOT_ARMED
        if node.message_code == Code.CERTIFICATE_REFUSED or is_competing(node, status):
            continue  # A headline gives the cause.
        # These messages advise commands. The headline does so when one is needed, except for the loss of a site.
        is_advice = node.state == "Lost" and is_waiting
        if not is_advice and (node.message_code != Code.NO_LEADER or has_sites):
            yield node.name, get_prose(node, "message") or get_prose(node.guard, "message")


# ---------------------------------------------------------------- groups
def _group_row(group: api.GroupView, status: api.StatusResponse, lost: Collection[str]) -> list[str | Text]:
    display_name = get_display_name(group.labels)
    return [
        Text(f"{display_name} ({group.name})" if display_name else group.name, "bold"),
        styled_state(group.phase),
        *tables.list_node_cells(group),
        Text(", ".join(group.addresses) or "-"),
        _data_cell(group, lost) if status.cluster.quorum or group.held_by else Text("-"),
        _redundancy_cell(group),
    ]


def _redundancy_cell(group: api.GroupView) -> Text:
    if not is_serving(group):
        return Text("-")
    if not group.redundant:
        return Text(translate("no"), "yellow")
    mode = tables.displayed_failover_mode(group)
    return Text(translate("yes"), "green") if mode in ("Auto", "") else Text(translate(mode), "yellow")


def _data_cell(group: api.GroupView, lost: Collection[str]) -> Text:
    """Sum up the replicas of all the group's data. A volume reports none, and has a message if one is out of sync."""
    replicas = [(replica.node, replica.state) for resource in group.resources for replica in resource.copies]
    if is_serving(group):  # A database that is stopped does not say whether it is in sync.
        replicas += [(replica.node, replica.state) for each in group.resources for replica in each.database.replicas]
    states = Counter(state if node not in lost else "Unknown" for node, state in replicas)
    nodes = {node for node, _ in replicas}
    outdated = {node for node, state in replicas if node in lost or state not in (*_CURRENT_STATES, "Following")}
    if is_serving(group) and group.active:  # A former Active that returns has not replaced its last report yet.
        outdated |= {node for node, state in replicas if state in _PRIMARY_STATES and node != group.active}
    volumes = {resource.state for resource in group.resources if resource.kind == "Volume"}
    if "Failed" in volumes or states["Broken"]:
        text, style = msg("overview.data_broken", "broken"), "bold red"
    elif group.diverged_writes:
        text, style = msg("overview.data_diverged", "diverged"), "bold red"
    elif not nodes:
        text, style = msg("overview.data_on_volume", "on a volume") if volumes else "-", ""
    elif any(states[state] for state in _RESYNC_STATES):
        text, style = msg("overview.data_resyncing", "resyncing"), "yellow"
    elif set(states) == {"Unknown"}:
        text, style = msg("overview.data_unknown", "unknown"), "yellow"
    elif is_serving(group) and nodes - outdated == {group.active}:
        text, style = msg("overview.data_alone", "not replicated"), "yellow"
    elif outdated:
        text, style = msg("overview.data_out_of_sync", "out of sync"), "yellow"
    elif len(nodes - {node for node, state in replicas if state == "Following"}) < 2:
        text, style = msg("overview.data_asynchronous", "asynchronous"), ""
    else:
        text, style = msg("overview.data_in_sync", "in sync"), "green"
    return Text(translate(text), style)


def _list_group_notes(group: api.GroupView, status: api.StatusResponse, lost: Collection[str]) -> Iterator[str]:
    """Yield why a group does not serve or would not fail over, unless the headline has said that."""
    if is_start_pending(group):
        return
    yield get_prose(group, "reason")
    is_alone = bool(lost) and lacks_standby(group) and all(n in (group.active, *lost) for n in group.nodes)
    is_changing = group.phase in (Phase.STARTING, Phase.STOPPING, Phase.FAILING_OVER)
    is_diverged = bool(group.diverged_writes) and group.only_differences
    cause = None if is_alone or is_changing or is_diverged else _explain_not_redundant(group, status.cluster)
    yield from tables.list_redundancy_notes(group, cause, lost)


def _explain_not_redundant(group: api.GroupView, cluster: api.ClusterView) -> str:
    reason = redundancy_reason(group)
    if reason.kind == ReasonKind.NEEDED_FOR_MAJORITY and cluster.policy == "safe" and not cluster.policy_change:
        return msg("overview.policy_safe", "under the policy safe, a failover is manual; see 'hasys help two-servers'")
    if reason.kind == ReasonKind.VOTERS_UNREACHABLE:
        return msg("overview.needs_voters", "no failover is possible without {names}", names=", ".join(reason.nodes))
    cause: str = get_prose(group, "alone")
    return cause


def _list_part_problems(group: api.GroupView, status: api.StatusResponse, lost: Collection[str]) -> Iterator[str]:
    """Yield a note for each resource, monitor and farm instance that is not in order, as far as that is known."""
    for instance in (instance for instance in group.seats if instance.node not in lost):
        problems = tables.list_instance_problems(instance)
        if problems or (instance.phase != group.phase and not group.stopped):
            yield _describe_part(instance.node, instance.phase, "", join_texts("; ", problems))
    if group.seats or not (status.cluster.quorum or group.active):
        return
    for resource in (resource for resource in group.resources if resource.node not in lost):
        state, node = resource.state, resource.node
        if state == "Stopped" and not node and not (group.stopped or is_down(group)):
            continue  # It belongs to other nodes.
        is_explained = state == "Failed" and f": {resource.message}" in group.reason and not is_start_pending(group)
        facts = [
            "" if is_explained else get_prose(resource, "message"),
            *describe_configuration_problems(database_argument(group, resource), resource.database),
            *map(describe_verification, resource.copies),
            *_describe_stalled_archiver(resource.database),
        ]
        if any(facts) or state == "Failed" or (state != "Running" and is_serving(group)):
            message = join_texts("; ", filter(None, facts))
            yield _describe_part(f"{resource.kind}/{resource.name}", state, node, message)
    for monitor in group.monitors:
        if monitor.state not in _NORMAL_MONITOR_STATES and monitor.node not in lost:
            yield _describe_part(f"Monitor/{monitor.name}", monitor.state, monitor.node, get_prose(monitor, "message"))


def _describe_stalled_archiver(database: api.DatabaseView) -> Iterator[str]:
    for replica in database.replicas:
        if replica.state == "Primary" and (state := replica.details.archiver.state) == "Stalled":
            yield msg(
                "database_status.archive", "WAL archive on {node}: {state}", node=replica.node, state=translate(state)
            )


def _describe_part(name: str, state: str, node: str, message: str) -> str:
    if state == "Running":
        subject = name
    elif node:
        subject = msg("overview.part_on_node", t"{name} is {state} on {node}")
    else:
        subject = msg("overview.part", t"{name} is {state}")
    return concat(subject, ": ", message) if message else subject
