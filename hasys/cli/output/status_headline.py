"""The sentences that say what has happened to the servers and the services, and what to do next."""

from collections.abc import Iterator, Sequence

from hasys.api.schema.diverged_writes import describe_writes
from hasys.api.schema.prose_fields import get_prose
from hasys.api.schema.protobuf_time_conversion import seconds
from hasys.api.schema.service_state import (
    describe_service,
    format_actives,
    format_names,
    has_blocked_writes,
    has_failed_over,
    is_down,
    is_failing_over,
    is_or_are,
    is_retried_locally,
    is_serving,
    is_start_pending,
    lacks_standby,
    list_lost_nodes,
    needs_recovery,
)
from hasys.cli.output.printing import TimeFormatter
from hasys.model.coded_messages import msg
from hasys.model.message_codes import Code, ReasonKind
from hasys.model.placement_records import Phase
from hasys.v1 import api_pb2 as api


def list_headlines(status: api.StatusResponse, time_formatter: TimeFormatter) -> list[str]:
    """Return the problem, its effect on the groups and the next step, or nothing if nothing is down or diverged."""
    return [*describe_situation(status, time_formatter), *_list_next_steps(status)]


def describe_situation(status: api.StatusResponse, time_formatter: TimeFormatter) -> Iterator[str]:
    """Yield the headlines without any advice."""
    yield from _describe_lost_nodes(status, time_formatter)
    yield from (get_prose(node, "message") for node in status.nodes if node.message_code == Code.CERTIFICATE_REFUSED)
    yield from (describe_divergence(group, time_formatter) for group in status.groups if group.diverged_writes)
    down = [group for group in status.groups if is_down(group)]
    if blocked := [group for group in down if has_blocked_writes(group)]:
        yield msg("headline.writes_wait", "Writes to {names} are waiting.", names=format_names(blocked))
    down = [group for group in down if not has_blocked_writes(group)]
    if known := [group for group in down if status.cluster.quorum or group.phase == Phase.FAILED]:
        yield msg("headline.down", "{names} {en_is} down.", names=format_names(known), en_is=is_or_are(known))
    if unknown := [group for group in down if not status.cluster.quorum and group.phase != Phase.FAILED]:
        yield msg("headline.unknown", "Not known to be in service: {names}.", names=format_names(unknown))
    if pending := [group for group in status.groups if is_start_pending(group)]:
        yield describe_pending_start(pending)
    if not list_lost_nodes(status):
        return
    if moving := [group for group in status.groups if is_failing_over(group) and not is_start_pending(group)]:
        yield msg(
            "headline.moving", "{names} {en_is} failing over.", names=format_names(moving), en_is=is_or_are(moving)
        )
    alike: dict[tuple[bool, str, bool], list[api.GroupView]] = {}
    for group in filter(is_serving, status.groups):
        alike.setdefault((not has_failed_over(group), format_actives(group), lacks_standby(group)), []).append(group)
    yield from (describe_service(groups) for _, groups in sorted(alike.items()))


def describe_divergence(group: api.GroupView, time_formatter: TimeFormatter) -> str:
    """Say which acknowledged writes of the group are out of service, and from when."""
    return msg(
        "headline.diverged",
        "Two sides of {group} have written separately. These acknowledged writes are out of service: {what}.",
        group=group.name,
        what=describe_writes(group.diverged_writes, time_formatter),
    )


def _describe_lost_nodes(status: api.StatusResponse, time_formatter: TimeFormatter) -> Iterator[str]:
    if not (lost := list_lost_nodes(status)):
        return
    names = format_names(lost)
    if node := _find_cut_off_node(status):
        yield msg("headline.cut_off", t"{node} has a network fault, and cannot reach {names}.")
    elif any(group.typed_reason.kind == ReasonKind.PEER_ALIVE for group in status.groups):
        yield msg("headline.peer_alive", t"{names} is unreachable, but seems to be running.")
    elif any(map(is_down, status.groups)):
        # Silence does not prove that a machine is off, and a user who believes so may start its groups twice.
        yield msg(
            "headline.lost",
            "{names} {en_is} down or unreachable. Silence does not prove that a machine is off.",
            names=names,
            en_is=is_or_are(lost),
        )
    elif all(node.HasField("lost_since") for node in lost):
        time = time_formatter(max((node.lost_since for node in lost), key=lambda since: since.seconds))
        yield msg(
            "headline.down_since", "{names} {en_is} down since {time}.", names=names, en_is=is_or_are(lost), time=time
        )
    else:
        yield msg("headline.node_down", "{names} {en_is} down.", names=names, en_is=is_or_are(lost))


def describe_pending_start(groups: Sequence[api.GroupView]) -> str:
    """Say when a node without a leader will start these groups."""
    names, node = format_names(groups), ", ".join(groups[0].typed_reason.nodes)
    wait = max(1, *(round(seconds(group.starts_in)) for group in groups))
    if any(group.phase == Phase.FAILING_OVER for group in groups):
        return msg(
            "headline.takeover", "{node} takes over {names} in about {seconds} s.", node=node, names=names, seconds=wait
        )
    return msg("headline.start", "{node} starts {names} in about {seconds} s.", node=node, names=names, seconds=wait)


def is_takeover_under_way(status: api.StatusResponse) -> bool:
    """Return whether any advice would only distract from a takeover that needs nobody."""
    return any(is_start_pending(group) or is_failing_over(group) for group in status.groups)


def is_starting_alone(status: api.StatusResponse) -> bool:
    """Return whether a node without a leader is starting a group, so that it is too early to replace the lost node."""
    is_starting = is_takeover_under_way(status) or any(group.phase == Phase.STARTING for group in status.groups)
    return is_starting and not status.cluster.quorum


def _list_next_steps(status: api.StatusResponse) -> Iterator[str]:
    cluster, lost = status.cluster, list_lost_nodes(status)
    if node := _find_cut_off_node(status):
        yield msg("headline.repair_network", t"Repair the network of {node}.")
    if failed := [group for group in status.groups if is_retried_locally(group, status)]:
        yield msg(
            "headline.fix_resource",
            "Fix the failed resource. hasys then starts {names} again within a minute.",
            names=format_names(failed),
        )
    if down := [group for group in status.groups if needs_recovery(group, status)]:
        if broken := list(filter(_needs_fix, down)):
            yield msg("headline.fix_first", "First fix the failed resource of {names}.", names=format_names(broken))
        yield _advise_recovery(down, status)
    elif lost and not (node or is_takeover_under_way(status) or cluster.rival or cluster.heir or cluster.behind):
        names = format_names(lost)
        if cluster.policy and not cluster.quorum:  # The message of the lost node has the whole command.
            yield msg("headline.reconnect", t"Start or reconnect {names}.")
        else:
            yield msg(
                "headline.repair",
                t"Start or reconnect {names}. For a machine that is beyond repair, see 'hasys node replace --help'.",
            )
    for group in status.groups:
        if group.diverged_writes and cluster.quorum:
            yield msg(
                "headline.choose_side",
                "To choose the side to keep, run 'hasys data quarantine resolve {group}'.",
                group=group.name,
            )


def _needs_fix(group: api.GroupView) -> bool:
    """Return whether ``hasys recover`` could only repeat a start that has failed."""
    has_failed = group.phase == Phase.FAILED and any(resource.state == "Failed" for resource in group.resources)
    return has_failed and lacks_standby(group)


def _advise_recovery(down: Sequence[api.GroupView], status: api.StatusResponse) -> str:
    if all(group.in_maintenance for group in down):  # A group in maintenance mode is recovered only by name.
        return msg(
            "headline.recover_group",
            "To end the maintenance and bring the service back, run 'hasys recover {group}'.",
            group=down[0].name,
        )
    if any(node.name == status.cluster.member and node.role != "Witness" for node in status.nodes):
        return msg(
            "headline.recover_on",
            "To bring the service back, run 'hasys recover' on {node}.",
            node=status.cluster.member,
        )
    return msg("cli_status.recover_hint", "To bring the service back, run 'hasys recover'.")


def _find_cut_off_node(status: api.StatusResponse) -> str:
    return next((node.name for node in status.nodes if node.message_code == Code.CUT_OFF), "")
