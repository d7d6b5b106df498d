"""Compare the packages of this node with a group's data, and record what they do to it."""

import os
from collections.abc import Collection, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from pathlib import Path

from hasys.api.schema.differences import accepts_versions, reference_node
from hasys.model.package_versions import compare_versions
from hasys.resources.systemd_unit.upgrades import notes, packages, record
from hasys.resources.systemd_unit.upgrades.scope import Scope
from hasys.resources.systemd_unit.upgrades.versions import DataVersion, Installed


@dataclass(frozen=True, slots=True)
class Gap:
    """The packages of this node, and the data that they would run on."""

    installed: Mapping[str, Installed] = field(default_factory=dict)
    data: Mapping[str, DataVersion] = field(default_factory=dict)
    """It has an entry for each of those packages."""
    accepted: Collection[str] = ()
    """The older packages that an accepted difference lets run. The record stays as it is, for the newer node."""
    programs: Mapping[str, record.DataRelease] = field(default_factory=dict)
    """The unpackaged programs in the same record."""

    @property
    def too_old(self) -> dict[str, str]:
        """The packages that must not run on the data, each with the version that it needs."""
        return {
            name: self.data[name].version
            for name, package in self.installed.items()
            if self.data[name].forbids(package.version) and name not in self.accepted
        }

    @property
    def is_recorded(self) -> bool:
        """Whether an Active has begun the record. The notes that a Standby makes by itself exclude no version."""
        return bool(self.data) and all(self.data[name].minimum for name in self.installed)

    @property
    def ahead(self) -> list[str]:
        """The packages whose script has yet to run on the data."""
        return [name for name, package in self.installed.items() if self.data[name].awaits(package.version)]

    @property
    def rejected(self) -> dict[str, str]:
        """The packages that an administrator has downgraded on the data but not here, each with the older version."""
        return {
            name: self.data[name].version
            for name in self.ahead
            if self.installed[name].version == self.data[name].rejected
        }

    @property
    def unproven(self) -> dict[str, str]:
        """The installed versions of the data that exclude older ones, but with which the group was not seen running."""
        return {
            name: package.version
            for name, package in self.installed.items()
            if (data := self.data[name]).minimum and package.version == data.version == data.configured != data.proven
        }

    @property
    def lagging(self) -> dict[str, str]:
        """The packages whose upgrade is unfinished here, or has finished only on the data, each with that version."""
        return {
            name: package.version if self.data[name].awaits(package.version) else self.data[name].configured
            for name, package in self.installed.items()
            if not package.is_complete or compare_versions(package.version, self.data[name].configured) < 0
        }


class Tracker:
    """The versions of one group, as this node sees them. Every method may raise ``OSError``."""

    def __init__(self, data_dir: Path, scope: Scope) -> None:
        self._data_dir, self.scope = data_dir, scope

    def select_packages(self, installed: Mapping[str, Installed]) -> dict[str, Installed]:
        """Return the group's packages in the order for their scripts. This may wait for DNS."""
        known = notes.read(self._data_dir, self.scope.uid).assumed
        return {name: installed[name] for name in packages.find_packages(self.scope, installed, known)}

    def measure(self) -> Gap:
        """This starts no program for a group without packages."""
        assumed, stored = notes.read(self._data_dir, self.scope.uid).assumed, record.read(self.scope)
        data = stored.complete(assumed)
        installed = packages.read_installed(data)
        for name, package in installed.items():
            if data[name].awaits(package.version):
                data[name] = data[name].pass_over(package, packages.digest_scripts(name, package))
        return Gap(installed, data, self._list_accepted(installed, data), stored.programs)

    def measure_against(self, data: Mapping[str, DataVersion]) -> Gap:
        """Compare the packages with what an earlier measurement has read, because the record may be out of reach."""
        installed = packages.read_installed(data)
        return Gap(installed, data, self._list_accepted(installed, data))

    def _list_accepted(self, installed: Mapping[str, Installed], data: Mapping[str, DataVersion]) -> list[str]:
        return [
            name
            for name, needed in Gap(installed, data).too_old.items()
            if accepts_versions(self.scope.group, self.scope.node, name, installed[name].version, needed)
        ]

    def measure_on_standby(self) -> Gap:
        """A Standby whose directories are hidden cannot read the record, so only the comparison confirms its notes."""
        gap, mount_points = self.measure(), self.scope.mount_points
        if not (gap.ahead or gap.too_old) or not mount_points or any(map(os.listdir, mount_points)):
            return gap
        keys = {difference.key for difference in self.scope.group.status.comparison.differences}
        installed = {name: package for name, package in gap.installed.items() if f"package:{name}" in keys}
        return replace(gap, installed=installed)

    def observe(
        self, installed: Mapping[str, Installed], *, has_data: bool, begins_run: bool = False, migrates: bool = False
    ) -> None:
        """Take note of the group's packages. With ``has_data``, they count as having touched the data from now on.

        A start notes every newer package. One that is new when a run begins or the job ``migrates`` was therefore
        installed on the running group without the hook, and rpm has run its scriptlets there.
        """
        is_unhooked = (begins_run or migrates) and not packages.uses_dpkg()
        with notes.editing(self._data_dir, self.scope.uid) as own:
            before = {name: own.seen.get(name, package) for name, package in installed.items()}
            order = {
                name: compare_versions(package.version, before[name].version) for name, package in installed.items()
            }
            lowered = {name for name in installed if order[name] < 0}
            finished = {name for name, package in installed.items() if package.configured != before[name].configured}
            if begins_run and not (lowered or finished):  # This must last even if the data cannot be reached.
                own.is_on_data = has_data
            unknown = (name for name, package in installed.items() if package.configured and name not in own.assumed)
            assume = _describe if has_data else self._assume
            own.assumed = {**own.assumed, **{name: assume(name, installed[name]) for name in unknown}}
            if has_data:
                with self._editing(own) as data:
                    for name in installed.keys() & data.keys():
                        package, digest = installed[name], packages.digest_scripts(name, installed[name])
                        data[name] = data[name].begin(package.version)
                        if own.is_on_data and name in lowered:
                            data[name] = data[name].lower(package.version, digest)
                        data[name] = data[name].pass_over(package, digest).meet(package.version, digest)
                        has_script = packages.find_script(name, package) or packages.read_scriptlets(name, package)
                        has_run = (own.is_on_data or is_unhooked) and name in finished
                        if package.is_complete and (not has_script or has_run):
                            data[name] = data[name].finish(package.version)
            kept = {name: version for name, version in own.downgraded.items() if not order.get(name)}
            own.downgraded = kept | {name: before[name].version for name in lowered}
            own.followed = {name: version for name, version in own.followed.items() if name not in lowered}
            own.seen = {**own.seen, **installed}  # A removal may be the first half of a downgrade.
            own.is_on_data = has_data if begins_run else own.is_on_data and has_data

    def announce(self, incoming: Mapping[str, Installed]) -> None:
        """Record that these versions are about to touch the data."""
        with notes.editing(self._data_dir, self.scope.uid) as own, self._editing(own) as data:
            own.announced = {name: data[name] for name in incoming.keys() & data.keys()}
            for name in own.announced:
                met = data[name].meet(incoming[name].version, packages.digest_scripts(name, incoming[name]))
                data[name] = replace(met, is_announced=met.version != data[name].version)

    def retract(self, *, has_data: bool) -> None:
        """Replace the announcement of a run that has ended with what that run has installed.

        Without the data, as after a power loss, the announcement is kept until the group starts here.
        """
        with notes.editing(self._data_dir, self.scope.uid) as own:
            installed = packages.read_installed(own.announced)
            upgraded = {
                name
                for name, package in installed.items()
                if compare_versions(package.version, own.announced[name].version) > 0
            }
            if has_data and installed:
                with self._editing(own) as data:  # The group may have been on another node meanwhile.
                    for name, package in installed.items():
                        old = own.announced[name]
                        # If a script has finished since, the announcement is a later one of another node.
                        if name in data and data[name].is_announced and data[name].configured == old.configured:
                            data[name] = old
                            if name in upgraded:
                                data[name] = data[name].meet(package.version, packages.digest_scripts(name, package))
            own.announced = {name: own.announced[name] for name in installed.keys() - upgraded if not has_data}

    def finish(self, name: str, version: str) -> None:
        """Record that the script of a package has finished on the data."""
        with notes.editing(self._data_dir, self.scope.uid) as own, self._editing(own) as data:
            if name in data:
                data[name] = data[name].finish(version)

    def confirm(self, versions: Mapping[str, str]) -> None:
        """Record that the group has run with these versions."""
        with notes.editing(self._data_dir, self.scope.uid) as own, self._editing(own) as data:
            for name in versions.keys() & data.keys():
                data[name] = replace(data[name], proven=versions[name])

    def lower(self, names: Collection[str]) -> None:
        """Declare that the data suits the versions of these packages on this node."""
        with notes.editing(self._data_dir, self.scope.uid) as own, self._editing(own) as data:
            for name, package in packages.read_installed(names).items():
                data[name] = data[name].lower(package.version, packages.digest_scripts(name, package))

    @contextmanager
    def _editing(self, own: notes.Notes) -> Iterator[dict[str, DataVersion]]:
        stored = record.read(self.scope)
        data = stored.complete(own.assumed)
        yield data
        record.write(self.scope, stored, replace(stored, packages=data))
        own.assumed = data

    def _assume(self, name: str, package: Installed) -> DataVersion:
        """The data has the version of the Active, which is that of this node unless the comparison knows another."""
        group = self.scope.group
        for difference in group.status.comparison.differences:
            if difference.key == f"package:{name}" and (fact := difference.nodes.get(reference_node(group))):
                version = fact.attributes.get("version", "")
                if version not in ("", package.configured) and "state" not in fact.attributes:
                    return DataVersion(version, version)
        return _describe(name, package)


def _describe(name: str, package: Installed) -> DataVersion:
    """Return the state of data on which the configured version of a package has always run."""
    version = package.configured or package.version
    return DataVersion(
        version, version, digest=packages.digest_scripts(name, package) if version == package.version else ""
    )
