"""Translate VRRP instances into groups. The instances of a sync group become a single group."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from difflib import get_close_matches
from functools import partial

from hasys.features.migration.importing.keepalived import addresses
from hasys.features.migration.importing.keepalived.addresses import AddressTranslator
from hasys.features.migration.importing.keepalived.notify_scripts import NotifyTranslator
from hasys.features.migration.importing.keepalived.parser import ConfigEntry
from hasys.features.migration.importing.keepalived.priorities import PriorityTranslator
from hasys.features.migration.importing.keepalived.result import KeepalivedImport
from hasys.features.migration.importing.keepalived.setting_tracker import SettingTracker, find_instance_on_peer
from hasys.features.migration.importing.keepalived.stop_script_detection import ScriptReader
from hasys.features.migration.importing.keepalived.track_rules import TrackTranslator
from hasys.features.migration.importing.keepalived.virtual_macs import VirtualMacTranslator
from hasys.features.migration.importing.result import to_dns_label
from hasys.model.coded_messages import msg

_DEFAULT_INTERFACE = "eth0"
_GROUP_BLOCK = "group { ... }"
_MAX_AFTER_ENTRIES = 64


@dataclass(frozen=True, slots=True)
class FailoverUnit:
    """VRRP instances that move together: those of a sync group, or a single instance."""

    name: str
    instances: Sequence[ConfigEntry]
    sync_group: ConfigEntry | None = None


def find_failover_units(settings: SettingTracker) -> list[FailoverUnit]:
    """Return the failover units of a file, and report the sync groups that yield none."""
    instances = settings.blocks_by_name("vrrp_instance")
    unassigned, units = {name: settings.mark_used(entry) for name, entry in instances.items()}, []
    for name, sync_group in settings.blocks_by_name("vrrp_sync_group").items():
        member_list = settings.consume_first(settings.mark_used(sync_group), "group")
        for extra in (entry for entry in sync_group.children if entry.name == "group" and entry is not member_list):
            settings.mark_block_untranslated(
                extra, msg("keepalived.extra_group_list", "keepalived uses only the first list")
            )
        members = [
            unassigned.pop(word)
            for entry in (member_list.children if member_list is not None else ())
            for word in entry.words
            if _check_sync_group_member(settings, entry, word, unassigned, instances)
        ]
        if members:
            units.append(FailoverUnit(name, members, sync_group))
        elif member_list is None:
            settings.mark_block_untranslated(
                sync_group,
                msg(
                    "keepalived.group_block_missing",
                    "keepalived expects the instances in a block '{example}'",
                    example=_GROUP_BLOCK,
                ),
            )
        else:
            settings.mark_block_untranslated(
                sync_group, msg("keepalived.empty_sync_group", "the sync group has no instances left")
            )
    return units + [FailoverUnit(name, [entry]) for name, entry in unassigned.items()]


def _check_sync_group_member(
    settings: SettingTracker, entry: ConfigEntry, name: str, unassigned: Mapping[str, ConfigEntry],
    instances: Mapping[str, ConfigEntry]
) -> bool:  # fmt: skip
    settings.mark_used(entry)
    if name in unassigned:
        return True
    if name in instances:
        settings.mark_untranslated(
            entry, msg("keepalived.already_in_sync_group", t"{name} already belongs to a sync group")
        )
        return False
    similar = get_close_matches(name, list(unassigned), n=1)
    hint = msg("keepalived.similar_instance", "; did you mean {name}?", name=similar[0]) if similar else ""
    settings.mark_untranslated(
        entry,
        msg(
            "keepalived.instance_not_found",
            t"no vrrp_instance is named {name}; an unlisted instance fails over on its own{hint}",
        ),
    )
    return False


class GroupTranslator:
    """Translates the failover units of a file into groups and their resources."""

    def __init__(
        self,
        result: KeepalivedImport,
        settings: SettingTracker,
        other_settings: Mapping[str, SettingTracker],
        nodes: Sequence[str],
        read_script: ScriptReader,
        default_user: str,
    ) -> None:
        """Read the global defaults.

        ``other_settings`` holds the file as each other node reads it, if it has host-specific lines. ``nodes`` holds
        the nodes as given on the command line.
        """
        self._result, self._settings, self._other_settings, self._nodes = result, settings, other_settings, nodes
        self._read_script = read_script
        self._addresses = AddressTranslator(result, settings)
        self._macs = VirtualMacTranslator(result, settings)
        self._priorities = PriorityTranslator(result, settings, other_settings, nodes)
        defaults = next(iter(settings.top_level_blocks("global_defs")), ConfigEntry(0, (), ""))
        self.script_user = settings.consume_value(defaults, "script_user") or default_user
        self._notify_scripts = NotifyTranslator(result, settings, self.script_user, read_script)
        self.default_interface = settings.consume_value(defaults, "default_interface") or _DEFAULT_INTERFACE
        self._garp_refresh = settings.consume_duration(defaults, "vrrp_garp_master_refresh", minimum=1)

    def add_group(self, unit: FailoverUnit, first_instances: Sequence[ConfigEntry]) -> None:
        """Add the group and its resources. ``first_instances`` holds the first instance of each unit in the file."""
        nodes = self._priorities.node_priorities(unit.instances[0], first_instances)
        self._priorities.report_conflicts(unit.instances)
        quiet_time = self._priorities.failback_delay(unit.instances)
        spec: dict[str, object] = {
            "nodes": nodes,
            **({"failover": {"failback": {"quiet": quiet_time}}} if quiet_time else {}),
        }
        untracked = [self._settings.consume_last(instance, "dont_track_primary") for instance in unit.instances]
        if any(untracked):
            spec["network"] = {"lost": "Never"}
        group = self._result.add_object("Group", to_dns_label(unit.name, "vrrp"), spec)
        address_names = [name for instance in unit.instances for name in self._add_addresses(instance, group)]
        after = address_names[-_MAX_AFTER_ENTRIES:]
        routes: list[str] = []
        for instance in unit.instances:
            for kind in ("route", "rule"):
                for block in (entry for entry in instance.children if entry.name == f"virtual_{kind}s"):
                    for entry in block.children:
                        routes += addresses.add_route_or_rule_command(
                            self._result, self._settings, entry, kind, group, after
                        )
        after = [*after, *routes][-_MAX_AFTER_ENTRIES:]
        priority = nodes[0]["priority"]
        notify_names: list[str] = []
        ignores_weights = (
            unit.sync_group is not None
            and not self._settings.consume_last(unit.sync_group, "sync_group_tracking_weight", "global_tracking")
            and len(unit.instances) > 1
        )
        track_rules = TrackTranslator(
            self._result, self._settings, group, self.script_user, self._read_script, ignores_weights=ignores_weights
        )
        own_interfaces = frozenset(name for instance in unit.instances for name in self._address_interfaces(instance))
        for instance in unit.instances:
            notify_names += self._notify_scripts.add_notify_commands(instance, group, after, priority)
            track_rules.add_monitors(instance, own_interfaces)
        if unit.sync_group is not None:
            self._notify_scripts.add_notify_commands(
                unit.sync_group, group, (notify_names or after)[-_MAX_AFTER_ENTRIES:], priority=0
            )
            track_rules.add_monitors(unit.sync_group, own_interfaces)
        for instance in unit.instances if not any(untracked) else ():
            setting = self._settings.consume_last(instance, "interface")
            name = self._settings.consume_value(instance, "interface")
            if setting and name and name not in own_interfaces and not track_rules.is_monitored(name):
                text = msg(
                    "keepalived.primary_not_tracked",
                    "the group does not fail over if {interface} goes down, because it has no address there; add "
                    "the interface to track_interface",
                    interface=name,
                )
                self._result.record_behavior_difference(text, setting.line)

    def _add_addresses(self, instance: ConfigEntry, group: str) -> list[str]:
        refresh = self._settings.consume_duration(instance, "garp_master_refresh", minimum=1) or self._garp_refresh
        base_interface = self._settings.consume_value(instance, "interface") or self.default_interface

        def mac_for(entry: ConfigEntry) -> str:
            is_on_base = addresses.explicit_interface(entry, instance) in ("", base_interface)
            return self._macs.mac_for(instance, entry, group, is_on_base_interface=is_on_base)

        names = [
            self._addresses.add_virtual_ip(entry, group, partial(self._interface_for, instance), mac_for, refresh)
            for block in instance.children
            if block.name in addresses.ADDRESS_BLOCKS
            for entry in self._settings.mark_used(block).children
        ]
        return [name for name in names if name]

    def _interface_for(self, instance: ConfigEntry, entry: ConfigEntry) -> object:
        """Return the interface of an address: one name, or a name for each node if they differ."""
        local = (
            addresses.explicit_interface(entry, instance)
            or self._settings.consume_value(instance, "interface")
            or self.default_interface
        )
        names = {self._nodes[0].partition("=")[0]: local}
        for node, settings in self._other_settings.items():
            counterpart = find_instance_on_peer(settings, instance)
            lines = (
                [e for b in counterpart.children if b.name in addresses.ADDRESS_BLOCKS for e in b.children]
                if counterpart
                else []
            )
            line = next((e for e in lines if e.name == entry.name), None)
            device = addresses.explicit_interface(settings.mark_used(line), counterpart) if line is not None else ""
            names[node] = (
                device
                or (settings.consume_value(counterpart, "interface") if counterpart else "")
                or self.default_interface
            )
        return local if set(names.values()) == {local} else names

    def _address_interfaces(self, instance: ConfigEntry) -> list[str]:
        """Return the interfaces that carry the instance's addresses on the first node."""
        default = self._settings.consume_value(instance, "interface") or self.default_interface
        lines = [
            entry for block in instance.children if block.name in addresses.ADDRESS_BLOCKS for entry in block.children
        ]
        return [addresses.explicit_interface(entry, instance) or default for entry in lines]
