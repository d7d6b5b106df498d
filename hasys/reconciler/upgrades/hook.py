"""The part of the package hook that concerns the versions of the groups' data."""

import os
from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import contextmanager

from hasys.config import NodeConfig
from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError
from hasys.model.package_versions import compare_versions
from hasys.reconciler.cluster import persistent_object_cache
from hasys.reconciler.upgrades import rpm_files
from hasys.resources.adoption_records import RuntimeRecords
from hasys.resources.systemd_unit.upgrades import packages
from hasys.resources.systemd_unit.upgrades.scope import Scope, list_scopes
from hasys.resources.systemd_unit.upgrades.scripts import Wrappers, describe_incomplete
from hasys.resources.systemd_unit.upgrades.tracker import Tracker
from hasys.resources.systemd_unit.upgrades.versions import Installed
from hasys.util.package_holds import PackageHolds


class VersionHook:
    """One call of the hook. Its methods may raise ``OSError``."""

    def __init__(self, config: NodeConfig, on_message: Callable[[str], None]) -> None:
        self._config, self._on_message = config, on_message
        cached = persistent_object_cache.read(config.object_cache_file)
        self._knows_groups = cached is not None
        self._scopes = list_scopes(config.name, [obj for obj, _ in cached.changes] if cached else [])
        records = RuntimeRecords(config.run_dir / "resources")
        self._started = {scope.name: scope.list_started_units(records) for scope in self._scopes}
        self._installed = packages.read_installed() if self._scopes else {}
        self._packages = {
            scope.name: Tracker(config.data_dir, scope).select_packages(self._installed) for scope in self._scopes
        }

    def observe(self, *, begins_run: bool) -> None:
        """Record the present versions. At the beginning of a run, this precedes every script that could migrate."""
        is_alone = sum(os.path.exists(f"/proc/{pid}") for pid in PackageHolds(self._config.run_dir).pids()) <= 1
        for scope in self._scopes:
            with self._tracking(scope) as tracker:
                has_data = bool(self._started[scope.name])
                if is_alone or not has_data:  # Otherwise it may be the announcement of a run that is still at work.
                    tracker.retract(has_data=has_data)
                tracker.observe(self._packages[scope.name], has_data=has_data, begins_run=begins_run)
        # A cache or a package database that cannot be read seems empty, and the files may be the only ones.
        if is_alone and self._knows_groups and (self._installed or not self._scopes):
            rpm_files.prune(self._config.data_dir, self._scopes)

    def warn_of_network(self, incoming: Collection[str]) -> None:
        """Warn before dnf asks for confirmation. The scriptlets are unknown until it has downloaded the packages."""
        for scope in self._scopes:
            names = [name for name in self._packages[scope.name] if name in incoming]
            if names and scope.addresses and not self._started[scope.name]:
                self._on_message(
                    msg(
                        "package_hook.network_kept",
                        "this node is a Standby of {group}. If a scriptlet of {packages} connects to the group's "
                        "address, it changes the live data; upgrade such a package on the Active, and leave this "
                        "node to hasys",
                        group=scope.name,
                        packages=", ".join(names[:4]),
                    )
                )

    def announce(self, files: Mapping[str, str]) -> None:
        """Record the versions of these RPM files, by package, and keep the files for the other nodes.

        Unlike dpkg, rpm runs their scripts without a pause.
        """
        self._record_files(files)
        for scope in self._scopes:  # This may take long, so it comes last. A Standby may be the next Active.
            try:
                rpm_files.KeptFiles(self._config.data_dir, scope.group).keep(files, self._packages[scope.name])
            except (HasysError, OSError) as error:
                self._on_message(
                    msg(
                        "package_hook.files_not_kept",
                        "cannot keep the RPM files for the other nodes of {group} ({error}); if no repository has "
                        "them, install them there before the next failover",
                        group=scope.name,
                        error=error,
                    )
                )

    def finish(self, name: str) -> None:
        """Record that the script of a package has succeeded. dpkg may go on for minutes before it ends its run."""
        for scope in self._find_scopes(name):
            if self._started[scope.name]:
                with self._tracking(scope) as tracker:
                    tracker.finish(name, self._installed[name].version)

    def wrap_scripts(self, pid: int, on_success: Callable[[str], str], translate: Callable[[str], str]) -> None:
        """Wrap the scripts of the upgrades that this dpkg will configure.

        ``on_success`` returns the shell command that calls :meth:`finish` for a package.
        """
        upgrades = {
            name: script
            for name, package in self._list_unfinished().items()
            if (script := packages.find_script(name, package))
        }
        if not upgrades:
            return
        wrappers = Wrappers(self._config.run_dir)
        wrappers.open(pid, [unit for units in self._started.values() for unit in units])
        for name, script in upgrades.items():
            scopes = self._find_scopes(name)
            if active := next((scope for scope in scopes if self._started[scope.name]), None):
                wrapper = wrappers.write_with_data(script, self._find_previous(active, name), on_success(name))
            else:
                note = describe_incomplete(name, scopes[0].name)
                sockets = (path for scope in scopes for db in scope.databases for path in db.list_socket_directories())
                mount_points = (path for scope in scopes for path in scope.mount_points)
                hidden = (*sockets, *map(str, packages.list_database_upgrades(name)))
                wrapper = wrappers.write_without_data(script, mount_points, hidden, translate(note))
            wrappers.cover(script, wrapper)

    def allow_starts(self, pid: int) -> None:
        """Record the versions that this ``dpkg -i`` brings, and let its scripts start the units that run here."""
        if units := [unit for units in self._started.values() for unit in units]:
            wrappers = Wrappers(self._config.run_dir)
            wrappers.open(pid, units)
            wrappers.link_starters()
            self._record_files(packages.list_archives(pid))

    def advise_on_unwrapped(self, *, could_start: bool) -> None:
        """``dpkg -i`` unpacks and configures in one run, so the hook had no script to wrap.

        On a Standby, a script then lacks the data. On the Active, it lacks nothing if it ``could_start`` the units.
        """
        for name in self._list_unfinished():
            if could_start and any(self._started[scope.name] for scope in self._find_scopes(name)):
                continue
            self._on_message(
                msg(
                    "package_hook.configure_again",
                    "if {package} has failed because it could not reach its data or its database, run "
                    "'dpkg --configure -a'",
                    package=name,
                )
            )

    def _record_files(self, files: Mapping[str, str]) -> None:
        for scope in self._scopes:
            if self._started[scope.name] and (names := files.keys() & self._packages[scope.name]):
                with self._tracking(scope) as tracker:
                    tracker.announce({name: packages.read_file(files[name]) for name in names})

    def _list_unfinished(self) -> Mapping[str, Installed]:
        own = {name: self._installed[name] for names in self._packages.values() for name in names}
        return {name: package for name, package in own.items() if package.configured and not package.is_complete}

    def _find_scopes(self, name: str) -> list[Scope]:
        return [scope for scope in self._scopes if name in self._packages[scope.name]]

    def _find_previous(self, scope: Scope, name: str) -> str:
        """Return the version of the data, which dpkg does not know if the data was last migrated on another node."""
        with self._tracking(scope) as tracker:
            data, package = tracker.measure().data.get(name), self._installed[name]
            if data and all(
                compare_versions(old, package.version) <= 0 for old in (data.configured, package.configured)
            ):
                return data.configured
        return ""

    @contextmanager
    def _tracking(self, scope: Scope) -> Iterator[Tracker]:
        try:
            yield Tracker(self._config.data_dir, scope)
        except (HasysError, OSError) as error:
            self._on_message(
                msg(
                    "package_hook.not_recorded",
                    "cannot record the package versions of {group} with its data ({error}); upgrade its other nodes "
                    "before the next failover",
                    group=scope.name,
                    error=error,
                )
            )
