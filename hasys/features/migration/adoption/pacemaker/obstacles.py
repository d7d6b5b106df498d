"""The reasons why a Pacemaker cluster cannot be taken over in place. There is no I/O."""

from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping

from hasys.features.migration.adoption.pacemaker.cib import Cib, ClusterStatus, is_true
from hasys.features.migration.importing.pacemaker.report import PacemakerImport, Severity
from hasys.features.migration.importing.result import to_dns_label
from hasys.model.coded_messages import msg

CHECK_KINDS = ("Monitor", "Fencing")
"""The kinds that replace a Pacemaker resource which serves no client, so that there is nothing to take over."""
_IN_PLACE_KINDS = ("VirtualIP", "SystemdUnit", "OcfResource")
_COROSYNC_CLIENTS = ("controld", "lvmlockd", "clvm", "clvmd", "o2cb", "booth-site")
"""The agents whose service needs Corosync or Pacemaker for as long as it runs."""
_LOSSES = (Severity.RESOURCE, Severity.CONSTRAINT, Severity.FENCING)


def find_in_nodes(status: ClusterStatus, names: Mapping[str, str], witnesses: Collection[str]) -> Iterator[str]:
    """Yield the obstacles among the nodes. ``names`` has Pacemaker's name for each member on which it runs.

    Every node must take part. One that misses the maintenance mode could later start the service, or fence the others.
    """
    for node in status.nodes.values():
        if node.is_remote:
            yield msg(
                "pacemaker_adoption.remote_node",
                "{node} is a remote, guest or bundle node, which hasys cannot take over; use 'hasys config import'",
                node=node.name,
            )
        elif not node.is_online:
            yield msg(
                "pacemaker_adoption.offline_node",
                "Pacemaker's node {node} is offline; start Pacemaker on it, or remove it from the Pacemaker cluster",
                node=node.name,
            )
        elif node.name not in names.values() and to_dns_label(node.name.partition(".")[0], "") in witnesses:
            yield msg(
                "pacemaker_adoption.witness_node",
                "{node} is a witness, where hasys cannot stop Pacemaker; join it as a node instead, or remove it "
                "from the Pacemaker cluster",
                node=node.name,
            )
        elif node.name not in names.values():
            yield msg(
                "pacemaker_adoption.foreign_node",
                "Pacemaker's node {node} is not a Ready node of hasys; add it with 'hasys join', or remove it from "
                "the Pacemaker cluster",
                node=node.name,
            )
        elif node.is_in_maintenance:
            yield msg(
                "pacemaker_adoption.node_in_maintenance",
                "Pacemaker's node {node} is in maintenance mode, so its status may be outdated; end that mode first",
                node=node.name,
            )


def find_in_cluster(cib: Cib, status: ClusterStatus) -> Iterator[str]:
    """Yield the obstacles in the properties and the state of the cluster."""
    if not status.has_quorum and cib.get_property("no-quorum-policy") != "ignore":
        yield msg("pacemaker_adoption.no_quorum", "Pacemaker has no quorum; start it on the other nodes")
    if cib.is_in_maintenance:
        yield msg(
            "pacemaker_adoption.in_maintenance",
            "Pacemaker is in maintenance mode, so its status may be outdated; end that mode first",
        )
    if cib.has_conditional_maintenance:
        yield msg(
            "pacemaker_adoption.conditional_maintenance",
            "the property maintenance-mode is defined twice or under a rule, so hasys cannot rely on it; remove it",
        )
    if is_true(cib.get_property("have-watchdog")):
        yield msg(
            "pacemaker_adoption.sbd",
            "SBD is in use, and may reset a node on which Corosync stops; turn SBD off first, or use 'hasys config "
            "import'",
        )
    # DRBD's fence handlers need Pacemaker to keep an outdated replica from serving.
    if names := cib.find_drbd_resources():
        yield msg(
            "pacemaker_adoption.drbd",
            "DRBD ({names}) cannot be taken over in place, but keeps its data in a maintenance window; see 'Migrate "
            "DRBD' in 'hasys help migrate-from-keepalived'",
            names=", ".join(names),
        )
    for name in dict.fromkeys(r.id for r in status.resources if r.agent.rpartition(":")[2] in _COROSYNC_CLIENTS):
        yield msg(
            "pacemaker_adoption.needs_corosync",
            "{resource} needs Corosync and Pacemaker for as long as it runs, so they cannot be stopped",
            resource=name,
        )


def find_in_translation(result: PacemakerImport, status: ClusterStatus) -> Iterator[str]:
    """Yield the obstacles among the resources: those that have no translation, or do not run as translated."""
    for omission in result.omissions:
        is_running = omission.severity is Severity.STOPPED and status.nodes_of(omission.subject)
        if omission.severity in _LOSSES or is_running:
            yield msg(
                "pacemaker_adoption.not_translated",
                "{name} would be lost ({reason}); change or delete it in Pacemaker, or use 'hasys config import'",
                name=omission.subject,
                reason=omission.reason,
            )
    for name in sorted({name for values in result.secrets.values() for name in values if values[name] == "lrm://"}):
        yield msg(
            "pacemaker_adoption.cibsecret",
            t"the parameter {name} is kept outside the CIB; move it back with 'cibsecret unstash'",
        )
    specs = {(obj["metadata"].get("group", ""), obj["metadata"]["name"]): obj["spec"] for obj in result.objects}
    failed = {resource.id for resource in status.resources if resource.has_failed}
    group_nodes = defaultdict[str, set[str]](set)
    for name, target in result.resources.items():
        if target.kind in CHECK_KINDS:
            continue
        nodes = status.nodes_of(name)
        is_farm = specs.get(("", target.group), {}).get("mode") == "Farm"
        if target.kind == "Application":
            yield msg(
                "pacemaker_adoption.init_script",
                "the init script of {resource} bypasses systemd, so hasys cannot identify its processes; use 'hasys "
                "config import'",
                resource=name,
            )
        elif target.kind not in _IN_PLACE_KINDS or is_farm or specs[target.group, target.name].get("promotable"):
            yield msg(
                "pacemaker_adoption.not_in_place",
                "{resource} is cloned, promotable or replicated, and cannot be taken over in place; use 'hasys "
                "config import'",
                resource=name,
            )
        elif name in failed or len(nodes) != 1:
            yield msg(
                "pacemaker_adoption.unhealthy",
                "{resource} is not running healthily on exactly one node; start, repair or delete it in Pacemaker",
                resource=name,
            )
        else:
            group_nodes[target.group].update(nodes)
    for group, found in group_nodes.items():
        if len(found) > 1:
            yield msg(
                "pacemaker_adoption.split_group",
                "the resources of {group} run on different nodes ({nodes}); move them together in Pacemaker",
                group=group,
                nodes=", ".join(sorted(found)),
            )


def find_moves(result: PacemakerImport, holders: Mapping[str, str]) -> Iterator[str]:
    """Yield an obstacle for each group that hasys would move although Pacemaker leaves it, as after a failure."""
    for group in (obj for obj in result.objects if obj["kind"] == "Group"):
        name, spec = group["metadata"]["name"], group["spec"]
        priorities = {node["name"]: node["priority"] for node in spec["nodes"]}
        holder, preferred = holders[name], spec["nodes"][0]["name"]
        fails_back = "failback" in spec.get("failover", {})
        if holder not in priorities or (fails_back and priorities[holder] < priorities[preferred]):
            yield msg(
                "pacemaker_adoption.would_fail_back",
                "Pacemaker keeps {group} on {node}, but its location constraints would make hasys move it to "
                "{preferred}; clear its failures ('crm_resource --cleanup'), move it, or change the constraints",
                group=name,
                node=holder,
                preferred=preferred,
            )
