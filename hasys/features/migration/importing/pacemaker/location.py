"""Evaluate location constraints into a score for each node, and into monitors for rules that test a node's health."""

import ipaddress
import operator
import re
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field, replace
from typing import Any

from hasys.features.migration.importing.pacemaker.elements import Element
from hasys.features.migration.importing.pacemaker.model import Configuration, Location, Node, Resource
from hasys.features.migration.importing.pacemaker.reader import no_equivalent, unsupported_constraint
from hasys.features.migration.importing.pacemaker.report import PacemakerImport, Severity, Unsupported
from hasys.features.migration.importing.pacemaker.resources import check_spec, parameters_of
from hasys.features.migration.importing.pacemaker.values import (
    INFINITY,
    PROMOTED,
    UNPROMOTED,
    add_scores,
    format_seconds,
    parse_role,
    parse_score,
    parse_seconds,
)
from hasys.model.coded_messages import msg

_COMPARISONS: dict[str, Callable[[Any, Any], bool]] = {
    "eq": operator.eq, "ne": operator.ne, "lt": operator.lt, "gt": operator.gt, "lte": operator.le, "gte": operator.ge,
}  # fmt: skip
_SENSOR_PARAMETERS = ("name", "multiplier", "dampen", "host_list", "interface", "device", "write_dir")
_PING_ANY = 'for host; do ping -c 2 -W 1 -i 0.3 "$host" && exit 0; done; exit 1'
_PING_ALL = 'for host; do ping -c 2 -W 1 -i 0.3 "$host" || exit 1; done'
_PING_SOME = 'n={count}; for host; do ping -c 2 -W 1 -i 0.3 "$host" && n=$((n - 1)); [ $n = 0 ] && exit 0; done; exit 1'
_PING_ATTRIBUTE = "pingd"


@dataclass(eq=False)
class Sensor:
    """A resource whose only purpose is to publish the health of each node in a node attribute."""

    primitive: Resource
    attribute: str
    values: list[str]
    """The values of the attribute, from the worst to the best."""
    checks: list[dict[str, Any]]
    """For each value but the worst, the spec of a monitor that passes for that value and the better ones."""


@dataclass
class Placement:
    """Where a primitive may run."""

    scores: dict[str, int] = field(default_factory=dict)
    """The score of each node that may run the primitive, by its name in Pacemaker."""
    unpromotable: set[str] = field(default_factory=set)
    """The nodes that the group must not move to by itself: they must not be promoted, or are in standby."""
    avoided: set[str] = field(default_factory=set)
    """The nodes that are not in ``scores`` because of a finite negative score."""
    monitors: list[tuple[Sensor, dict[str, Any]]] = field(default_factory=list)


def is_sensor(primitive: Resource) -> bool:
    return primitive.agent_class == "ocf" and primitive.type in ("ping", "pingd", "ethmonitor", "diskd")


def read_sensor(primitive: Resource, report: PacemakerImport) -> Sensor:
    """Return the sensor for a ping, ethmonitor or diskd resource, or raise ``Unsupported``."""
    parameters = {name: setting.value for name, setting in parameters_of(primitive).items()}
    multiplier = parse_score(parameters.get("multiplier", "")) or 1
    monitors = (item.settings.value("interval") for item in primitive.operations if item.name == "monitor")
    interval = min(3600, max(1, next(filter(None, map(parse_seconds, monitors)), 10)))
    dampen = parse_seconds(parameters.get("dampen", "5s" if primitive.type == "ping" else "")) or 0
    timing = {"interval": format_seconds(interval), "failures": min(1000, 1 + int(-(-dampen // interval)))}
    if primitive.type == "diskd":
        target = {"device": parameters["device"]} if "device" in parameters else {"path": parameters.get("write_dir")}
        check = {"volume": target, **timing}
        sensor = Sensor(primitive, parameters.get("name", "diskd"), ["ERROR", "normal"], [check])
    elif primitive.type == "ethmonitor":
        interface = parameters.get("interface", "")
        check = {"network": {"interfaces": [interface]}, **timing}
        attribute = parameters.get("name", f"ethmonitor-{interface}")
        sensor = Sensor(primitive, attribute, ["0", str(multiplier)], [check])
    else:
        hosts = parameters.get("host_list", "").split()[:65]
        values = [str(count * multiplier) for count in range(len(hosts) + 1)]
        checks = [_ping_check(hosts, count) | timing for count in range(1, max(1, len(hosts)) + 1)]
        sensor = Sensor(primitive, parameters.get("name", _PING_ATTRIBUTE), values, checks)
    check_spec("Monitor", sensor.checks[-1])
    for name, setting in parameters_of(primitive).items():
        if name not in _SENSOR_PARAMETERS:
            severity = Severity.CONSTRAINT if name == "failure_score" else Severity.SETTING
            report.omit(setting.line, f"{primitive.id} {name}", no_equivalent(), severity)
    return sensor


def _ping_check(hosts: list[str], count: int) -> dict[str, Any]:
    """Return the check that passes if at least ``count`` of the hosts answer."""
    script = _PING_SOME.format(count=count)
    if count in (1, len(hosts)):
        need, script = ("Any", _PING_ANY) if count == 1 else ("All", _PING_ALL)
        with suppress(ValueError):  # The built-in check does not resolve names.
            return {"ping": {"addresses": [str(ipaddress.ip_address(host)) for host in hosts], "need": need}}
    return {"script": {"command": ["sh", "-c", script, "ping", *hosts]}, "timeout": f"{3 * len(hosts) + 2}s"}


class LocationEvaluator:
    """Evaluates the location constraints of a configuration."""

    def __init__(self, config: Configuration, sensors: Mapping[str, Sensor]) -> None:
        self._config, self._sensors = config, sensors
        self._is_opt_in = not config.properties.flag("symmetric-cluster", True)
        self._by_resource: dict[Resource, list[Location]] = {}
        for location in config.locations:
            self._by_resource.setdefault(location.resource, []).append(location)
        # Promotable agents keep their own state in permanent attributes, which look like those of an administrator.
        volatile = ("master-", *(f"{item.id}-" for item in config.primitives() if item.clone))
        self._static = {"#uname", "#id", "#kind"} | {
            name for node in config.nodes for name in node.attributes.pairs if not name.startswith(volatile)
        }

    def evaluate(self, primitive: Resource, report: PacemakerImport, *, is_promotable: bool = False) -> Placement:
        """Return where a primitive may run. Raise ``Unsupported`` if a mandatory rule cannot be expressed."""
        placement = Placement()
        running: dict[str, list[int]] = {node.name: [] for node in self._config.nodes}
        promoted: dict[str, list[int]] = {node.name: [] for node in self._config.nodes}
        exclusive: set[str] | None = None
        for location in (item for owner in primitive.lineage() for item in self._by_resource.get(owner, ())):
            if location.id.startswith(("cli-", "drbd-fence-by-handler")):
                report.record_behavior_difference(
                    msg(
                        "pacemaker_import.temporary_location",
                        "this constraint comes from a manual move or from DRBD's fence handler, and becomes permanent; "
                        "remove it first if it is obsolete",
                    ),
                    location.line,
                )
            rules: list[Element | None] = [part for rule in location.rules for part in self._split(rule)] or [None]
            for rule in rules:
                role = parse_role(rule.get("role")) or location.role if rule else location.role
                if role in (PROMOTED, UNPROMOTED) and not is_promotable:
                    reason = msg(
                        "pacemaker_import.role_not_promotable", "has no effect, because the resource has no roles"
                    )
                    report.omit(location.line, location.id, reason, Severity.HARMLESS)
                    continue
                scores = self._rule_scores(location, rule, placement, report) if rule else self._plain(location, report)
                for node, score in scores.items():
                    # Pacemaker counts the score of a group once, but the stickiness of each member.
                    is_repeated = _is_later_member(primitive, location.resource) and score != -INFINITY
                    (promoted if role == PROMOTED else running)[node].append(0 if is_repeated else score)
                if location.is_exclusive:
                    exclusive = {*(exclusive or ()), *scores}
        for node, found in running.items():
            if (found or not self._is_opt_in) and add_scores(found) >= 0 and (exclusive is None or node in exclusive):
                placement.scores[node] = max(0, add_scores([*found, *promoted[node]]))
                if add_scores(promoted[node]) == -INFINITY:
                    placement.unpromotable.add(node)
            elif -INFINITY < add_scores(found) < 0:
                placement.avoided.add(node)
        return placement

    def report_unused(self, primitive: Resource, report: PacemakerImport) -> None:
        """Report the location constraints of a sensor, whose monitor runs on every node of its group."""
        for location in (item for owner in primitive.lineage() for item in self._by_resource.get(owner, ())):
            if all(is_sensor(leaf) for leaf in location.resource.leaves()):
                report.omit(location.line, location.id, no_equivalent())

    def _split(self, rule: Element) -> list[Element]:
        """Return a rule that bans a node if any of several sensors fails as one rule for each sensor."""
        names = dict.fromkeys(child.get("attribute") for child in rule.children)
        is_ban = rule.get("boolean-op").lower() == "or" and parse_score(rule.get("score")) == -INFINITY
        if not is_ban or len(names) < 2 or not names.keys() <= self._sensors.keys():
            return [rule]
        return [
            replace(rule, children=[item for item in rule.children if item.get("attribute") == name]) for name in names
        ]

    def _plain(self, location: Location, report: PacemakerImport) -> dict[str, int]:
        scores = {
            node.name: location.score for node in self._config.nodes if node.name.lower() == location.node.lower()
        }
        if not scores:
            reason = msg("pacemaker_import.unknown_node", "{name} is not a node of the cluster", name=location.node)
            report.omit(location.line, location.id, reason, Severity.HARMLESS)
        return scores

    def _rule_scores(
        self, location: Location, rule: Element, placement: Placement, report: PacemakerImport
    ) -> dict[str, int]:
        """Return the scores that a rule gives to healthy nodes, and add the monitor that it implies."""
        expressions = [item for item in rule.walk() if item.tag != "rule" or "id-ref" in item.attributes]
        names = {item.get("attribute") if item.tag == "expression" else "" for item in expressions}
        names |= {item.get("value") for item in expressions if item.get("value-source", "literal") != "literal"}
        names |= {rule.get("score-attribute")} - {""}
        dynamic = {name for name in names if name not in self._static or name in self._sensors}
        sensor = self._sensors.get(next(iter(dynamic))) if len(dynamic) == 1 else None
        nodes = self._config.nodes
        if not dynamic:
            return {node.name: score for node in nodes if (score := _apply(rule, _attributes(node))) is not None}
        if sensor is not None:
            tables = {
                node.name: [_apply(rule, _attributes(node) | {sensor.attribute: value}) for value in sensor.values]
                for node in nodes
            }
            varying = {tuple(score or 0 for score in table) for table in tables.values() if len(set(table)) > 1}
            monitor = _monitor_for(sensor, next(iter(varying))) if len(varying) == 1 else None
            if monitor:
                placement.monitors.append((sensor, monitor))
            if monitor or not varying:
                return {node: table[-1] for node, table in tables.items() if table[-1] is not None}
        is_ban, reason = (parse_score(rule.get("score")) or 0) < 0, no_equivalent()
        if sensor is None and names == {_PING_ATTRIBUTE}:  # Heartbeat ran the daemon pingd outside the CIB.
            reason = msg(
                "pacemaker_import.ping_unknown",
                "no resource sets the attribute pingd, so its hosts are unknown; add a ping Monitor to the group",
            )
        elif is_ban and not location.id.startswith("cli-"):
            raise Unsupported(unsupported_constraint(location.id, rule.line))
        is_expiring_move = not is_ban and location.id.startswith("cli-")
        report.omit(rule.line, location.id, reason, Severity.SETTING if is_expiring_move else Severity.CONSTRAINT)
        return {}


def _is_later_member(primitive: Resource, owner: Resource) -> bool:
    """Return whether the primitive follows the first member of a group to its node."""
    members = [leaf for leaf in owner.leaves() if not is_sensor(leaf) and leaf.agent_class != "stonith"]
    return primitive in members[1:] and owner.meta.flag("collocated", True)


def _monitor_for(sensor: Sensor, scores: tuple[int, ...]) -> dict[str, Any] | None:
    """Return the monitor that has the effect of these scores, one for each value of the sensor, or None."""
    if list(scores) != sorted(scores):
        return None
    failing = sum(score < 0 for score in scores)
    if failing == 0:
        return sensor.checks[scores.index(scores[-1]) - 1] | {"on": "All", "action": "Prefer"}
    if failing < len(scores):
        action = "Failover" if scores[0] == -INFINITY else "Prefer"
        return sensor.checks[failing - 1] | {"on": "All", "action": action}
    return None


def _attributes(node: Node) -> dict[str, str]:
    values = {name: setting.value for name, setting in node.attributes.pairs.items()}
    return values | {"#uname": node.name, "#id": node.id, "#kind": "cluster"}


def _apply(rule: Element, attributes: Mapping[str, str]) -> int | None:
    """Return the score that a rule gives to a node with these attributes, or None if it does not match."""
    if not _is_true(rule, attributes):
        return None
    if name := rule.get("score-attribute"):
        return (parse_score(attributes[name]) or 0) if name in attributes else -INFINITY
    return parse_score(rule.get("score")) or 0


def _is_true(expression: Element, attributes: Mapping[str, str]) -> bool:
    if expression.tag == "rule":
        combine = any if expression.get("boolean-op").lower() == "or" else all
        return combine(_is_true(child, attributes) for child in expression.children)
    operation, actual = expression.get("operation"), attributes.get(expression.get("attribute"))
    if operation in ("defined", "not_defined"):
        return (actual is not None) == (operation == "defined")
    if actual is None:
        return operation in ("ne", "lt", "lte")  # An undefined attribute is less than any value.
    kind = expression.get("type") or ("string" if operation in ("eq", "ne") else "number")
    values = (actual, expression.get("value"))
    compare = _COMPARISONS.get(operation, lambda _, __: False)
    if kind == "version":
        return compare(*([int(part[:18]) for part in re.findall(r"[0-9]+", value)] for value in values))
    if kind != "string" and all(re.fullmatch(r"[+-]?[0-9]{1,18}(\.[0-9]+)?", value) for value in values):
        return compare(*map(float, values))
    return compare(*(value.lower() for value in values))
