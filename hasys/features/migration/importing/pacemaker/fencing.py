"""Translate stonith resources and the fencing topology into one Fencing for each node."""

import re
from dataclasses import dataclass, field
from typing import Any

from hasys.features.migration.importing.pacemaker.elements import Element
from hasys.features.migration.importing.pacemaker.location import LocationEvaluator
from hasys.features.migration.importing.pacemaker.members import check_is_active
from hasys.features.migration.importing.pacemaker.model import Configuration, Node, Resource
from hasys.features.migration.importing.pacemaker.reader import matches_pattern, no_equivalent
from hasys.features.migration.importing.pacemaker.report import PacemakerImport, Severity, Target, Unsupported
from hasys.features.migration.importing.pacemaker.resources import check_spec, is_secret, parameters_of
from hasys.features.migration.importing.pacemaker.values import (
    format_seconds,
    parse_boolean,
    parse_score,
    parse_seconds,
)
from hasys.features.migration.importing.result import to_dns_label
from hasys.model.coded_messages import msg

_NOT_POWER = ("fence_scsi", "fence_mpath", "fence_sbd", "fence_kdump", "fence_watchdog", "fence_compute",
              "fence_evacuate", "fence_pcmk", "fence_legacy", "fence_heuristics_ping", "fence_brocade", "fence_ifmib",
              "fence_cisco_mds", "fence_sanbox2")  # fmt: skip
"""The agents that switch no power, or that work only together with Pacemaker."""
_ONE_MACHINE = re.compile(r"fence_(ipmilan\w*|idrac|imm|ilo\d?(_ssh)?|ilo_mp|drac5?|rsa|rsb|alom|amt\w*|redfish|irmc)")
"""Matches the agents for the management board of one machine, which need no outlet."""
_GLUE_IPMI_OPTIONS = {"ipaddr": "ip", "userid": "username", "passwd": "password", "priv": "privlvl"}
_MAX_LEVELS = 9
_WAIT = "24h"
"""The longest ``wait``. Pacemaker waits indefinitely for a successful fence."""


@dataclass(eq=False)
class _Device:
    primitive: Resource
    agent: str
    targets: dict[str, str]
    """The outlet of each node that the device can fence, by the lowercase name of the node."""
    options: dict[str, str]
    secrets: dict[str, str] = field(repr=False)
    outlet_option: str
    timeout: float | None
    is_off: bool
    runners: list[str]
    """The nodes that may run the agent."""


def is_fence_device(primitive: Resource) -> bool:
    return primitive.agent_class == "stonith"


def write_fencing(config: Configuration, locations: LocationEvaluator, result: PacemakerImport) -> None:
    """Add a Fencing for each node that Pacemaker can fence."""
    primitives = [item for item in config.primitives() if is_fence_device(item)]
    action = config.properties.value("stonith-action")
    timeout = parse_seconds(config.properties.value("stonith-timeout"))
    if not config.properties.flag("fencing-enabled", config.properties.flag("stonith-enabled", True)):
        reason = msg("pacemaker_import.stonith_disabled", "is not used, because stonith-enabled is false")
        for item in primitives:
            result.omit(item.line, item.id, reason, Severity.HARMLESS)
        for level in config.fencing_levels:
            result.omit(level.line, "fencing-level", reason, Severity.HARMLESS)
        return
    for name in ("stonith-watchdog-timeout", "fencing-watchdog-timeout"):
        if (watchdog := config.properties.use(name)) and parse_seconds(watchdog.value) != 0:
            result.omit(watchdog.line, f"property {name}", _unsupported_agent("SBD"), Severity.FENCING)
    devices: dict[str, _Device] = {}
    for primitive in primitives:
        try:
            devices[primitive.id] = _read_device(config, primitive, locations, result)
        except Unsupported as error:
            severity = Severity.HARMLESS if error.severity is Severity.STOPPED else Severity.FENCING
            result.omit(primitive.line, primitive.id, error.reason, severity)
    _remove_unsafe_devices(config, devices, result)
    unfenced = [
        result.nodes[node.name]
        for node in config.nodes
        if not _write_node(config, node, _levels(config, node, devices, result), action, timeout, result)
    ]
    _confirm_equal_devices(result)
    reported = {item.subject for item in result.losses}
    for device in devices.values():
        if device.primitive.id not in {*result.resources, *reported}:
            reason = msg("pacemaker_import.device_unused", "fences none of the nodes")
            result.omit(device.primitive.line, device.primitive.id, reason)
    if unfenced:
        result.record_behavior_difference(
            msg(
                "pacemaker_import.no_fencing",
                "no fence device is imported for {names}, so a failover relies on the lease alone; add a watchdog",
                names=", ".join(unfenced),
            )
        )


def _confirm_equal_devices(result: PacemakerImport) -> None:
    """Set ``nodes`` for a pair whose separate devices look the same, as over direct cables, so that hasys uses them."""
    specs = {obj["metadata"]["name"]: obj["spec"] for obj in result.objects if obj["kind"] == "Fencing"}
    if len(specs) != 2 or len(result.nodes) != 2:
        return
    first, second = (
        [
            (device["agent"], device.get("options"))
            for level in spec.get("levels", [{"devices": [spec]}])
            for device in level["devices"]
        ]
        for spec in specs.values()
    )
    if any(device in second for device in first):
        for name, spec in specs.items():
            spec["nodes"] = [other for other in specs if other != name]


def _read_device(
    config: Configuration, primitive: Resource, locations: LocationEvaluator, result: PacemakerImport
) -> _Device:
    check_is_active(config, primitive)
    if reason := config.obstacles.get(primitive):
        raise Unsupported(reason)
    settings = parameters_of(primitive)
    options = {name: setting.value for name, setting in settings.items()}
    agent, hosts = primitive.type, options.pop("pcmk_host_list", "")
    if agent == "external/ipmi" and options.get("passwd_method", "param") != "file":
        agent, hosts = "fence_ipmilan", hosts or options.get("hostname", "")
        lanplus = {"lanplus": "1"} if options.get("interface") == "lanplus" else {}
        ignored = ("hostname", "interface", "passwd_method", "ipmitool")
        options = {_GLUE_IPMI_OPTIONS.get(name, name): value for name, value in options.items() if name not in ignored}
        options |= lanplus
        text = msg("pacemaker_import.glue_ipmi", "external/ipmi is replaced by fence_ipmilan; install fence-agents")
        result.record_behavior_difference(text, primitive.line)
    if not agent.startswith("fence_") or agent in _NOT_POWER or config.meta_value(primitive, "provides") == "unfencing":
        raise Unsupported(_unsupported_agent(agent))
    outlet_option = _take_outlet_option(agent, options)
    targets = _take_targets(config, hosts, options, has_outlets=bool(outlet_option))
    for name in ("action", "pcmk_reboot_action", "pcmk_off_action"):
        if options.get(name, "") not in ("", "off", "reboot"):
            raise Unsupported(
                msg("pacemaker_import.fence_action", t"{name} must be off or reboot, the actions of hasys")
            )
    is_off = "off" in (options.pop("pcmk_reboot_action", ""), options.pop("action", ""))
    timeouts = [parse_seconds(options.pop(name, "")) for name in ("pcmk_reboot_timeout", "pcmk_off_timeout")]
    for name in [name for name in options if name.startswith("pcmk_") or name in ("priority", "stonith-timeout")]:
        del options[name]
        severity = Severity.HARMLESS if re.search("monitor|status|list", name) else Severity.SETTING
        result.omit(settings[name].line, f"{primitive.id} {name}", no_equivalent(), severity)
    options = {name.replace("-", "_"): value for name, value in options.items()}
    secrets = {name: options.pop(name) for name in list(options) if is_secret(name, options[name])}
    check_spec("Fencing", {"agent": agent, "options": options})
    for operation in primitive.operations:
        if operation.name == "monitor":
            reason = msg("pacemaker_import.device_monitor", "hasys does not monitor fence devices")
            result.omit(operation.line, f"{primitive.id} op monitor", reason)
    runners = list(locations.evaluate(primitive, result).scores)
    timeout = max(filter(None, timeouts), default=None)
    return _Device(primitive, agent, targets, options, secrets, outlet_option, timeout, is_off, runners)


def _unsupported_agent(agent: str) -> str:
    return msg(
        "pacemaker_import.unsupported_fence_agent",
        t"hasys cannot fence with {agent}; use a power device from fence-agents, or a watchdog",
    )


def _take_outlet_option(agent: str, options: dict[str, str]) -> str:
    """Return the option in which Pacemaker names the target, or "" if the device always switches the same machine."""
    is_board = _ONE_MACHINE.fullmatch(agent) and not parse_boolean(options.get("port_as_ip", ""), False)
    default = "" if is_board else "port" if agent in ("fence_xvm", "fence_virt") else "plug"
    option = options.pop("pcmk_host_argument", default)
    for name in ("port", "plug", option):
        if options.get(name) == "dynamic":  # Pacemaker replaces this word with the target.
            del options[name]
    return "" if option == "none" or {"port", "plug", "domain", "uuid", option} & options.keys() else option


def _take_targets(config: Configuration, hosts: str, options: dict[str, str], *, has_outlets: bool) -> dict[str, str]:
    """Return the value of ``_Device.targets``, or raise ``Unsupported``."""
    nodes = {node.name.lower(): node.name for node in config.nodes}
    targets = {name.lower(): nodes.get(name.lower(), name) for name in re.split(r"[\s,;]+", hosts) if name}
    for name, outlet in re.findall(r"(?<![^\s;])([^\s;:=]+)[:=]((?:\\.|[^\s;])+)", options.pop("pcmk_host_map", "")):
        targets[name.lower()] = outlet.replace("\\", "")
    is_static = options.pop("pcmk_host_check", "static-list") == "static-list"
    if targets and (is_static or not has_outlets):
        return targets
    # Pacemaker asks the device for its outlets. hasys relies on the agent to fail for one that does not exist.
    if has_outlets and not parse_boolean(options.get("missing_as_off", ""), False):
        return nodes | targets
    # A device without outlets reaches one machine, so running it for any other node would power off the wrong one.
    outlet = options.get("plug") or options.get("port") or options.get("domain", "")
    if outlet.lower() not in nodes:
        raise Unsupported(
            msg("pacemaker_import.no_fence_target", "does not say which node it fences; set pcmk_host_list")
        )
    return {outlet.lower(): outlet}


def _can_fence(device: _Device, node: Node) -> bool:
    """Return whether another node may use the device against this one. A lost node cannot fence itself."""
    return node.name.lower() in device.targets and any(runner != node.name for runner in device.runners)


def _remove_unsafe_devices(config: Configuration, devices: dict[str, _Device], result: PacemakerImport) -> None:
    """Remove and report each device that no node can use, or that switches the same machine for two nodes."""
    fenced: dict[tuple[_Device, str], list[str]] = {}
    for node in config.nodes:
        for device in {device for level in _levels(config, node, devices, PacemakerImport()) for device in level}:
            outlet = device.targets[node.name.lower()] if device.outlet_option else ""
            fenced.setdefault((device, outlet), []).append(node.name)
    shared = {device: names for (device, _), names in fenced.items() if len(names) > 1}
    for name, device in list(devices.items()):
        targets = [node for node in config.nodes if node.name.lower() in device.targets]
        if device in shared:
            reason = msg(
                "pacemaker_import.device_for_several",
                "switches the same machine for {names}, so it could power off a surviving node; name only that "
                "machine in pcmk_host_list or pcmk_host_map",
                names=", ".join(shared[device]),
            )
        elif targets and not any(_can_fence(device, node) for node in targets):
            reason = msg(
                "pacemaker_import.device_without_runner",
                "no node other than its target may run it; correct its location constraints",
            )
        else:
            continue
        del devices[name]
        result.omit(device.primitive.line, name, reason, Severity.FENCING)


def _is_target(level: Element, node: Node) -> bool:
    if name := level.get("target-attribute"):
        return name in node.attributes.pairs and node.attributes.pairs[name].value == level.get("target-value")
    pattern = level.get("target-pattern")
    return bool(matches_pattern(pattern, node.name)) if pattern else level.get("target").lower() == node.name.lower()


def _levels(
    config: Configuration, node: Node, devices: dict[str, _Device], result: PacemakerImport
) -> list[list[_Device]]:
    """Return the ways to fence a node, in order. Without a topology, any one device is sufficient."""
    topology = [level for level in config.fencing_levels if _is_target(level, node)]
    topology = [level for level in topology if level.get("target")] or topology
    if not topology:
        return [[device] for device in devices.values() if _can_fence(device, node)]
    levels = []
    for level in sorted(topology, key=lambda level: parse_score(level.get("index")) or 0):
        names = list(dict.fromkeys(name.strip() for name in level.get("devices").split(",")))
        # The other devices of a level would succeed without the missing one, and leave a power supply on.
        if missing := [name for name in names if name not in devices]:
            reason = msg("pacemaker_import.other_not_imported", "{name} is not imported", name=missing[0])
            result.omit(level.line, f"fencing-level {level.get('index')}", reason, Severity.FENCING)
        elif all(_can_fence(devices[name], node) for name in names):
            levels.append([devices[name] for name in names])
    return levels


def _fit_levels(
    node: Node, levels: list[list[_Device]], runners: list[str], result: PacemakerImport
) -> tuple[list[list[_Device]], list[str]]:
    """Return the levels that fit into one Fencing, and those of ``runners`` that may run all of them."""
    kept: list[list[_Device]] = []
    for level in levels:
        common = [runner for runner in runners if all(runner in device.runners for device in level)]
        if not common:
            reason = msg(
                "pacemaker_import.no_common_runner",
                "hasys runs all devices for {node} on one node, and the location constraints leave none",
                node=node.name,
            )
        elif len(kept) == _MAX_LEVELS:
            reason = msg(
                "pacemaker_import.too_many_levels", "a node can have at most {limit} fencing levels", limit=_MAX_LEVELS
            )
        else:
            kept.append(level)
            runners = common
            continue
        for device in level:
            result.omit(device.primitive.line, device.primitive.id, reason, Severity.FENCING)
    return kept, runners


def _write_node(
    config: Configuration, node: Node, levels: list[list[_Device]], action: str, timeout: float | None,
    result: PacemakerImport,
) -> bool:  # fmt: skip
    """Add the Fencing of a node, and return whether it has one."""
    others = [other.name for other in config.nodes if other is not node]
    levels, runners = _fit_levels(node, levels, others, result)
    name, used = result.nodes[node.name], [device for level in levels for device in level]
    if not used:
        return False
    specs = [{"devices": [_device_spec(device, node, result) for device in level]} for level in levels]
    spec: dict[str, Any] = specs[0]["devices"][0] if len(used) == 1 else {"levels": specs}
    if action in ("off", "poweroff") or any(device.is_off for device in used):
        spec["action"] = "Off"
    if timeout and "timeout" not in spec:
        spec["timeout"] = format_seconds(min(3600, max(1, timeout)))
    if runners != others:
        spec["nodes"] = [result.nodes[runner] for runner in runners]
    spec["wait"] = _WAIT
    try:
        check_spec("Fencing", spec)
    except Unsupported as error:
        result.omit(used[0].primitive.line, used[0].primitive.id, error.reason, Severity.FENCING)
        return False
    result.add_object("Fencing", name, spec)
    for device in used:
        result.resources.setdefault(device.primitive.id, Target("", name, "Fencing"))
    result.record_behavior_difference(
        msg(
            "pacemaker_import.fence_wait",
            "groups wait at most 24 hours for a successful fence, and groups that have only addresses do not wait",
        )
    )
    return True


def _device_spec(device: _Device, node: Node, result: PacemakerImport) -> dict[str, Any]:
    options = dict(device.options)
    if device.outlet_option:
        options[device.outlet_option] = device.targets[node.name.lower()]
    spec: dict[str, Any] = {"agent": device.agent, **({"options": options} if options else {})}
    if device.secrets:
        name = to_dns_label(device.primitive.id, "fence")
        spec["secretFile"] = result.add_secret_file(name, device.secrets, device.primitive.line)
    if device.timeout:
        spec["timeout"] = format_seconds(min(3600, max(1, device.timeout)))
    return spec
