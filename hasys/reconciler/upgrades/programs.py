"""Compare the unpackaged programs of this node with a group's data, and record their releases with it.

Everything here blocks.
"""

import math
from collections.abc import Collection, Mapping
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from hasys.api.schema.differences import accepts_versions
from hasys.comparison.machine import Machine
from hasys.comparison.software.releases import read_release
from hasys.model.difference_rules import VERSION_KEY
from hasys.reconciler.upgrades.requests import Refusal
from hasys.resources.replicated_directory.restore_marker import read_stamp
from hasys.resources.systemd_unit.upgrades import notes, record
from hasys.resources.systemd_unit.upgrades.record import DataRelease
from hasys.resources.systemd_unit.upgrades.scope import Scope

BRIEF_SECONDS = 30.0
"""A release that is replaced within this time may have been a file that was still being written."""
UNUSED_SECONDS = 1800.0
"""How long a group must be ``Running`` without a program before the record forgets it."""


class ProgramTracker:
    """The programs of one group on this node. Only one thread may use it at a time. It may raise ``OSError``."""

    def __init__(self, data_dir: Path, machine: Machine, earlier: ProgramTracker | None = None) -> None:
        """``earlier`` is the tracker from the last time that the group was here."""
        self._data_dir, self._machine = data_dir, machine
        self._earlier: Mapping[str, str] = {**earlier._earlier, **earlier.installed} if earlier else {}
        self.installed: dict[str, str] = {}
        """The last release that was found of each program while the group was here. An installer removes it briefly."""
        self.pending: Mapping[str, str] = {}
        """The releases that the last observation has found but could not record."""
        self.permitted: Mapping[str, str] = {}
        """The older releases that an operator has let run, until the record has them."""
        self._changed_at: dict[str, float] = {}
        self._unused_since: dict[str, float] = {}

    def has_changed(self, _: Scope) -> bool:
        return self._machine.has_changed()

    def compare(self, scope: Scope, data: Mapping[str, DataRelease]) -> Refusal:
        restore = _find_restore(scope)
        valid = {name: release for name, release in data.items() if not self._was_restored(name, release, restore)}
        # The next observation follows a downgrade of the release that has run here.
        valid = {name: release for name, release in valid.items() if self.installed.get(name) != release.version}
        # The machine keeps only the digests of its last pass, so this one reads every program.
        return _compare(scope, valid, self._read_installed(scope, data))[0]

    def compare_with_peer(self, scope: Scope) -> Refusal:
        """Stand in for a record that cannot be read, with what the comparison knows about the former Active."""
        peer, stored = scope.group.status.assignment.previous_node, scope.group.status.comparison.differences
        data = {
            item.key.removeprefix(VERSION_KEY): DataRelease(version)
            for item in stored
            if item.key.startswith(VERSION_KEY) and peer != scope.node and peer in item.nodes
            if (version := item.nodes[peer].attributes.get("version"))
        }
        return _compare(scope, data, self._read_installed(scope, data) if data else {})[0]

    def compare_again(self, scope: Scope, refused: Refusal) -> Refusal:
        """Return what is left of a refusal. A program that is missing is still being installed."""
        data = {name: DataRelease(version, (refused.installed[name],)) for name, version in refused.needed.items()}
        return _compare(scope, data, {**refused.installed, **self._read_installed(scope, data)})[0]

    def observe(
        self, scope: Scope, found: Collection[str] | None, now: float, *, is_running: bool
    ) -> tuple[dict[str, DataRelease], Refusal, list[str]]:
        """Record that the installed releases may touch the data from now on.

        Return the record, the programs that were too old, and the older ones that an accepted difference lets run.
        ``found`` has the programs of the group, or is None until the comparison has reported them.

        An older release replaces that of the data if it has replaced that very release on this node, if an operator has
        permitted it, or if a restore has brought it back. Any other does so only if the group ``is_running`` with it.
        The comparison measures a Standby against the Active, so a redundant group would otherwise refuse a takeover.
        """
        if not (is_known := found is not None and scope.group.status.phase == "Running"):
            self._unused_since = {}
        restore, newer = _find_restore(scope), dict[str, DataRelease]()
        with notes.editing(self._data_dir, scope.uid):  # Its lock excludes the package hook and the job.
            stored = record.read(scope)
            unused = stored.programs.keys() - set(found or ()) if is_known else ()
            since = self._unused_since = {name: self._unused_since.get(name, now) for name in unused}
            data = {name: old for name, old in stored.programs.items() if now - since.get(name, now) <= UNUSED_SECONDS}
            self.pending = installed = self._read_installed(scope, [*data, *(found or ())])
            for name, version in installed.items():
                if (old := data.get(name)) is None:
                    if len(data) < record.MAX_PROGRAMS:
                        data[name] = DataRelease(version, restore=restore)
                    continue
                is_chosen = self.installed.get(name) == old.version or self.permitted.get(name) == version
                if self._was_restored(name, old, restore):  # The release that it replaces is the newer one.
                    data[name] = DataRelease(version, tuple(item for item in old.former if item != version), restore)
                    continue
                if old.forbids(version) and not is_chosen:
                    newer[name] = old
                if is_running or name not in newer:
                    was_brief = now - self._changed_at.get(name, -math.inf) < BRIEF_SECONDS
                    moved = old.move_to(version, was_brief=was_brief, in_use=_list_compared(scope, name))
                    data[name] = replace(moved, restore=restore)
            record.write(scope, stored, replace(stored, programs=data))
        self._changed_at |= {
            name: now for name, version in installed.items() if self.installed.get(name, version) != version
        }
        self.installed, self.pending, self.permitted = self.installed | installed, {}, {}
        return data, *_compare(scope, newer, installed)

    def _was_restored(self, name: str, release: DataRelease, restore: str) -> bool:
        """A restore also takes the programs back. That says nothing about a node that never had the data's release."""
        return release.restore != restore and {**self._earlier, **self.installed}.get(name) == release.version

    def _read_installed(self, scope: Scope, names: Collection[str]) -> dict[str, str]:
        self._machine.begin_pass(scope.mount_points)
        return {name: version for name in names if (version := read_release(self._machine, name).version)}


def _list_compared(scope: Scope, name: str) -> list[str]:
    stored = (item for item in scope.group.status.comparison.differences if item.key == VERSION_KEY + name)
    return [fact.attributes.get("version", "") for item in stored for fact in item.nodes.values()]


def _find_restore(scope: Scope) -> str:
    """A restore of PostgreSQL alone leaves no stamp, but brings back the record of its time."""
    for path in scope.mount_points:
        with suppress(FileNotFoundError):
            if restore := read_stamp(path).restore:
                return restore
    return ""


def _compare(scope: Scope, data: Mapping[str, DataRelease], installed: Mapping[str, str]) -> tuple[Refusal, list[str]]:
    """Return the programs that are too old, and apart from them those that an accepted difference lets run."""
    needed = {
        name: release.version
        for name, release in data.items()
        if name in installed and release.forbids(installed[name])
    }
    accepted = [
        name
        for name, version in needed.items()
        if accepts_versions(scope.group, scope.node, name, installed[name], version, prefix=VERSION_KEY)
    ]
    names = [name for name in needed if name not in accepted]
    return Refusal({name: installed[name] for name in names}, {name: needed[name] for name in names}), accepted
