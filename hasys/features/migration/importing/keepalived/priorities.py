"""Translate VRRP priorities and preemption into node priorities and failback."""

import re
from collections.abc import Mapping, Sequence
from typing import Any

from hasys.features.migration.importing.keepalived import unsupported_settings
from hasys.features.migration.importing.keepalived.parser import ConfigEntry
from hasys.features.migration.importing.keepalived.setting_tracker import SettingTracker, find_instance_on_peer
from hasys.features.migration.importing.result import ImportResult, parse_nodes
from hasys.model.coded_messages import msg

_PRIORITY_STEP = 50
"""The difference between the priorities of nodes that the file does not mention, as keepalived's manual recommends."""


class PriorityTranslator:
    """Derives the node priorities and the failback policy of a group.

    ``other_settings`` holds the file as each other node reads it, if it has host-specific lines. ``nodes`` holds the
    nodes as given on the command line.
    """

    def __init__(
        self,
        result: ImportResult,
        settings: SettingTracker,
        other_settings: Mapping[str, SettingTracker],
        nodes: Sequence[str],
    ) -> None:
        self._result, self._settings, self._other_settings, self._nodes = result, settings, other_settings, nodes

    def node_priorities(self, instance: ConfigEntry, first_instances: Sequence[ConfigEntry]) -> list[dict[str, Any]]:
        """Return the nodes of a group with their priorities.

        The first node gets the priority in the file, and other nodes get theirs from host-specific lines. Without such
        lines they rank below the first node, or above it if the file belongs to a backup that is meant to hand the
        group back. ``first_instances`` holds the first instance of each group in the file.
        """
        nodes = parse_nodes(self._nodes)
        own_priority = _read_priority(self._settings, instance)
        is_backup = _read_state(self._settings, instance) == "BACKUP"
        if own_priority is None or "=" in self._nodes[0]:
            return nodes
        explicit = {
            name: _host_specific_priority(settings, instance, own_priority)
            for name, settings in self._other_settings.items()
        }
        if any(entry.name in ("nopreempt", "preempt_delay") for entry in instance.children):
            is_backup = False  # both options require state BACKUP on every node
        highest = self._active_active_max_priority(first_instances)
        if highest is not None:
            is_backup = own_priority < highest
        for index, node in enumerate(nodes):
            guess = own_priority + index * (_PRIORITY_STEP if is_backup else -_PRIORITY_STEP)
            if "=" not in self._nodes[index]:
                node["priority"] = explicit.get(node["name"]) or max(0, guess)
        guessed = len(nodes) > 1 and not any(explicit.values())
        if guessed and highest is not None:
            self._result.record_behavior_difference(
                msg(
                    "keepalived.all_backup",
                    "all instances have state BACKUP, so {node} is preferred only where its priority is "
                    "{highest}, the highest in the file; compare the priorities with the other nodes' files",
                    node=nodes[0]["name"],
                    highest=highest,
                ),
                instance.line,
            )
        elif guessed and is_backup:
            self._result.record_behavior_difference(
                msg(
                    "keepalived.backup_ranks_last",
                    "the state is BACKUP, so the other nodes are preferred to {node}; override this with "
                    "--node NAME=PRIORITY",
                    node=nodes[0]["name"],
                ),
                instance.line,
            )
        return nodes

    def _active_active_max_priority(self, first_instances: Sequence[ConfigEntry]) -> int | None:
        """Return the highest priority if all groups start as BACKUP and differ only in their priorities."""
        if any(_read_state(self._settings, instance) == "MASTER" for instance in first_instances):
            return None
        priorities = {
            priority
            for instance in first_instances
            if (priority := _read_priority(self._settings, instance)) is not None
        }
        return max(priorities) if len(priorities) > 1 else None

    def report_conflicts(self, instances: Sequence[ConfigEntry]) -> None:
        """Report instances of a sync group whose priority differs from that of the first, which is the one used."""
        first, *rest = instances
        priority = _read_priority(self._settings, first)
        for instance in rest:
            _read_state(self._settings, instance)
            if _read_priority(self._settings, instance) not in (None, priority):
                setting = self._settings.consume_last(instance, "priority")
                assert setting is not None, "the priority was just read from this setting"
                self._settings.mark_untranslated(
                    setting,
                    msg(
                        "keepalived.priority_conflict",
                        "the instances fail over together, so the priority of {instance} applies",
                        instance=first.words[1],
                    ),
                )

    def failback_delay(self, instances: Sequence[ConfigEntry]) -> str:
        """Return the quiet time after which the group returns to the preferred node, or "" if it does not return."""
        quiet, no_preempt = "", False
        for instance in instances:
            delay = self._settings.consume_duration(instance, "preempt_delay", minimum=1)
            self._settings.consume_last(instance, "preempt")
            quiet = quiet or delay
            no_preempt = self._settings.consume_last(instance, "nopreempt") is not None or no_preempt
        # A BACKUP waits for up to four advertisements. A Standby already waits as long as with the default of 1 s.
        extra = 4 * max(0.0, *(_read_advert_interval(instance) - 1 for instance in instances))
        return "" if no_preempt else f"{float(quiet[:-1] or 1) + extra:g}s"


def _read_advert_interval(instance: ConfigEntry) -> float:
    """Return the interval. It remains reported as not translated, because it also sets the failure detection."""
    values = [word for entry in instance.children if entry.name == "advert_int" for word in entry.words[1:2]]
    return float(values[-1]) if values and re.fullmatch(r"\d{1,3}(\.\d{1,3})?", values[-1], re.ASCII) else 1.0


def _host_specific_priority(settings: SettingTracker, instance: ConfigEntry, own_priority: int) -> int | None:
    """Return the instance's VRRP priority on another node, or None if it does not differ from ``own_priority``."""
    counterpart = find_instance_on_peer(settings, instance)
    if counterpart is None:
        return None
    settings.consume_value(counterpart, "state")
    priority = _read_priority(settings, counterpart)
    return None if priority == own_priority else priority


def _read_state(settings: SettingTracker, instance: ConfigEntry) -> str:
    state = settings.consume_value(instance, "state").upper()
    if state not in ("MASTER", "BACKUP") and (setting := settings.consume_last(instance, "state")):
        settings.mark_untranslated(
            setting,
            unsupported_settings.placeholder_skip_reason(setting)
            or msg("keepalived.invalid_state", "expected MASTER or BACKUP"),
        )
    return state


def _read_priority(settings: SettingTracker, instance: ConfigEntry) -> int | None:
    text = settings.consume_value(instance, "priority")
    if text.isascii() and text.isdecimal() and len(text) < 4 and 1 <= int(text) <= 255:
        return int(text)
    setting = settings.consume_last(instance, "priority")
    if setting is not None:
        settings.mark_untranslated(
            setting,
            unsupported_settings.placeholder_skip_reason(setting)
            or msg("keepalived.invalid_priority", "expected a number from 1 to 255"),
        )
    return None
