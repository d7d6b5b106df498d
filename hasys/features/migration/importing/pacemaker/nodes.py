"""Determine the nodes of the cluster, and their names in hasys."""

import re
from collections.abc import Mapping, Sequence

from hasys.features.migration.importing.pacemaker.model import Configuration, Node, Settings
from hasys.features.migration.importing.pacemaker.report import PacemakerImport
from hasys.features.migration.importing.result import to_dns_label
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused

MAX_NODES = 100


def resolve_nodes(
    config: Configuration, given: Sequence[str], renamed: Mapping[str, str], result: PacemakerImport
) -> None:
    """Fill ``result.nodes``, and make ``config.nodes`` the list of the nodes that the groups may use.

    Raise ``Refused`` if the nodes are unknown, or if a name in the file could mean any of the given nodes.
    """
    is_declared = bool(config.nodes)
    nodes = config.nodes or [Node(name, name, line, Settings()) for name, line in _mentioned_nodes(config).items()]
    if max(len(nodes), len(given)) > MAX_NODES:
        raise Refused(msg("pacemaker_import.too_many_nodes", "a group can have at most {limit} nodes", limit=MAX_NODES))
    names = {node.name: renamed.get(node.name) or _default_name(node.name, given) for node in nodes}
    if unknown := [name for name in renamed if name not in names and is_declared]:
        raise Refused(
            msg(
                "pacemaker_import.unknown_renamed_node",
                "the file has no node {name!r}; its nodes are {names}",
                name=unknown[0],
                names=", ".join(names),
            )
        )
    extra = [name for name in dict.fromkeys(given) if name not in names.values()]
    missing = [node for node in nodes if given and names[node.name] not in given]
    ambiguous = [name for name, label in names.items() if list(names.values()).count(label) > 1]
    if ambiguous or (extra and missing):
        raise Refused(
            msg(
                "pacemaker_import.node_mapping_needed",
                "cannot match the nodes {names} to nodes of hasys; name each one with --rename-node OLD=NEW",
                names=", ".join(ambiguous or [node.name for node in missing]),
            )
        )
    if not given and not is_declared and len(nodes) < 2:
        raise Refused(
            msg(
                "pacemaker_import.nodes_needed",
                "the file does not list the nodes; name each one with --node (it mentions [{names}])",
                names=", ".join(names.values()),
            )
        )
    if not given and not is_declared:
        result.record_behavior_difference(
            msg(
                "pacemaker_import.nodes_inferred",
                "the file does not list the nodes, so those that it mentions are used ({names}); see --node",
                names=", ".join(names),
            )
        )
    for node in missing:
        result.omit(
            node.line, node.name, msg("pacemaker_import.node_not_given", "is not among the nodes given with --node")
        )
    originals = {label: name for name, label in renamed.items()}
    config.nodes = [node for node in nodes if node not in missing]
    config.nodes += [Node(originals.get(name, name), name, 0, Settings()) for name in extra]
    result.nodes = {node.name: names.get(node.name, node.id) for node in config.nodes}
    for node in config.nodes:
        if result.nodes[node.name] != node.name:
            result.record_behavior_difference(
                msg(
                    "pacemaker_import.node_renamed",
                    "node {old} is called {new} in hasys; parameters that contain the name are not changed",
                    old=node.name,
                    new=result.nodes[node.name],
                ),
                node.line,
            )


def _default_name(name: str, given: Sequence[str]) -> str:
    """Return the host name without its domain, as a DNS label."""
    complete = to_dns_label(name, "node")
    return complete if complete in given or name[:1].isdigit() else to_dns_label(name.partition(".")[0], "node")


def _mentioned_nodes(config: Configuration) -> dict[str, int]:
    """Return the names of nodes in constraints and parameters, each with its first line."""
    found: list[tuple[str, int]] = []
    for location in config.locations:
        found.append((location.node, location.line))
        expressions = (item for rule in location.rules for item in rule.walk())
        found += [(item.get("value"), item.line) for item in expressions if item.get("attribute") == "#uname"]
    for resource in config.resources.values():
        for name in ("node_list", "pcmk_host_list", "pcmk_host_map"):
            if setting := resource.parameters.pairs.get(name):
                separators = r"[;\s]+" if name == "pcmk_host_map" else r"[;,\s]+"
                found += [(re.split(r"[:=]", item)[0], setting.line) for item in re.split(separators, setting.value)]
    mentioned: dict[str, tuple[str, int]] = {}
    for name, line in found:
        if name:
            mentioned.setdefault(name.lower(), (name, line))
    return dict(mentioned.values())
