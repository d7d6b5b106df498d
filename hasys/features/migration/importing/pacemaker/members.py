"""Decide for each primitive whether it can be imported, and how it runs: once, promoted, or on every node."""

import enum
from dataclasses import dataclass

from hasys.api.schema.kinds.ocf_resource import explain_unsupported_promotion
from hasys.features.migration.importing.pacemaker.location import LocationEvaluator, Placement, is_sensor
from hasys.features.migration.importing.pacemaker.model import Configuration, Node, Resource
from hasys.features.migration.importing.pacemaker.report import PacemakerImport, Severity, Unsupported
from hasys.features.migration.importing.pacemaker.resources import Translation, is_address, translate_primitive
from hasys.features.migration.importing.pacemaker.status import ClusterStatus
from hasys.features.migration.importing.pacemaker.values import (
    INFINITY,
    PROMOTED,
    STOPPED,
    UNPROMOTED,
    parse_boolean,
    parse_role,
    parse_score,
)
from hasys.model.coded_messages import msg

_NEED_PACEMAKER = frozenset(
    {"controld", "o2cb", "clvm", "clvmd", "lvmlockd", "cmirrord", "remote", "ClusterMon", "SysInfo", "HealthCPU",
     "HealthIOWait", "HealthSMART", "NodeUtilization", "attribute", "ifspeed", "ovsmonitor", "storage-mon",
     "azure-events", "azure-events-az", "corosync-qnetd", "booth-site", "rabbitmq-cluster", "SAPHanaTopology",
     "SAPHana", "SAPHanaController", "SAPHanaFilesystem", "rabbitmq-server-ha",
     "openstack-cinder-volume", "openstack-floating-ip", "openstack-virtual-ip",
     "openstack-info", "lxd-info", "machine-info", "ganesha_grace", "ganesha_mon", "NovaEvacuate"}
)  # fmt: skip
"""The OCF agents that are useless, or cannot work, without Corosync or the daemons of Pacemaker."""
_KNOWN_PROMOTABLE_AGENTS = ("Stateful", "drbd", "mariadb", "redis")
_CLUSTER_FILE_SYSTEMS = ("gfs2", "ocfs2")
_SHAREABLE_FILE_SYSTEMS = ("nfs", "nfs4", "cifs", "smbfs", "glusterfs", "ceph", "lustre", "tmpfs", "none", "overlay")
"""The types that several nodes can mount at once without a lock manager."""


class Mode(enum.Enum):
    SINGLE = "single"
    PROMOTABLE = "promotable"
    CLONED = "cloned"


@dataclass(eq=False)
class Member:
    """A primitive that can become a resource of a group."""

    primitive: Resource
    mode: Mode
    translation: Translation
    placement: Placement
    stickiness: int
    report: PacemakerImport
    """The notes and omissions about the placement, which apply only if the resource is imported."""


def check_is_active(config: Configuration, primitive: Resource) -> None:
    """Raise ``Unsupported`` if Pacemaker keeps a primitive stopped or leaves it alone. A manifest cannot say that."""
    role = parse_role(config.meta_value(primitive, "target-role"))
    default = config.properties.flag("is-managed-default", True)
    is_managed = parse_boolean(config.meta_value(primitive, "is-managed"), default)
    in_maintenance = parse_boolean(config.meta_value(primitive, "maintenance"), False)
    causes = {
        f"target-role={role}": role == STOPPED or (role == UNPROMOTED and primitive.clone is not None),
        "stop-all-resources=true": config.properties.flag("stop-all-resources", False),
        "is-managed=false": not is_managed,
        "maintenance=true": in_maintenance,
    }
    for cause in (cause for cause, applies in causes.items() if applies):
        is_running = cause in ("is-managed=false", "maintenance=true", f"target-role={UNPROMOTED}")
        raise Unsupported(_inactive(cause), Severity.RESOURCE if is_running else Severity.STOPPED)


def _inactive(setting: str) -> str:
    return msg(
        "pacemaker_import.inactive",
        t"has {setting}, but hasys would start and manage it; to accept that, use --include-inactive",
    )


def avoid_standby_nodes(config: Configuration, member: Member, result: PacemakerImport) -> None:
    """Keep a member from starting on the nodes in standby. Raise ``Unsupported`` if it has no other node."""
    placement = member.placement
    for node in (node for node in config.nodes if node.name in placement.scores and _is_standby(node, result.status)):
        node.attributes.use("standby")
        text = msg(
            "pacemaker_import.standby_node",
            "{node} is in standby, so no group will fail over to it; end the standby first, or later remove its "
            "'takeover: Manual' and add it to the farms with 'hasys config edit group'",
            node=result.nodes[node.name],
        )
        member.report.record_behavior_difference(text, node.line)
        if member.mode is Mode.CLONED:
            del placement.scores[node.name]
            continue
        placement.unpromotable.add(node.name)
        if member.mode is Mode.PROMOTABLE:
            reason = msg(
                "pacemaker_import.standby_instance",
                "hasys runs an unpromoted instance on {node}, which is in standby; end the standby, or ban it there",
                node=result.nodes[node.name],
            )
            member.report.omit(node.line, member.primitive.id, reason, Severity.CONSTRAINT)
    if not placement.scores.keys() - placement.unpromotable:
        raise Unsupported(_inactive("standby=on"), Severity.STOPPED)


def find_confined_clones(config: Configuration) -> set[Resource]:
    """Return the anonymous clones that a mandatory colocation confines to the node of a resource that runs once."""

    def runs_once(resource: Resource, role: str) -> bool:
        if resource.clone:
            return role == PROMOTED and config.is_promotable(resource.clone)
        return role != STOPPED and any(
            not is_sensor(leaf) and leaf.agent_class != "stonith" for leaf in resource.leaves()
        )

    return {
        item.dependent
        for item in config.relations
        if not item.is_order
        and item.score == INFINITY
        and item.dependent.tag == "clone"
        and item.dependent_state != STOPPED
        and not config.is_promotable(item.dependent)
        and not _is_unique(config, item.dependent)
        and runs_once(item.primary, item.primary_state)
    }


def build_member(
    config: Configuration, primitive: Resource, locations: LocationEvaluator, result: PacemakerImport,
    *, is_confined: bool,
) -> Member:  # fmt: skip
    """Return the member for a primitive, or raise ``Unsupported``. See :func:`find_confined_clones`."""
    _check_agent(config, primitive)
    mode, report = _mode_of(config, primitive), PacemakerImport()
    if is_confined and mode is Mode.CLONED:
        mode = Mode.SINGLE
        text = msg("pacemaker_import.confined_clone", "a colocation limits the clone to one node, so it is not a farm")
        report.record_behavior_difference(text, primitive.lineage()[-1].line)
    if mode is Mode.PROMOTABLE and primitive.type not in _KNOWN_PROMOTABLE_AGENTS:
        text = msg(
            "pacemaker_import.untested_promotable",
            "promotion with {agent} is not tested with hasys; try a failover on a test cluster before you stop "
            "Pacemaker",
            agent=primitive.agent,
        )
        report.record_behavior_difference(text, primitive.line)
    translation = translate_primitive(
        config, primitive, is_promotable=mode is Mode.PROMOTABLE, in_farm=mode is Mode.CLONED
    )
    placement = locations.evaluate(primitive, report, is_promotable=mode is Mode.PROMOTABLE)
    if not set(placement.scores) - placement.unpromotable:
        raise Unsupported(msg("pacemaker_import.no_node", "the location constraints leave no node for it"))
    if primitive.clone and mode is not Mode.SINGLE:
        _check_instances(config, primitive, primitive.clone, placement, result.status, report)
        _check_shared_storage(primitive)
    default = config.properties.value("default-resource-stickiness")
    stickiness = config.meta_value(primitive, "resource-stickiness", default=default)
    return Member(primitive, mode, translation, placement, parse_score(stickiness) or 0, report)


def _check_agent(config: Configuration, primitive: Resource) -> None:
    if primitive.tag == "undefined":
        raise Unsupported(msg("pacemaker_import.undefined", "is used, but has no valid definition in the file"))
    if primitive.tag == "bundle":
        raise Unsupported(msg("pacemaker_import.bundle", "hasys has no bundles; run the container with its OCF agent"))
    if reason := config.obstacles.get(primitive) or explain_unsupported_promotion(primitive.agent):
        raise Unsupported(reason)
    file_system = setting.value if (setting := primitive.parameters.pairs.get("fstype")) else ""
    is_guest = config.meta(primitive, "remote-node") is not None
    if (
        (primitive.agent_class == "ocf" and primitive.type in _NEED_PACEMAKER)
        or (file_system in _CLUSTER_FILE_SYSTEMS and (primitive.clone or _has_lock_manager(config)))
        or is_guest
    ):
        raise Unsupported(
            msg(
                "pacemaker_import.needs_pacemaker",
                "{name} depends on Corosync or on the daemons of Pacemaker",
                name="remote-node" if is_guest else file_system or primitive.agent,
            )
        )


def _has_lock_manager(config: Configuration) -> bool:
    return any(item.type == "controld" for item in config.resources.values())


def _number(config: Configuration, clone: Resource, *names: str, default: int) -> int:
    value = parse_score(config.meta_value(clone, *names))
    return default if value is None else value


def _mode_of(config: Configuration, primitive: Resource) -> Mode:
    clone = primitive.clone
    if clone is None:
        return Mode.SINGLE
    if not config.is_promotable(clone):
        return Mode.SINGLE if _number(config, clone, "clone-max", default=2) == 1 else Mode.CLONED
    promoted = _number(config, clone, "promoted-max", "master-max", default=1)
    config.meta(clone, "promoted-node-max", "master-node-max", "notify")
    if promoted != 1:
        raise Unsupported(
            msg(
                "pacemaker_import.promoted_max",
                "has {count} promoted instances, but hasys has exactly one",
                count=promoted,
            )
        )
    return Mode.PROMOTABLE


def _is_unique(config: Configuration, clone: Resource) -> bool:
    return parse_boolean(config.meta_value(clone, "globally-unique"), False)


def _check_shared_storage(primitive: Resource) -> None:
    """Refuse a cloned mount that may be on a local file system. The agent checks that only if it runs as a clone."""
    file_system = setting.value if (setting := primitive.parameters.pairs.get("fstype")) else ""
    if primitive.type == "Filesystem" and file_system not in _SHAREABLE_FILE_SYSTEMS:
        raise Unsupported(
            msg(
                "pacemaker_import.cloned_mount",
                "every node would mount it, which is safe only if fstype names a network file system",
            )
        )


def _check_instances(
    config: Configuration,
    primitive: Resource,
    clone: Resource,
    placement: Placement,
    status: ClusterStatus | None,
    report: PacemakerImport,
) -> None:
    """Raise ``Unsupported`` unless a clone has one identical instance on each node that may run it.

    If it has fewer instances than nodes, limit the placement to the nodes that have them, if those are known.
    """
    node_count = len(placement.scores)
    count = _number(config, clone, "clone-max", default=node_count)
    per_node = _number(config, clone, "clone-node-max", default=1)
    is_unique = _is_unique(config, clone)
    if any(is_address(leaf) for leaf in clone.leaves()):
        return  # Its instances are the shares of the clients, which a farm distributes by itself.
    if is_unique and per_node == 1 and config.is_promotable(clone):
        reason = msg(
            "pacemaker_import.unique_promotable", "the instances get no numbers; check that the agent does not use them"
        )
        report.omit(clone.line, f"{clone.id} globally-unique", reason, Severity.CONSTRAINT)
    elif is_unique:
        raise Unsupported(msg("pacemaker_import.unique_clone", "hasys has no globally unique clones"))
    active = [node.name for node in config.nodes if not _is_standby(node, status)]
    for candidates in (
        (status.nodes_of(primitive.id) if status else [], active) if 0 < count < node_count and per_node else ()
    ):
        scores = {node: score for node, score in placement.scores.items() if node in candidates}
        if len(scores) == count and scores.keys() - placement.unpromotable:
            placement.scores = scores
            text = msg(
                "pacemaker_import.clone_nodes",
                "the clone has fewer instances than nodes, so it is limited to its current nodes ({names})",
                names=", ".join(scores),
            )
            report.record_behavior_difference(text, clone.line)
            return
    if count < node_count or per_node < 1:
        raise Unsupported(
            msg(
                "pacemaker_import.clone_max",
                "has {count} instances, but hasys would run one on each of {nodes} nodes; ban it from the other nodes",
                count=count if per_node else 0,
                nodes=node_count,
            )
        )


def _is_standby(node: Node, status: ClusterStatus | None) -> bool:
    permanent = node.attributes.pairs.get("standby")
    transient = status.attributes.get(node.name, {}).get("standby", "") if status else ""
    return parse_boolean(transient or (permanent.value if permanent else ""), False)
