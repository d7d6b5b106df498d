"""The assumption under which each two-node policy guarantees that only one node serves a group."""

from collections.abc import Mapping

from hasys.model.coded_messages import concat, join_texts, msg
from hasys.model.errors import Refused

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

VIRTUAL_GATEWAY_REMEDY = msg(
    "assumption.virtual_remedy", "add a witness, or use policy arbiter ('hasys help two-servers')"
)


def assumption_of(policy: str, arbiter: str = "") -> str:
    """Return the assumption of a two-node policy. It is "" for ``safe`` and for a majority, which need none.

    ``arbiter`` is the kind of the arbiter's storage, which a server of an earlier version does not report.
    """
    return _ARBITER_ASSUMPTIONS.get(arbiter) or _ASSUMPTIONS.get(policy, "")


def describe_assumption(policy: str, arbiter: str = "") -> str:
    """Return a line that names the policy and its assumption, or "" if there is no assumption."""
    if not (assumption := assumption_of(policy, arbiter)):
        return ""
    return msg("assumption.line", t"policy {policy} assumes: {assumption}")


def describe_virtual_risk(policy: str, platforms: Mapping[str, str]) -> str:
    """Return why the policy's assumption is false, or "". ``platforms`` has each node's hypervisor or cloud, or ""."""
    names = ", ".join(f"{node}: {platform}" for node, platform in sorted(platforms.items()) if platform)
    if policy != "gateway" or not names:
        return ""
    return msg(
        "assumption.virtual_risk",
        t"policy gateway is not safe on a virtual machine or in a cloud ({names}): after a pause or a network filter, "
        t"both nodes can serve, and acknowledged writes can be lost",
    )


def describe_false_assumption(policy: str, platforms: Mapping[str, str]) -> str:
    """Return :func:`describe_virtual_risk` with its remedy, or ""."""
    return (risk := describe_virtual_risk(policy, platforms)) and concat(risk, "; ", VIRTUAL_GATEWAY_REMEDY)


def require_physical_nodes(policy: str, platforms: Mapping[str, str]) -> None:
    """Raise :class:`Refused` if a node is virtual and the policy assumes that it is not."""
    if problem := describe_false_assumption(policy, platforms):
        override = msg("assumption.virtual_override", "to accept that risk instead, add --accept-loss")
        raise Refused(join_texts("; ", (problem, override)))
