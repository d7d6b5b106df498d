"""Instances of VRRP become groups; those that a sync group moves together become one."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from difflib import get_close_matches

from hasys.importing.keepalived import addresses
from hasys.importing.keepalived.addresses import Addresses
from hasys.importing.keepalived.blocks import Entry
from hasys.importing.keepalived.ledger import Ledger, same_instance
from hasys.importing.keepalived.notifying import Notifying
from hasys.importing.keepalived.preference import Preference
from hasys.importing.keepalived.shutdown import ScriptReader
from hasys.importing.keepalived.tracking import Tracking, seconds
from hasys.importing.result import Imported, label

_DEFAULT_INTERFACE = "eth0"
_MOST_AFTER = 64


@dataclass(frozen=True, slots=True)
class Together:
    """What moves as one: a sync group with its instances, or an instance alone."""

    name: str
    instances: Sequence[Entry]
    sync: Entry | None = None


def together(ledger: Ledger) -> list[Together]:
    """The groups of a file; what belongs to none is named."""
    instances = ledger.named("vrrp_instance")
    free, found = {name: ledger.take(entry) for name, entry in instances.items()}, []
    for name, sync in ledger.named("vrrp_sync_group").items():
        listed = ledger.first(ledger.take(sync), "group")
        for more in (entry for entry in sync.inside if entry.name == "group" and entry is not listed):
            ledger.leave_whole(more, "keepalived takes the first list alone")
        members = [
            free.pop(word)
            for entry in (listed.inside if listed is not None else ())
            for word in entry.words
            if _is_free(ledger, entry, word, free, instances)
        ]
        if members:
            found.append(Together(name, members, sync))
        elif listed is None:
            ledger.leave_whole(sync, "keepalived looks for its instances in a block 'group { ... }'")
        else:
            ledger.leave_whole(sync, "there is no instance left that it could move")
    return found + [Together(name, [entry]) for name, entry in free.items()]


def _is_free(
    ledger: Ledger, entry: Entry, name: str, free: Mapping[str, Entry], instances: Mapping[str, Entry]
) -> bool:  # fmt: skip
    ledger.take(entry)
    if name in free:
        return True
    if name in instances:
        ledger.leave(entry, f"{name} moves with a sync group already")
        return False
    close = get_close_matches(name, list(free), n=1)
    hint = f"; did you mean {close[0]}?" if close else ""
    ledger.leave(entry, f"no vrrp_instance is called {name}; one that is not listed moves alone{hint}")
    return False


class Groups:
    """Makes the groups of a file."""

    def __init__(
        self,
        made: Imported,
        ledger: Ledger,
        others: Mapping[str, Ledger],
        nodes: Sequence[str],
        read_script: ScriptReader,
    ) -> None:
        """``others``: the file as other nodes read it, where that differs; ``nodes``: as on the command line."""
        self._made, self._ledger, self._others, self._nodes = made, ledger, others, nodes
        self._read_script = read_script
        self._addresses = Addresses(made, ledger)
        self._preference = Preference(made, ledger, others, nodes)
        defaults = next(iter(ledger.blocks("global_defs")), Entry(0, (), ""))
        self.user = ledger.value(defaults, "script_user")
        self._notifying = Notifying(made, ledger, self.user)
        self.interface = ledger.value(defaults, "default_interface") or _DEFAULT_INTERFACE
        self._refresh = seconds(ledger.value(defaults, "vrrp_garp_master_refresh"), 1)

    def add(self, one: Together, leading: Sequence[Entry]) -> None:
        """Add the group and its resources. ``leading`` has the first instance of each group of the file."""
        nodes = self._preference.nodes(one.instances[0], leading)
        self._preference.agree(one.instances)
        back = self._preference.failback(one.instances)
        spec: dict[str, object] = {"nodes": nodes, **({"failover": {"failback": {"quiet": back}}} if back else {})}
        ignoring = [self._ledger.find(instance, "dont_track_primary") for instance in one.instances]
        if any(ignoring):
            spec["network"] = {"lost": "Never"}
        group = self._made.add("Group", label(one.name, "vrrp"), spec)
        made = [name for instance in one.instances for name in self._addresses_of(instance, group)]
        after = made[-_MOST_AFTER:]
        for instance in one.instances:
            for kind in ("route", "rule"):
                for block in (entry for entry in instance.inside if entry.name == f"virtual_{kind}s"):
                    for entry in block.inside:
                        addresses.kernel_command(self._made, self._ledger, entry, kind, group, after)
        priority = nodes[0]["priority"]
        told: list[str] = []
        tracking = Tracking(self._made, self._ledger, group, self.user, self._read_script)
        own = frozenset(name for instance in one.instances for name in self._interfaces(instance))
        for instance in one.instances:
            told += self._notifying.add(instance, group, after, priority)
            tracking.add(instance, own)
        if one.sync is not None:
            self._notifying.add(one.sync, group, (told or after)[-_MOST_AFTER:], priority)
            tracking.add(one.sync, own)

    def _addresses_of(self, instance: Entry, group: str) -> list[str]:
        refresh = seconds(self._ledger.value(instance, "garp_master_refresh"), 1) or self._refresh
        self._ledger.find(instance, "interface")
        made = [
            self._addresses.add(entry, group, lambda entry: self._interface_of(instance, entry), refresh)
            for block in instance.inside
            if block.name in addresses.BLOCKS
            for entry in self._ledger.take(block).inside
        ]
        return [name for name in made if name]

    def _interface_of(self, instance: Entry, entry: Entry) -> object:
        """One name, or one for each node where they differ."""
        own = addresses.device(entry) or self._ledger.value(instance, "interface") or self.interface
        names = {self._nodes[0].partition("=")[0]: own}
        for node, ledger in self._others.items():
            there = same_instance(ledger, instance)
            lines = [e for b in there.inside if b.name in addresses.BLOCKS for e in b.inside] if there else []
            line = next((e for e in lines if e.name == entry.name), None)
            device = addresses.device(ledger.take(line)) if line is not None else ""
            names[node] = device or (ledger.value(there, "interface") if there else "") or self.interface
        return own if set(names.values()) == {own} else names

    def _interfaces(self, instance: Entry) -> list[str]:
        """Those that carry its addresses on this node."""
        own = self._ledger.value(instance, "interface") or self.interface
        lines = [entry for block in instance.inside if block.name in addresses.BLOCKS for entry in block.inside]
        return [addresses.device(entry) or own for entry in lines]
