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
_ARBITER_ASSUMPTIONS = {
    "disk": msg(
        "arbiter_assumption.disk",
        "the shared disk shows every completed write to both nodes, and executes no write after a node's reset",
    ),
    "nfs": msg(
        "arbiter_assumption.nfs",
        "the NFS server shows every completed write to both nodes and never loses one (sync export, no cache or "
        "asynchronous replica)",
    ),
    "smb": msg(
        "arbiter_assumption.smb",
        "the SMB server shows every completed write to both nodes and never loses one (strict sync, no cache or "
        "asynchronous replica)",
    ),
    "s3": msg(
        "arbiter_assumption.s3",
        "the bucket shows every completed write to both nodes, never loses one, and enforces If-Match (no cache "
        "or asynchronous replica)",
    ),
}


def assumption_of(policy: str, arbiter: str = "") -> str:
    """Return the assumption of a two-node policy. It is "" for ``safe`` and for a majority, which need none.

    ``arbiter`` is the kind of the arbiter's storage, which a server of an earlier version does not report.
    """
    return _ARBITER_ASSUMPTIONS.get(arbiter) or _ASSUMPTIONS.get(policy, "")


def describe_assumption(policy: str, arbiter: str = "") -> str:
    """Return a line that names the policy and its assumption, or "" if there is no assumption."""
    if not (assumption := assumption_of(policy, arbiter)):
        return ""
    return msg("assumption.line", "policy {policy} assumes: {assumption}", policy=policy, assumption=assumption)
