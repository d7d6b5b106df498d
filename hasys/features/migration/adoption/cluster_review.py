"""Complete the plan of an adoption with what depends on the hasys cluster and not on the product. There is no I/O."""

from collections.abc import Collection, Iterator, Mapping
from typing import Any

from hasys.api.schema.kinds.ocf_resource import STORAGE_AGENTS, is_standard_agent
from hasys.config import ALONE_ALLOWED, GATEWAY, SAFE
from hasys.features.migration.adoption.product import AdoptionPlan
from hasys.model.coded_messages import msg

_DISKLESS_FILE_SYSTEMS = ("nfs", "nfs4", "cifs", "smbfs", "glusterfs", "ceph", "tmpfs", "none")


def review_plan(plan: AdoptionPlan, policy: str, sites: Mapping[str, str], fencings: Collection[str]) -> None:
    """Add the obstacles and the differences in behavior that follow from the cluster.

    ``policy`` is the two-node policy or "", ``sites`` has the site of each member, and ``fencings`` are the names of
    the Fencing objects that exist already.
    """
    result = plan.result
    for note in (*_describe_policy(plan, policy), *_describe_sites(plan, sites)):
        result.record_behavior_difference(note)
    if policy in (GATEWAY, ALONE_ALLOWED):
        plan.obstacles += [
            msg(
                "adoption.disk_with_policy",
                "{name} uses a disk, which both nodes could write to under the policy {policy}; add a witness, or "
                "use the policy arbiter or safe",
                name=obj["metadata"]["name"],
                policy=policy,
            )
            for obj in _select(plan, "OcfResource")
            if _uses_disk(obj["spec"])
        ]
    if policy == SAFE and any(_may_start_replica(obj["spec"]) for obj in _select(plan, "Command")):
        plan.obstacles.append(
            msg(
                "adoption.backup_script_with_safe",
                "a notify script runs for BACKUP, and the two-node policy safe never promotes a BACKUP, so a MASTER "
                "that restarts empty could erase its replica; add a witness or choose another policy (see 'hasys "
                "help two-servers')",
            )
        )
    for obj in _select(plan, "Fencing"):
        if obj["metadata"]["name"] in fencings:
            result.objects.remove(obj)
            reason = msg("adoption.fencing_exists", "exists in hasys already, and stays as it is")
            result.record_untranslated(f"Fencing/{obj['metadata']['name']}", reason)


def _select(plan: AdoptionPlan, kind: str) -> list[dict[str, Any]]:
    return [obj for obj in plan.result.objects if obj["kind"] == kind]


def _may_start_replica(spec: Mapping[str, Any]) -> bool:
    return bool(spec.get("standbyNeedsActive")) and spec["standby"]["command"] != ["true"]


def _uses_disk(spec: Mapping[str, Any]) -> bool:
    is_storage = is_standard_agent(spec["agent"], STORAGE_AGENTS)
    return is_storage and spec.get("parameters", {}).get("fstype") not in _DISKLESS_FILE_SYSTEMS


def _describe_policy(plan: AdoptionPlan, policy: str) -> Iterator[str]:
    if not policy or not plan.result.objects:
        return
    if policy == SAFE:
        yield msg(
            "adoption.policy_safe",
            "under the two-node policy safe, the service will NO LONGER fail over automatically when its node is "
            "lost; add a witness or choose another policy (see 'hasys help two-servers')",
        )
    elif policy == ALONE_ALLOWED:
        yield msg(
            "adoption.policy_alone_allowed",
            "under the two-node policy alone-allowed, both nodes serve if only the link between them fails",
        )
    yield msg(
        "adoption.two_nodes",
        "without a witness, the loss of a node suspends the handover until that node returns, and the service may "
        "not fail over in that time",
    )
    if _select(plan, "Fencing"):
        yield msg("adoption.two_nodes_fencing", "without a witness, no fence agent runs when a node is lost")


def _describe_sites(plan: AdoptionPlan, sites: Mapping[str, str]) -> Iterator[str]:
    for group in _select(plan, "Group"):
        name = group["metadata"]["name"]
        nodes = [node["name"] for node in group["spec"]["nodes"]] if name in plan.holders else []
        if remote := [node for node in nodes if sites.get(node) != sites.get(plan.holders[name])]:
            yield msg(
                "adoption.other_site",
                "{group} also has nodes at another site ({names}), and by default fails over automatically only "
                "within the primary site (see 'hasys help disaster-recovery')",
                group=name,
                names=", ".join(remote),
            )
