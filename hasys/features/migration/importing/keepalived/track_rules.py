"""Translate the ``track_*`` blocks of an instance into monitors that move the group away from a failing node."""

import re
from collections.abc import Callable, Mapping

from hasys.api.schema import string_formats
from hasys.features.migration.importing.keepalived import script_setting_parser, stop_script_detection
from hasys.features.migration.importing.keepalived.addresses import interface_name_error
from hasys.features.migration.importing.keepalived.parser import ConfigEntry
from hasys.features.migration.importing.keepalived.result import KeepalivedImport
from hasys.features.migration.importing.keepalived.setting_tracker import SettingTracker
from hasys.features.migration.importing.result import Topic, to_dns_label
from hasys.model.coded_messages import msg

_DEFAULT_TIMEOUT_SECONDS = 2
"""The timeout of a Monitor that sets none."""
type _SpecBuilder = Callable[[ConfigEntry], dict[str, object]]


class TrackTranslator:
    """Creates the monitors of one group. An item that several of its instances track gets a single monitor."""

    def __init__(
        self,
        result: KeepalivedImport,
        settings: SettingTracker,
        group: str,
        script_user: str,
        read_script: stop_script_detection.ScriptReader,
        *,
        ignores_weights: bool,
    ) -> None:
        self._ignores_weights = ignores_weights
        self._result, self._settings, self._group, self._user = result, settings, group, script_user
        self._read_script = read_script
        self._scripts = settings.blocks_by_name("vrrp_script")
        self._processes = settings.blocks_by_name("vrrp_track_process")
        self._monitored: set[tuple[str, str]] = set()

    def add_monitors(self, owner: ConfigEntry, own_interfaces: frozenset[str]) -> None:
        """Add monitors for the items that ``owner``, an instance or a sync group, tracks.

        Interfaces that carry the group's addresses need none, because hasys always monitors them.
        """
        for block in owner.children:
            for tracked in block.children:
                match block.name:
                    case "track_script":
                        self._add_script_or_process_monitor(tracked, self._scripts, self._script_spec)
                    case "track_process":
                        self._add_script_or_process_monitor(tracked, self._processes, self._process_spec)
                    case "track_interface" if tracked.name in own_interfaces:
                        self._settings.mark_used(tracked)
                    case "track_interface":
                        self._add_interface_monitor(tracked)

    def is_monitored(self, interface: str) -> bool:
        return ("interface", interface) in self._monitored

    def _add_script_or_process_monitor(
        self, tracked: ConfigEntry, definitions: Mapping[str, ConfigEntry], build_spec: _SpecBuilder
    ) -> None:
        """Add a monitor for a tracked script or process that is defined in ``definitions``."""
        definition = definitions.get(tracked.name)
        if definition is None:
            self._settings.mark_untranslated(
                tracked,
                msg("keepalived.tracked_not_defined", "this name is not defined in the file, so keepalived ignores it"),
            )
        elif self._has_reverse_option(tracked) or self._has_reverse_option(
            self._settings.consume_last(definition, "weight")
        ):
            self._settings.mark_untranslated(
                tracked,
                msg("keepalived.reverse_script", "'reverse' is not supported; invert the exit status in a script"),
            )
        elif (definition.name, tracked.name) in self._monitored:
            self._settings.mark_used(tracked)
        else:
            spec = build_spec(definition)
            if spec:
                self._settings.mark_used(tracked)
                self._settings.mark_used(definition)
                self._monitored.add((definition.name, tracked.name))
                self._add_monitor(tracked, spec, self._settings.consume_value(definition, "weight"))
            else:
                self._settings.mark_untranslated(tracked, msg("keepalived.see_line", t"see line {definition.line}"))

    def _script_spec(self, definition: ConfigEntry) -> dict[str, object]:
        setting = self._settings.consume_last(definition, "script")
        if setting is None:
            self._settings.mark_untranslated(definition, msg("keepalived.script_missing", "no script is specified"))
            return {}
        script = script_setting_parser.parse_script(setting, self._user, accepts_user=False)
        if script.error or script.ignored_hint:
            self._settings.mark_untranslated(setting, script.error or script.ignored_hint)
        if script.error:
            return {}
        run = script.to_spec()
        user = self._settings.consume_value(definition, "user")
        if user and not string_formats.check_system_user(user):
            run["user"] = user
        for note in script.notes:
            self._result.record_behavior_difference(note, setting.line)
        self._inspect_script(script, setting.line)
        timeout = self._settings.consume_duration(definition, "timeout", minimum=0.1)
        interval = self._settings.consume_duration(definition, "interval", minimum=0.2) or "1s"
        if not timeout and float(interval[:-1]) > _DEFAULT_TIMEOUT_SECONDS:
            timeout = interval  # keepalived lets a script run for a whole interval.
        return {
            "script": run,
            "interval": interval,
            **({"timeout": timeout} if timeout else {}),
            "failures": self._read_number(definition, "fall", 1),
        }

    def _inspect_script(self, script: script_setting_parser.Script, line: int) -> None:
        inspection = stop_script_detection.inspect_command(script.command, self._read_script)
        if inspection.blocker:
            self._result.blockers[line] = inspection.blocker
            return
        for path in inspection.unreadable:
            self._result.record_behavior_difference(
                msg(
                    "keepalived.script_unreadable",
                    t"{path} cannot be read here; if it reports a failure by stopping keepalived, nothing will "
                    t"fail over until it exits with status 1 instead",
                ),
                line,
            )

    def _process_spec(self, definition: ConfigEntry) -> dict[str, object]:
        setting = self._settings.consume_last(definition, "process")
        words = setting.words[1:] if setting is not None else ()
        if not words:
            self._settings.mark_untranslated(
                setting or definition, msg("keepalived.process_missing", "no process is specified")
            )
            return {}
        is_full_command = len(words) > 1 or self._settings.consume_last(definition, "full_command") is not None
        selector = {"pattern": " ".join(words) + "*"} if is_full_command else {"name": words[0].rpartition("/")[2]}
        minimum, maximum = self._read_number(definition, "quorum", 1), self._read_number(definition, "quorum_max", -1)
        bounds = {"minimum": minimum, **({"maximum": maximum} if maximum >= 0 else {})}
        if maximum == 0:
            bounds["minimum"] = 0
        return {"processCount": {**selector, **bounds}, "interval": "1s", "failures": 1}

    def _add_interface_monitor(self, tracked: ConfigEntry) -> None:
        if self._has_reverse_option(tracked):
            self._settings.mark_untranslated(
                tracked, msg("keepalived.reverse_interface", "'reverse' is not supported; use a 'script' Monitor")
            )
        elif fault := interface_name_error(tracked.name):
            self._settings.mark_untranslated(tracked, fault)
        elif ("interface", tracked.name) not in self._monitored:
            self._monitored.add(("interface", tracked.name))
            spec = {"network": {"interfaces": [tracked.name]}, "interval": "1s", "failures": 1}
            self._add_monitor(self._settings.mark_used(tracked), spec, "")
        else:
            self._settings.mark_used(tracked)

    def _add_monitor(self, tracked: ConfigEntry, spec: Mapping[str, object], weight: str) -> None:
        words = tracked.words
        effective_weight = words[2] if words[1:2] == ("weight",) and len(words) > 2 else weight
        number = int(effective_weight) if re.fullmatch(r"[+-]?\d{1,9}", effective_weight, re.ASCII) else 0
        # A weight only changes the priority, so the node becomes BACKUP. Without one, it enters the state FAULT.
        action = "Prefer" if number else "Failover"
        if number and self._ignores_weights:
            action = "Alert" if "script" in spec else "Failover"
        spec = {**spec, "on": "All", "action": action, "tracking": True}
        name = self._result.add_object("Monitor", to_dns_label(tracked.name, "watch"), spec, self._group)
        if action == "Alert":
            text = msg(
                "keepalived.weight_in_sync_group",
                "keepalived ignores a script with a weight in a sync group, so this check only raises an alert",
            )
            self._result.record_behavior_difference(text, tracked.line)
        elif action == "Prefer":
            self._result.weights[self._group, name] = number
            self._result.record_behavior_difference(
                msg(
                    "keepalived.weights_not_summed",
                    "weights are not added up; if a tracked item fails, the group moves to a node where it passes",
                ),
                tracked.line,
                topic=Topic.WEIGHTS,
            )

    def _read_number(self, definition: ConfigEntry, name: str, default: int) -> int:
        text = self._settings.consume_value(definition, name)
        return min(1000, int(text)) if text.isascii() and text.isdecimal() and len(text) < 9 else default

    @staticmethod
    def _has_reverse_option(entry: ConfigEntry | None) -> bool:
        return entry is not None and entry.words[-1:] == ("reverse",)
