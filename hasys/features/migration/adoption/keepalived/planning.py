"""Build the plan of an adoption from the running keepalived of every node."""

import hashlib
import json
import zlib
from base64 import b85decode, b85encode
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import asdict, dataclass, field
from typing import Any

from hasys.features.migration.adoption import units
from hasys.features.migration.adoption.keepalived import behavior
from hasys.features.migration.adoption.keepalived.behavior import Behavior
from hasys.features.migration.adoption.keepalived.installation import (
    DEFAULT_UNIT,
    Installation,
    addresses_of,
    failover_units,
    find_running_installation,
    find_unusable_program,
    local_addresses,
)
from hasys.features.migration.adoption.product import AdoptionPlan, Inspection
from hasys.features.migration.importing.keepalived.parser import ConfigEntry
from hasys.features.migration.importing.keepalived.result import KeepalivedImport
from hasys.features.migration.importing.result import Topic
from hasys.model.addresses import strip_prefix_length
from hasys.model.adoption import NODES_COMPARED_SETTING
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused

_DEFAULT_PRIORITY = 100
_MAX_OUTPUT_CHARS = 4000
_UNSUPPORTED_SETTINGS = frozenset(
    {
        *("use_vmac", "use_vmac_addr", "use_ipvlan", "no_accept", "net_namespace", "virtual_server"),
        *("static_ipaddress", "static_routes", "static_rules", "startup_script"),
    }
)
"""The settings whose effect hasys cannot take over as it is."""


@dataclass(frozen=True, slots=True)
class GroupState:
    """One group as a node's keepalived sees it."""

    priority: int
    interfaces: list[str]
    """The interface of each address, in the order of the sorted addresses."""
    present: int
    """The number of the addresses that are on the node now."""


@dataclass(frozen=True, slots=True)
class NodeState:
    """The running keepalived of one node."""

    installation: Installation
    groups: dict[str, GroupState] = field(default_factory=dict)
    """The groups, by the digest of their addresses. The instances may have other names on other nodes."""
    unsupported: list[str] = field(default_factory=list)
    peer_count: int = 0
    """The largest number of other machines in a ``unicast_peer`` block."""
    behaviors: dict[str, Behavior] = field(default_factory=dict)
    """The behavior of each of ``groups`` that has an address."""
    blocked_line: int = 0
    """The first line that hasys cannot imitate, if any."""
    unusable_program: str = ""


def describe_node(config: str, unit: str) -> str:
    """Return the :class:`NodeState` of this node as JSON, which is ``null`` if keepalived is not running."""
    installation = find_running_installation(_unit_name(unit), config)
    return "null" if installation is None else encode_state(read_node_state(installation, local_addresses()))


def encode_state(state: NodeState) -> str:
    """Return a JSON object, or a JSON string with the compressed object if that would exceed a command's output."""
    text = json.dumps(asdict(state), separators=(",", ":"))
    return text if len(text) < _MAX_OUTPUT_CHARS else json.dumps(b85encode(zlib.compress(text.encode())).decode())


def read_node_state(installation: Installation, present: set[str]) -> NodeState:
    """Read the configuration of a node that has the ``present`` addresses."""
    entries = installation.read_entries()
    result = installation.translate([f"local={_DEFAULT_PRIORITY}"])
    objects = result.objects
    owners = {_address_of(obj): obj["metadata"]["group"] for obj in objects if obj["kind"] == "VirtualIP"}
    interfaces = {_address_of(obj): obj["spec"]["interface"] for obj in objects if obj["kind"] == "VirtualIP"}
    groups, behaviors = {}, {}
    for unit in failover_units(entries):
        addresses = sorted(set(addresses_of(unit.instances)) & interfaces.keys())
        priorities = [e.words[1] for e in unit.instances[0].children if e.name == "priority" and len(e.words) > 1]
        priority = int(priorities[-1]) if priorities and priorities[-1].isdecimal() else _DEFAULT_PRIORITY
        groups[_digest(addresses)] = GroupState(
            priority, [interfaces[address] for address in addresses], len(present.intersection(addresses))
        )
        if addresses:
            behaviors[_digest(addresses)] = behavior.read_behavior(result, owners[addresses[0]])
    words = {word for entry in _walk(entries) for word in (entry.name, *_address_options(entry))}
    unsupported = words & _UNSUPPORTED_SETTINGS
    if "accept" not in words:  # Strict mode then filters the addresses.
        unsupported |= words & {"vrrp_strict"}
    peers = [{peer.name for peer in entry.children} for entry in _walk(entries) if entry.name == "unicast_peer"]
    return NodeState(
        installation,
        groups,
        sorted(unsupported),
        max((len(p - present) for p in peers), default=0),
        behaviors,
        min(result.blockers, default=0),
        find_unusable_program(result, must_be_secure="enable_script_security" in words),
    )


def _walk(entries: Sequence[ConfigEntry]) -> Iterator[ConfigEntry]:
    for entry in entries:
        yield entry
        yield from _walk(entry.children)


def _address_options(entry: ConfigEntry) -> tuple[str, ...]:
    return tuple(word for word in entry.words[1:] if word == "use_vmac")


def _digest(addresses: Sequence[str]) -> str:
    return hashlib.sha256(" ".join(sorted(addresses)).encode()).hexdigest()[:12]


def _address_of(virtual_ip: Mapping[str, Any]) -> str:
    return strip_prefix_length(virtual_ip["spec"]["address"])


def _unit_name(unit: str) -> str:
    return f"{unit.removesuffix('.service')}.service" if unit else DEFAULT_UNIT


def build_plan(inspection: Inspection) -> AdoptionPlan:
    """Return the plan. The objects come from this node's configuration, and are completed from the other nodes."""
    unit = _unit_name(inspection.unit)
    installation = find_running_installation(unit, inspection.config)
    if installation is None:
        raise Refused(
            msg(
                "adopt_keepalived.not_running",
                t"{unit} is not running on this node; name another unit with --unit, or use 'hasys config import'",
            )
        )
    states = {inspection.node: read_node_state(installation, local_addresses())}
    for member in sorted(inspection.members.keys() - {inspection.node}):
        if (state := _fetch_node_state(inspection, member)) is not None:
            states[member] = state
    # Explicit priorities keep the importer from guessing them.
    result = installation.translate([f"{node}={_DEFAULT_PRIORITY}" for node in states])
    plan = combine_states(result, states, inspection.node, unit)
    plan.obstacles += units.find_bound_units(inspection, plan.nodes, [unit])
    return plan


def _fetch_node_state(inspection: Inspection, member: str) -> NodeState | None:
    raw = json.loads(inspection.describe(member))
    if raw is None:
        return None
    if isinstance(raw, str):
        raw = json.loads(zlib.decompress(b85decode(raw)))
    if "behaviors" not in raw:
        raise Refused(
            msg(
                "adopt_keepalived.old_member",
                "{node} runs a version of hasys that cannot report keepalived's scripts; upgrade it first",
                node=member,
            )
        )
    behaviors = {digest: Behavior(*values) for digest, values in raw["behaviors"].items()}
    groups = {digest: GroupState(**group) for digest, group in raw["groups"].items()}
    return NodeState(
        Installation(**raw["installation"]),
        groups,
        raw["unsupported"],
        raw["peer_count"],
        behaviors,
        raw["blocked_line"],
        raw["unusable_program"],
    )


def combine_states(
    result: KeepalivedImport, states: Mapping[str, NodeState], local_node: str, unit: str
) -> AdoptionPlan:
    """Return the plan for the imported objects, given the state of each node that runs keepalived."""
    plan = AdoptionPlan(result, nodes=sorted(states), settings={"unit": unit, NODES_COMPARED_SETTING: "true"})
    result.discard_notes(Topic.PREPARATION)
    plan.obstacles += result.describe_blockers()
    for node, state in states.items():
        plan.settings |= {f"config.{node}": state.installation.config, f"id.{node}": state.installation.config_id}
        plan.obstacles += _find_node_obstacles(node, state, states[local_node], len(states))
    for group in (obj for obj in result.objects if obj["kind"] == "Group"):
        name = group["metadata"]["name"]
        virtual_ips = [obj for obj in result.objects if obj["kind"] == "VirtualIP" and obj["metadata"]["group"] == name]
        _complete_group(plan, group, sorted(virtual_ips, key=_address_of), states)
        if name in plan.holders:
            digest = _digest([_address_of(obj) for obj in virtual_ips])
            behaviors = {node: state.behaviors[digest] for node, state in states.items() if digest in state.groups}
            behavior.compare(plan, name, behaviors, local_node)
            behavior.apply_preemption(result, group, behaviors)
    if not result.objects:
        plan.obstacles.append(msg("adopt_keepalived.no_instance", "the configuration has no vrrp_instance"))
    if any(obj["kind"] == "Command" or "script" in obj["spec"] for obj in result.objects):
        plan.changes.append(
            msg(
                "adopt_keepalived.accept_scripts",
                "each node runs its own copy of a script; if the copies differ on purpose, accept that afterwards "
                "with 'hasys doctor diff GROUP --accept KEY'",
            )
        )
    plan.changes.append(
        msg(
            "adopt_keepalived.other_servers",
            "make sure that no other server runs these VRRP instances, because it would claim the addresses",
        )
    )
    return plan


def _find_node_obstacles(node: str, state: NodeState, local: NodeState, node_count: int) -> Iterator[str]:
    if state.unsupported:
        yield msg(
            "adopt_keepalived.unsupported",
            "{node} uses {names}, which cannot be taken over in place; use 'hasys config import' in a maintenance "
            "window",
            node=node,
            names=", ".join(state.unsupported),
        )
    if state.blocked_line and state is not local:
        yield msg(
            "adopt_keepalived.blocked_line",
            "line {line} of the configuration on {node} would not work under hasys; run this command there for details",
            line=state.blocked_line,
            node=node,
        )
    if state.unusable_program:
        yield msg(
            "adopt_keepalived.unusable_program",
            "keepalived on {node} does not run {path}, which is missing, not executable or not secure; repair it or "
            "remove its line, and reload keepalived",
            node=node,
            path=state.unusable_program,
        )
    if state.groups.keys() - local.groups.keys():
        yield msg(
            "adopt_keepalived.other_addresses",
            t"keepalived on {node} has an instance or a sync group with other addresses than on this node; make the "
            t"configurations agree",
        )
    # A peer may be a member's address on a network that hasys does not use, so only their number proves anything.
    if state.peer_count >= node_count:
        yield msg(
            "adopt_keepalived.unknown_peer",
            t"{node} has more unicast peers than there are other members that run keepalived; join the other servers "
            t"to the cluster, or remove them from the configuration",
        )


def _complete_group(
    plan: AdoptionPlan, group: dict[str, Any], virtual_ips: Sequence[dict[str, Any]], states: Mapping[str, NodeState]
) -> None:
    """Give a group the nodes, priorities and interfaces that keepalived has for it, and find its holder."""
    name, digest = group["metadata"]["name"], _digest([_address_of(obj) for obj in virtual_ips])
    on_node = {node: state.groups[digest] for node, state in states.items() if digest in state.groups}
    holders = sorted(node for node, state in on_node.items() if state.present)
    if len(on_node) < 2:
        plan.obstacles.append(
            msg(
                "adopt_keepalived.no_peer",
                "no other member runs keepalived with the addresses of {group}; join every keepalived server to the "
                "cluster, and start keepalived there",
                group=name,
            )
        )
    elif len(holders) != 1 or on_node[holders[0]].present != len(virtual_ips):
        plan.obstacles.append(
            msg(
                "adopt_keepalived.no_single_master",
                "exactly one node must have all addresses of {group}, but they are on: {names}",
                group=name,
                names=", ".join(holders) or "-",
            )
        )
    else:
        plan.holders[name] = holders[0]
        group["spec"]["nodes"] = [{"name": node, "priority": on_node[node].priority} for node in sorted(on_node)]
        for index, virtual_ip in enumerate(virtual_ips):
            interfaces = {node: state.interfaces[index] for node, state in sorted(on_node.items())}
            virtual_ip["spec"]["interface"] = interfaces if len({*interfaces.values()}) > 1 else interfaces[holders[0]]
