"""Translate stonith resources and the fencing topology into one Fencing for each node."""

from __future__ import annotations

import re
from dataclasses import dataclass, field
from typing import Any

from hasys.importing.pacemaker.elements import Element
from hasys.importing.pacemaker.location import LocationEvaluator
from hasys.importing.pacemaker.members import check_is_active
from hasys.importing.pacemaker.model import Configuration, Node, Resource
from hasys.importing.pacemaker.reader import matches_pattern, no_equivalent
from hasys.importing.pacemaker.report import PacemakerImport, Severity, Target, Unsupported
from hasys.importing.pacemaker.resources import check_spec, is_secret, parameters_of
from hasys.importing.pacemaker.values import format_seconds, parse_score, parse_seconds
from hasys.importing.result import to_dns_label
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
    """The outlet of each node that the device can fence, by the lowercase name of the node. Empty means any node."""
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
    devices: dict[str, _Device] = {}
    for primitive in primitives:
        try:
            devices[primitive.id] = _read_device(config, primitive, locations, result)
        except Unsupported as error:
            severity = Severity.HARMLESS if error.severity is Severity.STOPPED else Severity.FENCING
            result.omit(primitive.line, primitive.id, error.reason, severity)
    unfenced = [
        result.nodes[node.name]
        for node in config.nodes
        if not _write_node(config, node, _levels(config, node, devices, result), action, timeout, result)
    ]
    for device in devices.values():
        if device.primitive.id not in result.resources:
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
        raise Unsupported(
            msg(
                "pacemaker_import.unsupported_fence_agent",
                "hasys cannot fence with {agent}; use a power device from fence-agents, or a watchdog",
                agent=agent,
            )
        )
    targets = {name.lower(): name for name in re.split(r"[\s,;]+", hosts) if name}
    for name, outlet in re.findall(r"([^\s;:=]+)[:=]((?:\\.|[^\s;])+)", options.pop("pcmk_host_map", "")[:8192]):
        targets[name.lower()] = outlet.replace("\\", "")
    default = "" if _ONE_MACHINE.fullmatch(agent) else "port" if agent in ("fence_xvm", "fence_virt") else "plug"
    outlet_option = options.pop("pcmk_host_argument", default)
    if outlet_option == "none" or {"port", "plug", "domain", "uuid", outlet_option} & options.keys():
        outlet_option = ""
    if not targets and not outlet_option:
        # Such a device reaches one machine, so running it for any other node would power off the wrong one.
        outlet = options.get("plug") or options.get("port") or options.get("domain", "")
        if outlet.lower() not in (node.name.lower() for node in config.nodes):
            raise Unsupported(
                msg("pacemaker_import.no_fence_target", "does not say which node it fences; set pcmk_host_list")
            )
        targets = {outlet.lower(): outlet}
    is_off = "off" in (options.pop("pcmk_reboot_action", ""), options.pop("action", ""))
    timeouts = [parse_seconds(options.pop(name, "")) for name in ("pcmk_reboot_timeout", "pcmk_off_timeout")]
    for name in [name for name in options if name.startswith("pcmk_") or name in ("priority", "stonith-timeout")]:
        del options[name]
        severity = Severity.HARMLESS if re.search("host_check|monitor|status|list", name) else Severity.SETTING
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


def _can_fence(device: _Device, node: Node) -> bool:
    return not device.targets or node.name.lower() in device.targets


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


def _write_node(
    config: Configuration, node: Node, levels: list[list[_Device]], action: str, timeout: float | None,
    result: PacemakerImport,
) -> bool:  # fmt: skip
    """Add the Fencing of a node, and return whether it has one."""
    name, used = result.nodes[node.name], [device for level in levels for device in level]
    if not used:
        return False
    specs = [{"devices": [_device_spec(device, node, result) for device in level]} for level in levels[:_MAX_LEVELS]]
    spec: dict[str, Any] = specs[0]["devices"][0] if len(used) == 1 else {"levels": specs}
    if action in ("off", "poweroff") or any(device.is_off for device in used):
        spec["action"] = "Off"
    if timeout and "timeout" not in spec:
        spec["timeout"] = format_seconds(min(3600, max(1, timeout)))
    others = [other.name for other in config.nodes if other is not node]
    runners = [other for other in others if all(other in device.runners for device in used)]
    if runners and runners != others:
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
        options[device.outlet_option] = device.targets.get(node.name.lower(), node.name)
    spec: dict[str, Any] = {"agent": device.agent, **({"options": options} if options else {})}
    if device.secrets:
        name = to_dns_label(device.primitive.id, "fence")
        spec["secretFile"] = result.add_secret_file(name, device.secrets, device.primitive.line)
    if device.timeout:
        spec["timeout"] = format_seconds(min(3600, max(1, device.timeout)))
    return spec
