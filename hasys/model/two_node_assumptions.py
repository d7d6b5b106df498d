"""The assumption under which each two-node policy guarantees that only one node serves a group."""

from __future__ import annotations

from hasys.model.coded_messages import msg

_ASSUMPTIONS = {
    "gateway": msg(
        "assumption.gateway",
        "one physical router, no filter between the nodes, and no paused or restored virtual machine",
    ),
    "arbiter": msg(
        "assumption.arbiter", "both nodes use the same arbiter storage, and each read shows every completed write"
    ),
    "alone-allowed": msg("assumption.alone_allowed", "the link between the nodes never fails"),
}


def assumption_of(policy: str) -> str:
    """Return the assumption of a two-node policy. It is "" for ``safe`` and for a majority, which need none."""
    return _ASSUMPTIONS.get(policy, "")


def describe_assumption(policy: str) -> str:
    """Return a line that names the policy and its assumption, or "" if there is no assumption."""
    if not (assumption := assumption_of(policy)):
        return ""
    return msg("assumption.line", "policy {policy} assumes: {assumption}", policy=policy, assumption=assumption)
