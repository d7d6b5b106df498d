"""What an instance tracks becomes monitors: where one fails, the group does not stay."""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from typing import TypeAlias

from hasys.api.schema import formats
from hasys.importing.keepalived import scripts, shutdown
from hasys.importing.keepalived.addresses import interface_fault
from hasys.importing.keepalived.blocks import Entry
from hasys.importing.keepalived.ledger import Ledger
from hasys.importing.result import Imported, label

_SECONDS = re.compile(r"\d{1,6}(\.\d{1,6})?", re.ASCII)
_Make: TypeAlias = Callable[[Entry], dict[str, object]]
_ACTION = {"on": "All", "action": "Failover"}
"""A node on which it fails gives the group up, and is taken last."""


def seconds(text: str, least: float, most: float = 3600.0) -> str:
    """A number of seconds as a duration within these bounds; "" for anything else."""
    return f"{min(most, max(least, float(text))):.6g}s" if _SECONDS.fullmatch(text) else ""


class Tracking:
    """The monitors of one group; what several instances of it track is watched once."""

    def __init__(
        self, made: Imported, ledger: Ledger, group: str, script_user: str, read_script: shutdown.ScriptReader
    ) -> None:
        self._made, self._ledger, self._group, self._user = made, ledger, group, script_user
        self._read_script = read_script
        self._scripts = ledger.named("vrrp_script")
        self._processes = ledger.named("vrrp_track_process")
        self._watched: set[tuple[str, str]] = set()

    def add(self, owner: Entry, own_interfaces: frozenset[str]) -> None:
        """``owner``: an instance or a sync group. Interfaces that carry the group's addresses are watched anyway."""
        for block in owner.inside:
            for tracked in block.inside:
                match block.name:
                    case "track_script":
                        self._one(tracked, self._scripts, self._script)
                    case "track_process":
                        self._one(tracked, self._processes, self._process)
                    case "track_interface" if tracked.name in own_interfaces:
                        self._ledger.take(tracked)
                    case "track_interface":
                        self._interface(tracked)

    def _one(self, tracked: Entry, known: Mapping[str, Entry], make: _Make) -> None:
        definition = known.get(tracked.name)
        if definition is None:
            self._ledger.leave(tracked, "nothing in this file has that name: keepalived ignores it")
        elif self._is_reversed(tracked) or self._is_reversed(self._ledger.find(definition, "weight")):
            self._ledger.leave(tracked, "'reverse' cannot be said: turn the exit status round in a script")
        elif (definition.name, tracked.name) in self._watched:
            self._ledger.take(tracked)
        else:
            spec = make(definition)
            if spec:
                self._ledger.take(tracked)
                self._ledger.take(definition)
                self._watched.add((definition.name, tracked.name))
                self._monitor(tracked, spec, self._ledger.value(definition, "weight"))
            else:
                self._ledger.leave(tracked, f"see line {definition.line}")

    def _script(self, definition: Entry) -> dict[str, object]:
        setting = self._ledger.find(definition, "script")
        if setting is None:
            self._ledger.leave(definition, "it names no script")
            return {}
        script = scripts.read(setting, self._user, names_user=False)
        if script.trouble or script.ignored:
            self._ledger.leave(setting, script.trouble or script.ignored)
        if script.trouble:
            return {}
        run = script.run()
        user = self._ledger.value(definition, "user")
        if user and not formats.user(user):
            run["user"] = user
        for note in script.notes:
            self._made.note(note, setting.line)
        self._warn_of_shutdown(script, setting.line)
        timeout = seconds(self._ledger.value(definition, "timeout"), 0.1)
        return {
            "script": run,
            "interval": seconds(self._ledger.value(definition, "interval"), 0.2) or "1s",
            **({"timeout": timeout} if timeout else {}),
            "failures": self._number(definition, "fall", 1),
        }

    def _warn_of_shutdown(self, script: scripts.Script, line: int) -> None:
        found = shutdown.inspect(script.command, self._read_script)
        if found.stops_keepalived:
            self._made.note(
                "this check stops keepalived, which no longer moves the address, so NOTHING WILL FAIL OVER; make it"
                " exit with status 1 instead",
                line,
            )
            return
        for path in found.unreadable:
            self._made.note(
                f"{path} cannot be read here; if it reports a failure by stopping keepalived, nothing will fail over"
                " until it exits with status 1 instead",
                line,
            )

    def _process(self, definition: Entry) -> dict[str, object]:
        setting = self._ledger.find(definition, "process")
        words = setting.words[1:] if setting is not None else ()
        if not words:
            self._ledger.leave(setting or definition, "no process is named")
            return {}
        whole = len(words) > 1 or self._ledger.find(definition, "full_command") is not None
        what = {"pattern": " ".join(words) + "*"} if whole else {"name": words[0].rpartition("/")[2]}
        least, most = self._number(definition, "quorum", 1), self._number(definition, "quorum_max", -1)
        bounds = {"minimum": least, **({"maximum": most} if most >= 0 else {})}
        if most == 0:
            bounds["minimum"] = 0
        return {"processCount": {**what, **bounds}, "interval": "1s", "failures": 1}

    def _interface(self, tracked: Entry) -> None:
        if self._is_reversed(tracked):
            self._ledger.leave(tracked, "'reverse' cannot be said: a Monitor 'script' can")
        elif fault := interface_fault(tracked.name):
            self._ledger.leave(tracked, fault)
        elif ("interface", tracked.name) not in self._watched:
            self._watched.add(("interface", tracked.name))
            spec = {"network": {"interfaces": [tracked.name]}, "interval": "1s", "failures": 1}
            self._monitor(self._ledger.take(tracked), spec, "")
        else:
            self._ledger.take(tracked)

    def _monitor(self, tracked: Entry, spec: Mapping[str, object], weight: str) -> None:
        words = tracked.words
        own = words[2] if words[1:2] == ("weight",) and len(words) > 2 else weight
        # A positive weight attracts the address whenever the check succeeds, whereas Failover tries each node once.
        action = {**_ACTION, "action": "Prefer"} if re.fullmatch(r"\+?0*[1-9]\d*", own, re.ASCII) else _ACTION
        self._made.add("Monitor", label(tracked.name, "watch"), {**spec, **action}, self._group)
        if own not in ("", "0"):
            self._made.note(
                "weights are not added up: where something tracked fails, the group moves to a node where it does not",
                tracked.line,
            )

    def _number(self, definition: Entry, name: str, otherwise: int) -> int:
        text = self._ledger.value(definition, name)
        return min(1000, int(text)) if text.isascii() and text.isdecimal() and len(text) < 9 else otherwise

    @staticmethod
    def _is_reversed(entry: Entry | None) -> bool:
        return entry is not None and entry.words[-1:] == ("reverse",)
