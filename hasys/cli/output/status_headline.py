"""The headline of ``hasys status``, which states a cause once so that the tables need not repeat it.

Messages are recognized by their codes. One without a code, as from an older version, stays in its table.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator

from hasys.api.schema.prose_fields import get_prose, set_prose
from hasys.model.coded_messages import CodedText, concat, iter_coded_messages, join_texts, msg
from hasys.v1 import api_pb2 as api

_NO_MAJORITY, _RECOVER_HERE = "group_status.no_quorum", "consensus.recover_advice"
_QUORUM_CODES = (_NO_MAJORITY, "group_status.nodes_keep_groups", "node_status.no_leader")
_MAX_NAMES = 8


def list_headlines(status: api.StatusResponse) -> Iterator[str]:
    """Yield the problem, its effect on the groups and the next step. Yield nothing if no node or group is down."""
    lost, down = _lost_nodes(status), _groups_down(status)
    causes = [*_find_messages([get_prose(group, "reason") for group in status.groups], _NO_MAJORITY)][:1]
    if lost:
        # Silence does not prove that a machine is off, and a user who believes so may start its groups twice.
        causes.insert(
            0,
            msg(
                "headline.lost",
                "{names} {en_is} down or unreachable",
                names=_format_names(lost),
                en_is="is" if len(lost) == 1 else "are",
            ),
        )
    if causes:
        yield msg("headline.problem", "Problem: {cause}.", cause=join_texts("; ", causes))
    if down and status.cluster.quorum:
        yield msg("headline.down", "Failed or blocked: {names}.", names=_format_names(down))
    elif down:
        yield msg("headline.unknown", "Not known to be in service: {names}.", names=_format_names(down))
    serving = [group.name for group in status.groups if group.phase in ("Running", "Degraded")]
    if lost and serving:
        yield msg("headline.serving", "Still in service: {names}.", names=_format_names(serving))
    if down:
        advice = next(_find_messages([get_prose(node, "message") for node in status.nodes], _RECOVER_HERE), None)
        if all(group.in_maintenance for group in status.groups if group.name in down):
            # A group in maintenance mode is recovered only by name.
            yield msg(
                "headline.recover_group",
                "To end the maintenance and bring the service back, run 'hasys recover {group}'.",
                group=down[0],
            )
        elif isinstance(advice, CodedText):
            yield msg(
                "headline.recover_on",
                "To bring the service back, run 'hasys recover' on {node}.",
                node=advice.arguments["node"],
            )
        else:
            yield msg("cli_status.recover_hint", "To bring the service back, run 'hasys recover'.")
    elif lost and not (status.cluster.rival or status.cluster.heir or status.cluster.behind):
        yield msg(
            "headline.repair",
            "Start or reconnect {names}. For a machine that is beyond repair, see 'hasys node replace --help'.",
            names=_format_names(lost),
        )


def without_repeated_causes(status: api.StatusResponse) -> api.StatusResponse:
    """Return a copy of the status without the remarks that only follow from the headline."""
    lost = _lost_nodes(status)
    if status.cluster.quorum and not lost:
        return status
    result = api.StatusResponse()
    result.CopyFrom(status)
    stated = [*_QUORUM_CODES] * (not status.cluster.quorum) + [_RECOVER_HERE] * bool(_groups_down(status))
    reports: list[api.NodeView | api.ResourceView | api.MonitorView] = [*result.nodes]
    for group in result.groups:
        reports += [*group.resources, *group.monitors]
        set_prose(
            group,
            reason=_shorten(get_prose(group, "reason"), lost, stated),
            alone=_shorten(get_prose(group, "alone"), lost, stated),
        )
        for node in lost:
            group.hindered.pop(node, None)
    for report in reports:
        set_prose(report, message=_shorten(get_prose(report, "message"), lost, stated))
    return result


def _shorten(text: str, lost: Collection[str], stated: Collection[str]) -> str:
    """Remove the clauses that have one of the ``stated`` codes, or that only say that one of these nodes is lost."""
    clauses: list[list[str]] = [[]]
    for part in [piece for _, piece in text.pieces] if isinstance(text, CodedText) and not text.code else [text]:
        if part == "; ":
            clauses.append([])
        elif isinstance(part, CodedText) and part.code == "placement.blocked_until_switchover":
            is_stated = _follows_from_loss([part.arguments["cause"]], lost)
            clauses[-1].append(part.arguments["reason"] if is_stated else part)
        elif not (isinstance(part, CodedText) and part.code in stated):
            clauses[-1].append(part)
    kept = (concat(*parts) for parts in clauses if parts and not _follows_from_loss(parts, lost))
    shortened = join_texts("; ", kept)
    return text if shortened.startswith(";") else shortened  # Some advice is worded to follow its cause.


def _follows_from_loss(parts: list[str], lost: Collection[str]) -> bool:
    match parts:
        case [node, ": ", CodedText(code="placement.node_state")]:
            return node in lost
        case [CodedText(code="placement.node_lost") as text]:
            return text.arguments["node"] in lost
        case [CodedText(code="group_status.last_reported") as text]:
            return text.arguments["state"] in ("Running", "Ok")
    return any(_find_messages(parts, "replica_status.node_lost"))


def _find_messages(texts: list[str], code: str) -> Iterator[str]:
    return (message for text in texts for message in iter_coded_messages(text) if message.code == code)


def _lost_nodes(status: api.StatusResponse) -> list[str]:
    return [node.name for node in status.nodes if node.state == "Lost"]


def _groups_down(status: api.StatusResponse) -> list[str]:
    return [
        group.name
        for group in status.groups
        if group.phase in ("Blocked", "Failed") and not (group.stopped or group.held_by)
    ]


def _format_names(names: list[str]) -> str:
    return ", ".join(names[:_MAX_NAMES]) + (f" (+{len(names) - _MAX_NAMES})" if len(names) > _MAX_NAMES else "")
