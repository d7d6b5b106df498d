"""The program that changes this node's packages or runs their postponed scripts, on behalf of the agent."""

import errno
import fcntl
import os
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from functools import partial
from pathlib import Path

from hasys.api.schema import differences
from hasys.config import NodeConfig
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.model.package_versions import compare_versions
from hasys.reconciler.cluster import persistent_object_cache
from hasys.reconciler.host.package_upgrades import PackageUpgrade
from hasys.reconciler.upgrades import installer, requests
from hasys.reconciler.upgrades.requests import Outcome, Refusal, Request, Restriction
from hasys.reconciler.upgrades.texts import list_versions
from hasys.resources.adoption_records import RuntimeRecords
from hasys.resources.systemd_unit.upgrades import notes, packages
from hasys.resources.systemd_unit.upgrades.scope import Scope, list_scopes
from hasys.resources.systemd_unit.upgrades.scripts import Wrappers
from hasys.resources.systemd_unit.upgrades.tracker import Gap, Tracker
from hasys.resources.systemd_unit.upgrades.versions import Installed
from hasys.util import commands, dataclass_json, systemd
from hasys.util.files import read_or_empty, replace_file
from hasys.util.package_holds import PackageHolds
from hasys.util.waiting import wait_until
from hasys.v1 import objects_pb2 as pb

_START_TIMEOUT_SECONDS = 600.0


class Job:
    """One request. Its methods raise ``Refused`` and ``OSError``."""

    def __init__(self, config: NodeConfig, request: Request) -> None:
        self._config, self._request = config, request
        objects = persistent_object_cache.read_objects(config)
        self._scopes = {scope.name: scope for scope in list_scopes(config.name, objects)}
        group = next((obj.group for obj in objects if obj.group.metadata.name == request.group), pb.Group())
        self._uid = group.metadata.uid or request.group
        self._records = RuntimeRecords(config.run_dir / "resources")
        self.changes: list[str] = []
        self.is_postponed = False

    @property
    def outcome(self) -> Outcome:
        return Outcome(tuple(self.changes), is_postponed=self.is_postponed)

    def run(self) -> None:
        request = self._request
        if request.action == requests.FOLLOW:
            self._follow(request.versions)
        elif request.action == requests.RESTRICT:
            self._restrict(request.restrictions)
        elif request.action == requests.HOLD:
            if lost := self._restore_holds():
                raise Refused(
                    msg(
                        "upgrades.hold_lost",
                        "an installation has ended the hold of {names}, and hasys cannot restore it; run "
                        "'apt-mark hold {names}' on {node}",
                        names=" ".join(lost),
                        node=self._config.name,
                    )
                )
        elif scope := self._scopes.get(request.group):
            tracker = Tracker(self._config.data_dir, scope)
            actions = {
                requests.ADMIT: self._admit,
                requests.MIGRATE: self._migrate,
                requests.CONFIRM: self._confirm,
                requests.REVERT: self._revert,
            }
            actions[request.action](tracker)
        else:  # The agent has not saved the group yet. Success would admit any version.
            raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), str(self._config.object_cache_file))

    # ------------------------------------------------------------------------------------------------ on the Active

    def _admit(self, tracker: Tracker) -> None:
        """Make sure that no package is too old for the data, and record the newer ones before they start."""
        if PackageHolds(self._config.run_dir).age() is None:
            tracker.retract(has_data=True)
        group, gap = self._request.group, tracker.measure()
        if gap.too_old and not packages.uses_dpkg():  # Do not undo a downgrade that the hook has missed.
            tracker.observe({name: gap.installed[name] for name in gap.too_old}, has_data=False)
        refusal, permission = (find(self._config, group) for find in (requests.refusal_file, requests.permission_file))
        permitted = read_or_empty(permission)
        is_allowed = permitted == _encode_refusal(gap)
        permission.unlink(missing_ok=True)
        for name in gap.ahead:
            if permitted == _encode_failed_script(name, gap.installed[name]):
                tracker.finish(name, gap.installed[name].version)
                self.changes.append(
                    msg(
                        "upgrades.script_skipped", "an operator declared the script of {package} finished", package=name
                    )
                )
        if gap.too_old and is_allowed:
            tracker.lower(gap.too_old)
            self.changes.append(
                msg(
                    "upgrades.downgrade_allowed",
                    "an operator let older packages run on data that has been used with {packages}",
                    packages=list_versions(gap.too_old),
                )
            )
        elif gap.too_old and self._may_install(gap):
            self._install(gap.too_old, overrides_holds=True, is_takeover=True)
            self._install_other_revisions(tracker.measure())
        if (gap := tracker.measure()).too_old:
            replace_file(refusal, _encode_refusal(gap), durable=False)
            raise Refused(
                msg(
                    "upgrades.too_old",
                    "the data has been used with {packages}, and {node} has an older version. On {node}, run "
                    "'{command}', or run 'hasys data downgrade {group}' to start the older version anyway",
                    packages=list_versions(gap.too_old),
                    node=self._config.name,
                    command=installer.format_command(gap.too_old),
                    group=group,
                )
            )
        refusal.unlink(missing_ok=True)
        try:
            if not all(gap.installed[name].is_complete for name in gap.ahead):
                installer.finish_for_takeover()
            if self._request.may_install:  # Otherwise the group has failed elsewhere, perhaps for that very downgrade.
                self._revert(tracker)
        finally:
            tracker.observe(self._read_packages(tracker.scope), has_data=True)

    def _install_other_revisions(self, gap: Gap) -> None:
        """A repository usually drops a revision when it gets the next one."""
        versions = {
            name: gap.data[name].choose(installer.list_available(name, gap.installed[name])) for name in gap.too_old
        }
        if versions != gap.too_old and all(versions.values()) and not self._find_downgraded(versions):
            self._install(versions, overrides_holds=False, is_takeover=True)

    def _migrate(self, tracker: Tracker) -> None:
        """Run the scripts that were postponed while this node was a Standby."""
        scope = tracker.scope
        wait_until(partial(self._have_units_settled, scope), _START_TIMEOUT_SECONDS, 0.5)
        with self._acting_as_dpkg() as is_locked:
            if not is_locked:  # apt may wait for an answer for hours. The agent sends the request again.
                self.is_postponed = True
                return
            if not (units := scope.list_started_units(self._records)):
                return  # The group has left this node.
            installed = self._read_packages(scope)
            tracker.observe(installed, has_data=True, migrates=True)
            gap, wrappers = tracker.measure(), Wrappers(self._config.run_dir)
            if wrappers.close():
                wrappers.open(os.getpid(), units)
            for name, package in installed.items():
                if name in gap.ahead:
                    if not package.is_complete:
                        raise Refused(
                            msg(
                                "upgrades.unfinished",
                                "the installation of {packages} is unfinished, so the data may not be migrated; run "
                                "'dpkg --configure -a' on {node}",
                                packages=list_versions({name: package.version}),
                                node=self._config.name,
                            )
                        )
                    if script := packages.find_script(name, package):
                        wrapper = wrappers.write_with_data(script, gap.data[name].configured)
                        self._run_script(name, package, [wrapper, "configure"], _describe_to_script(name, package))
                    for program, code in packages.read_scriptlets(name, package):
                        if program != "<lua>":  # The argument counts the installed versions, so it means an upgrade.
                            self._run_script(name, package, [wrappers.write_scriptlet(program, code), "2"], {})
                    tracker.finish(name, package.version)
        if self.changes and packages.uses_dpkg():  # A script may have activated the triggers of other packages.
            options = commands.Options(environment=installer.environment(), capture=False)
            commands.run(
                ["dpkg", "--triggers-only", "--pending"], timeout=commands.UNTIL_STALLED, check=False, **options
            )

    def _confirm(self, tracker: Tracker) -> None:
        if tracker.scope.list_started_units(self._records):
            tracker.observe(self._read_packages(tracker.scope), has_data=True)  # It may be the first record.
            tracker.confirm(self._request.versions)

    def _may_install(self, gap: Gap) -> bool:
        """A failure on another node does not count against a version that has run before."""
        is_proven = all(gap.data[name].proven == version for name, version in gap.too_old.items())
        return (self._request.may_install or is_proven) and not self._find_downgraded(gap.too_old)

    def _have_units_settled(self, scope: Scope) -> bool:
        states = (systemd.show(unit, "ActiveState")["ActiveState"] for unit in scope.list_started_units(self._records))
        return "activating" not in states

    def _run_script(
        self, name: str, package: Installed, argv: Sequence[str | Path], variables: Mapping[str, str]
    ) -> None:
        options = commands.Options(environment={**installer.environment(), **variables}, capture=False, cwd="/")
        listed = list_versions({name: package.version})
        if commands.run(argv, timeout=commands.UNTIL_STALLED, check=False, **options).status:
            refusal = requests.refusal_file(self._config, self._request.group)
            replace_file(refusal, _encode_failed_script(name, package), durable=False)
            raise Refused(
                msg(
                    "upgrades.script_failed",
                    "the script of {packages} has failed, so the data may not be migrated; see '{command}' on {node}, "
                    "and run 'hasys restart {group}' to repeat it",
                    packages=listed,
                    command=requests.LOG_COMMAND,
                    node=self._config.name,
                    group=self._request.group,
                )
            )
        change = msg("upgrades.script_ran", "ran the postponed script of {packages}", packages=listed)
        if change not in self.changes:  # An RPM package can have two.
            self.changes.append(change)

    @contextmanager
    def _acting_as_dpkg(self) -> Iterator[bool]:
        """Exclude package managers, and let scripts stop and start the group's units. Yield False if one is running."""
        with packages.find_lock().open("a") as lock:
            try:
                fcntl.lockf(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError, PermissionError:
                yield False
                return
            upgrade = PackageUpgrade(self._config, print)
            upgrade.begin([os.getpid()])
            try:
                yield True
            finally:
                Wrappers(self._config.run_dir).close([os.getpid()])
                upgrade.end([os.getpid()])

    # ------------------------------------------------------------------------------------------------ on a Standby

    def _follow(self, versions: Mapping[str, str]) -> None:
        """Install the versions of the Active, except where an administrator has decided otherwise."""
        if in_use := versions.keys() & self._list_packages_in_use():
            raise Refused(
                msg(
                    "upgrades.in_use",
                    "the Active has {packages}, but another group runs the older version here; upgrade it yourself",
                    packages=list_versions({name: versions[name] for name in sorted(in_use)}),
                )
            )
        held = {name for name, package in packages.read_installed(versions).items() if package.is_held}
        kept = self._find_downgraded(versions) | held - set(notes.read(self._config.data_dir, self._uid).copied_holds)
        if wanted := {name: version for name, version in versions.items() if name not in kept}:
            self._install(wanted, overrides_holds=not held.isdisjoint(wanted), is_takeover=False)
        if missing := _find_missing(versions):
            raise Refused(
                msg(
                    "upgrades.not_followed",
                    "{packages} of the Active could not be installed, or is held back here; see '{command}', or copy "
                    "it with 'hasys doctor diff {group} --fix'",
                    packages=list_versions(missing),
                    command=requests.LOG_COMMAND,
                    group=self._request.group,
                )
            )

    def _revert(self, tracker: Tracker) -> None:
        """Take back the upgrades that hasys has made here and that an administrator has since undone on the Active."""
        gap, is_takeover = tracker.measure(), self._request.action == requests.ADMIT
        if not (asked := gap.rejected if is_takeover else dict(gap.rejected.items() & self._request.versions.items())):
            return
        noted = notes.read(self._config.data_dir, self._uid)
        own = {name for name in asked if _is_own(name, gap.installed[name], noted, tracker.scope.group)}
        own -= self._list_packages_in_use()
        if wanted := {name: asked[name] for name in sorted(own)}:
            self._install(wanted, overrides_holds=True, is_takeover=is_takeover, is_downgrade=True)
            with notes.editing(self._config.data_dir, self._uid) as kept:  # The Active may try that version again.
                kept.downgraded = {name: version for name, version in kept.downgraded.items() if name not in own}
        if rejected := {name: version for name, version in tracker.measure().rejected.items() if name in asked}:
            raise Refused(
                msg(
                    "upgrades.rejected",
                    "the Active was downgraded to {packages}, but {node} still has the newer version, which migrates "
                    "the data when it starts. To prevent that, run '{command}' on {node} while it is a Standby",
                    packages=list_versions(rejected),
                    node=self._config.name,
                    command=installer.format_command(rejected),
                )
            )

    def _read_packages(self, scope: Scope) -> dict[str, Installed]:
        return Tracker(self._config.data_dir, scope).select_packages(packages.read_installed())

    def _list_packages_in_use(self) -> set[str]:
        running = (scope for scope in self._scopes.values() if scope.list_started_units(self._records))
        return {name for scope in running for name in self._read_packages(scope)}

    def _restrict(self, restrictions: Mapping[str, Restriction]) -> None:
        """Copy the holds and pins of the Active. Those that an administrator has set here are never changed."""
        for name, package in packages.read_installed(restrictions).items():
            wanted, own = restrictions[name], notes.read(self._config.data_dir, self._uid)
            sets_hold = wanted.hold != package.is_held and (wanted.hold or name in own.copied_holds)
            if sets_hold:
                _check_restricted(name, installer.set_hold(name, is_held=wanted.hold))
                self._note_copy("copied_holds", name, exists=wanted.hold)
            sets_pins = wanted.pins != wanted.own_pins and (name in own.copied_pins or not wanted.own_pins)
            if sets_pins:
                _check_restricted(name, installer.set_pins(name, wanted.pins, replaces=bool(wanted.own_pins)))
                self._note_copy("copied_pins", name, exists=bool(wanted.pins))
            if sets_hold or sets_pins:
                self.changes.append(
                    msg("upgrades.restricted", "{package} is now held and pinned as on the Active", package=name)
                )

    def _note_copy(self, field: str, name: str, *, exists: bool) -> None:
        with notes.editing(self._config.data_dir, self._uid) as own:
            others = set(getattr(own, field)) - {name}
            setattr(own, field, tuple(sorted(others | {name} if exists else others)))
            own.group = self._request.group

    def _install(
        self, versions: Mapping[str, str], *, overrides_holds: bool, is_takeover: bool, is_downgrade: bool = False
    ) -> None:
        before = packages.read_installed()
        held = [name for name, package in before.items() if package.is_held and overrides_holds]
        with notes.editing(self._config.data_dir, self._uid) as own:  # The power may fail during the installation.
            own.lifted_holds = tuple(sorted({*own.lifted_holds, *held}))
        scope = self._scopes.get(self._request.group)
        copies = installer.copy_directory(self._config, self._request.group)
        try:
            installer.install(
                versions,
                scope,
                copies,
                overrides_holds=overrides_holds,
                is_takeover=is_takeover,
                is_downgrade=is_downgrade,
            )
        finally:
            self._restore_holds(*held)
        after = packages.read_installed(versions)
        if changed := {name: new.version for name, new in after.items() if new.is_complete and new != before.get(name)}:
            self.changes.append(msg("upgrades.installed", "installed {packages}", packages=list_versions(changed)))
            with notes.editing(self._config.data_dir, self._uid) as own:
                upgraded = {
                    name: new for name, new in changed.items() if name in before and new != before[name].version
                }
                own.followed = {**own.followed, **upgraded}

    def _restore_holds(self, *names: str) -> list[str]:
        """Return the packages for which that has failed. The agent tries again."""
        lifted = packages.read_installed({*names, *notes.read(self._config.data_dir, self._uid).lifted_holds})
        ended = (name for name, package in lifted.items() if not package.is_held)
        lost = [name for name in ended if not installer.set_hold(name, is_held=True)]
        with notes.editing(self._config.data_dir, self._uid) as own:
            own.lifted_holds = tuple(lost)
        return lost

    def _find_downgraded(self, versions: Mapping[str, str]) -> set[str]:
        """Return the packages that an administrator has taken back from these versions."""
        rejected = notes.read(self._config.data_dir, self._uid).downgraded
        return {name for name, version in versions.items() if rejected.get(name) == version}


def _is_own(name: str, package: Installed, noted: notes.Notes, group: pb.Group) -> bool:
    """Return whether hasys has installed this version, and no administrator has since decided to keep it."""
    return noted.followed.get(name) == package.version and not (
        (package.is_held and name not in noted.copied_holds)
        or (installer.read_pins(name, package) and name not in noted.copied_pins)
        or any(item.key == f"package:{name}" and item.acceptance for item in differences.evaluate(group))
    )


def _describe_to_script(name: str, package: Installed) -> dict[str, str]:
    """Return the variables that dpkg(1) defines for a script."""
    version = "".join(dpkg.version for dpkg in packages.read_installed(["dpkg"]).values())
    return {
        "DPKG_MAINTSCRIPT_PACKAGE": name, "DPKG_MAINTSCRIPT_ARCH": package.architecture,
        "DPKG_MAINTSCRIPT_NAME": "postinst", "DPKG_MAINTSCRIPT_PACKAGE_REFCOUNT": "1", "DPKG_ROOT": "",
        "DPKG_ADMINDIR": str(packages.DPKG_DIR), "DPKG_RUNNING_VERSION": version,
    }  # fmt: skip


def _check_restricted(name: str, has_succeeded: bool) -> None:
    if not has_succeeded:
        raise Refused(
            msg(
                "upgrades.not_restricted",
                "cannot hold and pin {package} as on the Active; see '{command}'",
                package=name,
                command=requests.LOG_COMMAND,
            )
        )


def _find_missing(versions: Mapping[str, str]) -> dict[str, str]:
    return {
        name: versions[name]
        for name, package in packages.read_installed(versions).items()
        if not package.is_complete or compare_versions(package.version, versions[name]) < 0
    }


def _encode_refusal(gap: Gap) -> bytes:
    return dataclass_json.encode(Refusal({name: gap.installed[name].version for name in gap.too_old}, gap.too_old))


def _encode_failed_script(name: str, package: Installed) -> bytes:
    return dataclass_json.encode(Refusal({name: package.version}, {}))


if __name__ == "__main__":
    requests.serve(Job)
