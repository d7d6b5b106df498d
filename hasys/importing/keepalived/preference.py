"""Which node a group prefers, and whether it goes back there by itself."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from hasys.importing.keepalived import reasons
from hasys.importing.keepalived.blocks import Entry
from hasys.importing.keepalived.ledger import Ledger, same_instance
from hasys.importing.keepalived.tracking import seconds
from hasys.importing.result import Imported, nodes_of

_STEP = 50
"""Between the priorities of nodes of which the file does not speak; keepalived's manual advises it."""


class Preference:
    """``others``: the file as other nodes read it, where that differs; ``nodes``: as on the command line."""

    def __init__(self, made: Imported, ledger: Ledger, others: Mapping[str, Ledger], nodes: Sequence[str]) -> None:
        self._made, self._ledger, self._others, self._nodes = made, ledger, others, nodes

    def nodes(self, instance: Entry, leading: Sequence[Entry]) -> list[dict[str, Any]]:
        """The file's priority is that of the first node. Others have what the file says for them; else they come after
        it, or before it when the file is that of a backup which is to give the group back. ``leading`` has the
        first instance of each group of the file."""
        listed = nodes_of(self._nodes)
        own = _priority(self._ledger, instance)
        is_backup = self._ledger.value(instance, "state").upper() == "BACKUP"
        if own is None or "=" in self._nodes[0]:
            return listed
        said = {name: _there(ledger, instance, own) for name, ledger in self._others.items()}
        if any(entry.name in ("nopreempt", "preempt_delay") for entry in instance.inside):
            is_backup = False  # both want the state BACKUP on every node
        highest = self._highest_of_active_active(leading)
        if highest is not None:
            is_backup = own < highest
        for number, node in enumerate(listed):
            guess = own + number * (_STEP if is_backup else -_STEP)
            if "=" not in self._nodes[number]:
                node["priority"] = said.get(node["name"]) or max(0, guess)
        guessed = len(listed) > 1 and not any(said.values())
        if guessed and highest is not None:
            self._made.note(
                f"all instances have state BACKUP, so {listed[0]['name']} is preferred only where its priority is"
                f" {highest}, the highest in the file; compare the priorities with the other nodes' files",
                instance.line,
            )
        elif guessed and is_backup:
            self._made.note(
                f"its state is BACKUP, so the other nodes come before {listed[0]['name']}; --node NAME=PRIORITY says it"
                " otherwise",
                instance.line,
            )
        return listed

    def _highest_of_active_active(self, leading: Sequence[Entry]) -> int | None:
        """Return the highest priority if all groups start as BACKUP and only their priorities tell them apart."""
        if any(self._ledger.value(instance, "state").upper() == "MASTER" for instance in leading):
            return None
        priorities = {found for instance in leading if (found := _priority(self._ledger, instance)) is not None}
        return max(priorities) if len(priorities) > 1 else None

    def agree(self, instances: Sequence[Entry]) -> None:
        """Of instances that move together the first one decides."""
        first, *rest = instances
        own = _priority(self._ledger, first)
        for instance in rest:
            self._ledger.value(instance, "state")
            if _priority(self._ledger, instance) not in (None, own):
                found = self._ledger.find(instance, "priority")
                assert found is not None, "it has a value"
                self._ledger.leave(found, f"they move together: the priority of {first.words[1]} counts")

    def failback(self, instances: Sequence[Entry]) -> str:
        """After how much quiet the group returns to the preferred node; "": it stays where it is."""
        quiet, stays = "", False
        for instance in instances:
            delay = seconds(self._ledger.value(instance, "preempt_delay"), 1)
            at_once = "1s" if self._ledger.find(instance, "preempt") is not None else ""
            quiet = quiet or delay or at_once
            stays = self._ledger.find(instance, "nopreempt") is not None or stays
        if not quiet and not stays:
            self._made.note(
                "keepalived goes back to the preferred node as soon as it is there; a group stays where it is, unless"
                " its spec.failover has failback: {quiet: 10m}",
                instances[0].line,
            )
        return "" if stays else quiet


def _there(ledger: Ledger, instance: Entry, own: int) -> int | None:
    """The priority that another node reads, if the file has one for it alone."""
    there = same_instance(ledger, instance)
    if there is None:
        return None
    ledger.value(there, "state")
    found = _priority(ledger, there)
    return None if found == own else found


def _priority(ledger: Ledger, instance: Entry) -> int | None:
    text = ledger.value(instance, "priority")
    if text.isascii() and text.isdecimal() and len(text) < 4 and 1 <= int(text) <= 255:
        return int(text)
    found = ledger.find(instance, "priority")
    if found is not None:
        ledger.leave(found, reasons.placeholder(found) or "expected a number from 1 to 255")
    return None
