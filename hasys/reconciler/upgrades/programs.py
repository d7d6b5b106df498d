"""Compare the unpackaged programs of this node with a group's data, and record their releases with it.

Everything here blocks.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field, replace
from pathlib import Path

from hasys.api.schema.differences import accepts_versions
from hasys.comparison.machine import Machine
from hasys.comparison.software.releases import read_release
from hasys.model.difference_rules import VERSION_KEY
from hasys.resources.replicated_directory.restore_marker import read_stamp
from hasys.resources.systemd_unit.upgrades import notes, record
from hasys.resources.systemd_unit.upgrades.record import DataRelease
from hasys.resources.systemd_unit.upgrades.scope import Scope


@dataclass(frozen=True, slots=True)
class Mismatch:
    """The programs of this node that are older than the data."""

    installed: Mapping[str, str] = field(default_factory=dict)
    needed: Mapping[str, str] = field(default_factory=dict)
    accepted: Collection[str] = ()
    """Those that an accepted difference lets run. They are not among the others."""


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

    def has_changed(self, _: Scope) -> bool:
        return self._machine.has_changed()

    def compare(self, scope: Scope, data: Mapping[str, DataRelease]) -> Mismatch:
        restore = _find_restore(scope)
        valid = {name: release for name, release in data.items() if not self._was_restored(name, release, restore)}
        # The next observation follows a downgrade of the release that has run here.
        valid = {name: release for name, release in valid.items() if self.installed.get(name) != release.version}
        return _compare(scope, valid, self._read_installed(scope, valid))

    def compare_with_peer(self, scope: Scope) -> Mismatch:
        """Stand in for a record that cannot be read, with what the comparison knows about the former Active."""
        peer, stored = scope.group.status.assignment.previous_node, scope.group.status.comparison.differences
        data = {
            item.key.removeprefix(VERSION_KEY): DataRelease(version)
            for item in stored
            if item.key.startswith(VERSION_KEY) and peer != scope.node and peer in item.nodes
            if (version := item.nodes[peer].attributes.get("version"))
        }
        return _compare(scope, data, self._read_installed(scope, data)) if data else Mismatch()

    def compare_again(self, scope: Scope, refused: Mismatch) -> Mismatch:
        """Return what is left of a refusal. A program that is missing is still being installed."""
        data = {name: DataRelease(version, (refused.installed[name],)) for name, version in refused.needed.items()}
        return _compare(scope, data, {**refused.installed, **self._read_installed(scope, data)})

    def observe(
        self,
        scope: Scope,
        found: Collection[str] = (),
        *,
        lowered: Mapping[str, str] | None = None,
        brief: Collection[str] = (),
        unused: Collection[str] = (),
        is_running: bool = False,
    ) -> tuple[dict[str, DataRelease], Mismatch]:
        """Record that the installed releases may touch the data from now on. Return the record, and what was too old.

        An older release replaces that of the data if it has replaced that very release on this node, if an operator has
        ``lowered`` it, or if a restore has brought it back. Any other does so only if the group ``is_running`` with it.
        The comparison measures a Standby against the Active, so a redundant group would otherwise refuse a takeover.
        """
        restore, newer = _find_restore(scope), dict[str, DataRelease]()
        with self._editing(scope) as data:
            for name in unused:
                data.pop(name, None)
            self.pending = installed = self._read_installed(scope, [*data, *found])
            for name, version in installed.items():
                if (old := data.get(name)) is None:
                    if len(data) < record.MAX_PROGRAMS:
                        data[name] = DataRelease(version, restore=restore)
                    continue
                is_chosen = self.installed.get(name) == old.version or (lowered or {}).get(name) == version
                if self._was_restored(name, old, restore):  # The release that it replaces is the newer one.
                    data[name] = DataRelease(version, tuple(item for item in old.former if item != version), restore)
                    continue
                if old.forbids(version) and not is_chosen:
                    newer[name] = old
                if is_running or name not in newer:
                    moved = old.move_to(version, was_brief=name in brief, in_use=_list_compared(scope, name))
                    data[name] = replace(moved, restore=restore)
        self.installed, self.pending = self.installed | installed, {}
        return data, _compare(scope, newer, installed)

    def _was_restored(self, name: str, release: DataRelease, restore: str) -> bool:
        """A restore also takes the programs back. That says nothing about a node that never had the data's release."""
        return release.restore != restore and {**self._earlier, **self.installed}.get(name) == release.version

    def _read_installed(self, scope: Scope, names: Collection[str]) -> dict[str, str]:
        self._machine.begin_pass(scope.mount_points)
        return {name: version for name in names if (version := read_release(self._machine, name).version)}

    @contextmanager
    def _editing(self, scope: Scope) -> Iterator[dict[str, DataRelease]]:
        with notes.editing(self._data_dir, scope.uid):  # Its lock excludes the package hook and the job.
            stored = record.read(scope)
            yield (data := dict(stored.programs))
            record.write(scope, stored, replace(stored, programs=data))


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


def _compare(scope: Scope, data: Mapping[str, DataRelease], installed: Mapping[str, str]) -> Mismatch:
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
    return Mismatch({name: installed[name] for name in names}, {name: needed[name] for name in names}, accepted)
