"""Translate ``<errd>`` and ``<check>`` into monitors."""

import math
import re
from collections.abc import Mapping
from typing import Any

from hasys.api.schema import string_formats
from hasys.features.migration.importing.result import ImportResult, to_dns_label
from hasys.features.migration.importing.safekit.document import Element, has_macro
from hasys.features.migration.importing.safekit.failover_rules import ACTIONS, FailoverRules
from hasys.features.migration.importing.safekit.scripts import Services
from hasys.features.migration.importing.shell_scripts import to_unit_name
from hasys.model.coded_messages import msg

_REGEX_PIECE = re.compile(r"\.\*|\.|\\[./-]|[\w /=:@,-]", re.ASCII)
_HOST = re.compile(r"[A-Za-z0-9.:-]{1,253}")
_MAX_GATES = _MAX_NEEDS = 16


class MonitorTranslator:
    """Translates the process monitors and the checkers of one module."""

    def __init__(
        self,
        result: ImportResult,
        group: str,
        group_spec: dict[str, Any],
        services: Services,
        addresses: Mapping[str, str],
        retries: int,
    ) -> None:
        self._result, self._group, self._group_spec = result, group, group_spec
        self._services, self._addresses, self._retries = services, addresses, retries

    def translate(self, service: Element) -> None:
        rules = FailoverRules(self._result, service)
        for errd in service.take_all("errd"):
            interval = errd.take_seconds("polltimer", 30)
            for element in errd.take_all("proc"):
                self._add_process(element, interval)
        for kind in ("tcp", "ping", "ip"):
            for element in service.take_all("check", kind):
                self._add_checker(element, rules)
        for element in service.take_all("check", "module"):
            self._add_dependency(element)
        rules.report_unused()

    def _add_process(self, element: Element, interval: float) -> None:
        name = element.take("name")
        unit = to_unit_name(name) if element.take_choice("service", "no", "yes") == "yes" else None
        check = self._process_check(element, name) if unit is None else {"service": {"unit": unit}} if unit else {}
        if not check:
            element.skip_reason = msg(
                "import_safekit.process",
                "the name or the regular expression has no equivalent; write a process Monitor",
            )
            return
        action, where = element.take("action", "stopstart"), element.take("class", "prim")
        if action not in ACTIONS or where not in ("prim", "both", "pre", "second", "sec"):
            element.skip_reason = msg(
                "import_safekit.handler",
                "a custom handler or class depends on SafeKit; write a Monitor with restart.command",
            )
            return
        targets = [to_unit_name(item.strip()) for item in element.take("restart_services").split(",") if item.strip()]
        if action == "restart" and unit and unit in self._services.by_unit and set(targets) <= {unit}:
            element.take("atleast")
            self._note_partial_restart(self._services.by_unit[unit], element, is_intended=bool(targets))
            return  # The SystemdUnit restarts the service itself.
        delay = min(3600, max(0, element.take_integer("start_after", 0, 0, 100_000) - 1) * interval)
        spec = {
            **check,
            "interval": f"{interval:g}s",
            "failures": 1,
            **({"startDelay": f"{delay:g}s"} if delay else {}),
        }
        self._add(element, f"process-{name}", spec, action, where, [*targets, unit or to_unit_name(name)])

    def _process_check(self, element: Element, name: str) -> dict[str, Any]:
        minimum, maximum = (
            element.take_integer("atleast", 1, -1, 100_000),
            element.take_integer("atmax", -1, -1, 100_000),
        )
        regexes = [regex for key in ("nameregex", "argregex") if (regex := element.take(key))]
        selector = {"pattern": _to_pattern(regexes[-1])} if regexes else {"name": name}
        [value] = selector.values()
        if not 0 < len(value) < 256 or has_macro(value) or 0 <= maximum < minimum or max(minimum, maximum) < 0:
            return {}
        if regexes:
            self._result.record_behavior_difference(
                msg(
                    "import_safekit.pattern",
                    "the process is selected only by the pattern {pattern}, which applies to its whole command line",
                    pattern=value,
                ),
                element.line,
            )
        if (minimum, maximum) == (1, -1):
            return {"process": {"patterns" if regexes else "names": [value]}}
        bounds = {key: bound for key, bound in (("minimum", minimum), ("maximum", maximum)) if bound >= 0}
        return {"processCount": {**selector, **bounds}}

    def _add_checker(self, element: Element, rules: FailoverRules) -> None:
        kind, name, targets = element.tag, element.take("ident"), element.take_all("to")
        check = self._network_check(kind, targets[0]) if len(targets) == 1 else {}
        if not check:
            element.skip_reason = msg(
                "import_safekit.checker_target",
                "the address or the port is missing, or a host name is not allowed here",
            )
            return
        where = element.take_choice("when", "pre" if kind == "ping" else "prim", "pre", "prim", "both", "second")
        default = {"tcp": "restart", "ping": "wait", "ip": "stopstart"}[kind]
        action = rules.action_for(kind, name, element.take_choice("action", default, *ACTIONS))
        interval, timeout = targets[0].take_seconds("interval", 10), targets[0].take_seconds("timeout", 5)
        failures = min(1000, 1 + math.ceil(rules.settle_seconds / interval))
        spec = {**check, "interval": f"{interval:g}s", "timeout": f"{timeout:g}s", "failures": failures}
        if where not in ("prim", "both") and spec.pop("atVirtualIP", False):
            spec["tcp"]["host"] = next(iter(self._addresses))
        self._add(element, f"{kind}-{name}", spec, action, where, [])

    def _network_check(self, kind: str, target: Element) -> dict[str, Any]:
        address = target.take("addr")
        if kind != "tcp":
            return {} if string_formats.check_ip_address(address) else {kind: {"addresses": [address]}}
        port = target.take_integer("port", 0, 1, 65535)
        if not port or not _HOST.fullmatch(address):
            return {}
        if list(self._addresses) == [address]:
            return {"tcp": {"port": port}, "atVirtualIP": True}
        return {"tcp": {"host": address, "port": port}}

    def _add(
        self, element: Element, name: str, spec: dict[str, Any], action: str, where: str, units: list[str]
    ) -> None:
        """Add a monitor with the action that is closest to SafeKit's. ``units`` are the candidates for a restart."""
        is_farm = self._group_spec.get("mode") == "Farm"
        is_on_all = where == "pre" and not is_farm
        if where in ("second", "sec"):
            spec |= {"on": "Standby", "action": "Alert"}
        elif action == "restart" and self._services.names and not is_on_all:
            by_unit = self._services.by_unit
            resource = next((by_unit[unit] for unit in units if unit in by_unit), self._services.names[-1])
            spec |= {"action": "Restart", "restart": {"resource": resource, "retries": max(1, self._retries)}}
            self._note_partial_restart(resource, element, is_intended=False)
        else:
            spec |= {"action": "Alert" if action == "noaction" else "Failover", **({"on": "All"} if is_on_all else {})}
        if action != "noaction" and spec["action"] == "Alert":
            note = msg("import_safekit.standby_alert", "a failure on the Standby only raises an alert")
            self._result.record_behavior_difference(note, element.line)
        elif spec["action"] == "Failover":
            note = msg(
                "import_safekit.failover_action",
                "a failure moves the group; if no other node can take it, the group keeps running and is Degraded",
            )
            self._result.record_behavior_difference(note, element.line)
        name = self._result.add_object("Monitor", to_dns_label(name, "check"), spec, self._group)
        if is_on_all and action == "wait":
            gates = self._group_spec.setdefault("failover", {}).setdefault("gates", [])
            gates += [name] if len(gates) < _MAX_GATES else []

    def _note_partial_restart(self, resource: str, element: Element, *, is_intended: bool) -> None:
        if len(self._services.names) > 1 and not is_intended:
            note = msg(
                "import_safekit.partial_restart", "a failure restarts only {name}, and not every service", name=resource
            )
            self._result.record_behavior_difference(note, element.line)

    def _add_dependency(self, element: Element) -> None:
        other = to_dns_label(element.take("name"), "")
        element.take("ident")
        needs = self._group_spec.get("needs", [])
        if not other or other == self._group or other in needs or len(needs) == _MAX_NEEDS:
            element.is_used = False
            return
        self._group_spec["needs"] = [*needs, other]
        for target in element.take_all("to"):
            target.attributes.clear()
        note = msg(
            "import_safekit.module_checker",
            "the module {name} must be a group of the same cluster; this group starts after it, but does not restart "
            "with it",
            name=other,
        )
        self._result.record_behavior_difference(note, element.line)


def _to_pattern(regex: str) -> str:
    """Return the shell pattern for a regular expression that has only literals and dots, or "" for any other."""
    body = regex.removeprefix("^").removesuffix("$")
    pieces = _REGEX_PIECE.findall(body)
    if "".join(pieces) != body:
        return ""
    pattern = re.sub(r"\*+", "*", "*" + "".join({".*": "*", ".": "?"}.get(piece, piece[-1]) for piece in pieces) + "*")
    return pattern if pattern.strip("*?") else ""
