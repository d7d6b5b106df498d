"""Explain from a guard's status why a group waits, or is impaired, on a node without a leader."""

import math

from hasys.model.coded_messages import join_texts, msg
from hasys.observation.reader import GuardStatus


def round_seconds(seconds: float) -> int:
    """Return a wait as users see it. One that is about to end is still a wait."""
    return max(1, math.ceil(seconds))


def explain_fault(node: str, group: str, guard_status: GuardStatus, *, is_here: bool) -> str:
    """Return what the guard knows of a broken node, or of writes that wait, or "" if it knows of neither."""
    if cause := guard_status.get("yielded", {}).get(group):
        return msg("local_override.yielded", t"{node} has stepped aside for its peer: {cause}")
    peer_fault, gateway = guard_status.get("peer_fault", ""), guard_status.get("gateway", {})
    if not is_here:
        advice = msg(
            "local_override.peer_broken",
            "{cause}; if the group stays down, power that node off and run 'hasys recover' on {node}",
            cause=peer_fault,
            node=node,
        )
        is_withheld = group in guard_status.get("tokens", ()) and not guard_status.get("armed", True)
        return advice if peer_fault else guard_status["message"] if is_withheld else ""
    if group in gateway.get("awaiting_exclusion", ()):
        if gateway.get("excludes_in") is not None:
            return msg(
                "observation.writes_pause",
                "replicated writes continue in about {seconds} s, when it is certain that the other node is off",
                seconds=round_seconds(gateway["excludes_in"]),
            )
        return msg(
            "local_override.writes_wait",
            t"replicated writes wait until the router's echoes prove that the other node cannot take over; if that "
            t"node is off, run 'hasys failover {group} --force --to {node}'",
        )
    write_error = gateway.get("write_error", "")
    fault = "" if group in guard_status.get("unaffected", ()) else guard_status.get("fault")
    return join_texts("; ", filter(None, (fault, write_error)))


def explain_gateway_wait(node: str, group: str, guard_status: GuardStatus) -> str:
    """Return the rule of the ``gateway`` policy that keeps the node from starting the group, or "" if none does."""
    gateway = guard_status.get("gateway")
    if not gateway or group in gateway["sole_owner"] or guard_status.get("peer_fault"):
        return ""
    if group in guard_status.get("yielded", ()) and gateway["peer_heard"]:
        return ""
    if gateway["peer_heard"]:
        return msg(
            "local_override.gateway_peer_alive",
            t"{node} does not take over, because the other node's heartbeats arrive; check the firewalls",
        )
    if group in gateway["armed"]:
        return ""
    if group in guard_status.get("tokens", ()):
        cause = msg("local_override.gateway_maybe_taken", "the other node may have taken the group over")
    else:
        cause = msg("local_override.gateway_not_armed", "the other node may have continued alone")
    return msg(
        "local_override.gateway_waits",
        t"{node} waits, because {cause}; if that node is off, run 'hasys recover {group}' on {node}",
    )
