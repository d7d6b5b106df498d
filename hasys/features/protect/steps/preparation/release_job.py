"""The program that offers, fetches and installs a copy of the Active's newer software, on behalf of the agent."""

import json
import logging
import os
import shutil
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import replace
from pathlib import Path

from hasys.api.schema import differences
from hasys.comparison.group_records import RECORDS_FILE, GroupRecords
from hasys.comparison.machine import Machine, measure_age
from hasys.comparison.software.releases import read_release
from hasys.config import NodeConfig
from hasys.features.protect.agent import copies
from hasys.features.protect.agent.copies import Index, Lag
from hasys.features.protect.steps.preparation import release_copy, release_packages
from hasys.features.protect.steps.preparation.blueprint import Blueprint, Software, list_names
from hasys.features.protect.steps.preparation.channel import open_channel
from hasys.features.protect.steps.preparation.file_plan import FilePlan, check_space
from hasys.features.protect.steps.preparation.inventory import read_inventory, uses_apt
from hasys.features.protect.steps.preparation.job import offered_directory, withdraw, work_directory
from hasys.features.protect.steps.preparation.release_copy import CopiedFiles
from hasys.features.protect.steps.preparation.repackaging import provide_archives
from hasys.features.protect.steps.preparation.standby import QUARANTINE_DIRECTORY, Gap, apply_files, quarantine
from hasys.features.protect.steps.preparation.steps import list_offered_files
from hasys.features.protect.steps.preparation.survey import survey
from hasys.features.protect.workflow.preparation import list_replicated_paths
from hasys.features.protect.workflow.repair import add_differences
from hasys.model.coded_messages import join_texts, msg
from hasys.model.errors import HasysError, NotFound, Refused
from hasys.model.preparation import Needs
from hasys.model.protected_paths import is_within
from hasys.reconciler.cluster import persistent_object_cache
from hasys.reconciler.upgrades import installer, requests, texts
from hasys.reconciler.upgrades.requests import Outcome, Request
from hasys.reconciler.upgrades.rpm_files import KeptFiles
from hasys.resources.adoption_records import RuntimeRecords
from hasys.resources.systemd_unit.upgrades.scope import list_scopes
from hasys.util import commands, grpc_event_loop, systemd
from hasys.util.files import ensure_private_directory, lock_directory, sync_directory
from hasys.util.offers import DESCRIPTION, Offer
from hasys.util.waiting import Attempts
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb

log = logging.getLogger(__name__)

QUIET_SECONDS, STARTED_QUIET_SECONDS = 10.0, 1.0
"""How long the code must have stayed as it is. No installer says when it has finished, but a restart suggests it."""
OFFER_WAIT_SECONDS, OFFER_POLL_SECONDS = 20.0, 0.25
_STARTED = "ActiveEnterTimestampMonotonic"
_FILES, _INCOMING = "files", "incoming"


class ReleaseJob:
    """One request. ``run`` raises ``HasysError``."""

    def __init__(self, config: NodeConfig, request: Request) -> None:
        self._config, self._request, self._name = config, request, request.group
        self._read_objects()
        self._directory = installer.copy_directory(config, self._name)
        self.outcome = Outcome()

    def _read_objects(self) -> None:
        self._objects = persistent_object_cache.read_objects(self._config)
        self._group = next((obj.group for obj in self._objects if obj.group.metadata.name == self._name), pb.Group())

    def run(self) -> None:
        actions = {
            copies.OFFER: self._offer,
            copies.FETCH: lambda: grpc_event_loop.run(self._fetch()),
            copies.INSTALL: self._install,
            copies.DISCARD: self._discard,
        }
        try:
            actions[self._request.action]()
        except OSError as error:
            raise Refused(f"{error.filename!r}: {error.strerror}" if error.filename else str(error)) from None

    # ------------------------------------------------------------------------------------------------ on the Active

    def _offer(self) -> None:
        config = self._config
        lags = copies.list_lags(self._group) if self._group.status.assignment.node == config.name else {}
        for old in copies.list_offers(config):
            if old.startswith(copies.offer_prefix(self._name)):
                withdraw(config, old)
        started, scopes = RuntimeRecords(config.run_dir / "resources"), list_scopes(config.name, self._objects)
        if any(item.name == self._name and len(item.list_started_units(started)) == len(item.units) for item in scopes):
            self._discard()  # All units run without this node's own copy, so a later restart must not install it.
        for node, lag in lags.items():
            own = [item for item in differences.evaluate(self._group) if item.node == node]
            blueprint = self._survey(lag, own) if lag.has_files else Blueprint(Needs(self._name, config.name))
            changed_ns, path = _find_last_change(blueprint)
            has_run, inventory = _has_run(blueprint, changed_ns, path), read_inventory()
            keys = (item.key.partition(":") for item in own if not item.acceptance)
            differing = {name for kind, _, name in keys if kind == "package"}
            created, software = self._group.metadata.created.seconds, blueprint.software
            settled, released = self._list_settled(node, blueprint.needs), changed_ns / 1e9
            additions = release_packages.find_additions(inventory, software, differing, created, released, settled)
            upgrades = release_packages.list_upgraded(inventory, lag.packages, differing)
            optional = release_packages.with_companions(inventory, additions, differing, created)
            archives = [str(file) for file in self._try_archives(lag, upgrades, optional)]
            owners = list_offered_files(blueprint) | dict.fromkeys(archives, os.geteuid())
            # A Standby keeps this on its disk, so it gets neither passwords nor the answers to the packages' questions.
            packages = dict.fromkeys((*software.packages, *(inventory.packages[name] for name in additions)))
            software = Software(software.platform, tuple(packages), used=tuple(additions))
            blueprint = replace(blueprint, software=software, accounts=(), user_lookup=())
            description = json.dumps([has_run, archives]).encode() + b"\n" + blueprint.encode()
            Offer(config.run_dir, lag.offer).publish([node], description, owners)

    def _list_settled(self, node: str, needs: Needs) -> set[str]:
        """Return the packages that a Standby has in another version, or whose difference was accepted."""
        stored = (item for item in self._group.status.comparison.differences if node in item.nodes)
        keys = (*needs.accepted, *(item.key for item in stored if "version" in item.nodes[node].attributes))
        return {key.removeprefix("package:") for key in keys if key.startswith("package:")}

    def _try_archives(self, lag: Lag, upgrades: list[str], optional: list[str]) -> list[Path]:
        """A Standby without the release is refused, but it can download the ``optional`` packages, or do without."""
        if optional:
            try:
                return self._provide_archives(lag, sorted({*upgrades, *optional}))
            except (HasysError, OSError) as error:
                log.warning("offering the release without the archives of %s: %s", ", ".join(optional), error)
                withdraw(self._config, lag.offer)
        return self._provide_archives(lag, upgrades) if upgrades else []

    def _survey(self, lag: Lag, own: list[differences.NodeDifference]) -> Blueprint:
        views = [
            api.DifferenceView(
                key=item.key,
                severity=differences.BREAKING if item.is_breaking else differences.NOTABLE,
                accepted=item.acceptance is not None,
            )
            for item in own
        ]
        blueprint = survey(self._config, add_differences(Needs(self._name, self._config.name), views), self._objects)
        (machine := Machine()).begin_pass(blueprint.managed_paths)
        paths = {entry.path for entry in blueprint.entries}
        for name, version in lag.releases.items():
            release = read_release(machine, name)
            if release.version != version or paths.isdisjoint(map(os.path.realpath, release.sources)):
                raise release_copy.explain_incomplete(name)  # It has changed again, or its files were accepted.
        return release_copy.without_settings(blueprint) if lag.unversioned else blueprint

    def _provide_archives(self, lag: Lag, names: list[str]) -> list[Path]:
        directory = offered_directory(self._config, lag.offer)
        ensure_private_directory(directory.parent)
        ensure_private_directory(directory)
        if not uses_apt():
            return KeptFiles(self._config.data_dir, self._group).provide(directory)
        return provide_archives(names, directory)

    # ------------------------------------------------------------------------------------------------ on a Standby

    async def _fetch(self) -> None:
        """The former copy stays until the new one is complete, and a takeover does not wait for this."""
        if (lag := await self._wait_for_offer()) is None:
            return
        incoming = self._directory.with_name(_INCOMING)
        for directory in (incoming.parent.parent, incoming.parent):
            ensure_private_directory(directory)
        with lock_directory(incoming.parent):
            try:
                shutil.rmtree(incoming, ignore_errors=True)
                incoming.mkdir(mode=0o700)
                names = await self._download(lag, incoming)
                with self._changing():
                    if (former := copies.read_index(self._directory)) and former.is_unfinished:
                        return
                    _remove(self._directory)
                    incoming.rename(self._directory)
                    sync_directory(incoming.parent)
            finally:
                shutil.rmtree(incoming, ignore_errors=True)
        self.outcome = Outcome((list_names(names, texts.MAX_LISTED),) if names else ())

    async def _wait_for_offer(self) -> Lag | None:
        """The Active's job has started at the same time as this one, and the comparison may change once more."""
        async for _ in Attempts(OFFER_WAIT_SECONDS, OFFER_POLL_SECONDS):
            self._read_objects()
            if lag := copies.find_lag(self._group, self._config.name):
                with suppress(NotFound):
                    async with open_channel(self._config, self._group.status.assignment.node, lag.offer) as channel:
                        await channel.read([(DESCRIPTION, 0, 1)])
                        break
        return lag

    async def _download(self, lag: Lag, directory: Path) -> list[str]:
        """Return what the copy has that is newer than this node's software. A digest does not show that."""
        async with open_channel(self._config, self._group.status.assignment.node, lag.offer) as channel:
            head, _, description = (await channel.read_whole(DESCRIPTION)).partition(b"\n")
            (has_run, archives), is_newer, blueprint = json.loads(head), False, Blueprint.decode(description)
            if lag.has_files:
                plan = self._plan(blueprint)
                await CopiedFiles(directory / _FILES).fetch(blueprint, plan, channel)
                is_newer = release_copy.is_upgrade(plan)
            try:
                for path in archives if lag.packages or release_packages.find_missing(blueprint.software) else ():
                    with (directory / Path(path).name).open("wb") as file:
                        async for part in channel.stream(path):
                            file.write(part)
            except OSError as error:
                if not lag.has_files:
                    raise
                log.warning("keeping the release without the archives of its packages: %s", error)
                for path in archives:
                    (directory / Path(path).name).unlink(missing_ok=True)
        packages = lag.packages if lag.packages and installer.can_install_copies(lag.packages, directory) else {}
        if not (packages or lag.has_files):
            raise release_copy.explain_incomplete(" ".join(lag.packages))
        copies.write_index(directory, Index(lag, has_run, is_newer))
        commands.run(["sync", "--file-system", "--", directory], timeout=commands.UNTIL_STALLED)
        return [*(_name_programs(lag) if is_newer else ()), *map(" ".join, packages.items())]

    def _plan(self, blueprint: Blueprint) -> FilePlan:
        blueprint = release_packages.without_foreign_files(release_copy.with_local_owners(blueprint))
        # Since the survey, a directory may have become replicated, or the difference of a file may have been accepted.
        keys = (item.key for item in self._group.status.comparison.acceptances)
        accepted = (os.path.realpath(key.removeprefix("file:")) for key in keys if key.startswith("file:"))
        kept = (*blueprint.managed_paths, *list_replicated_paths(self._objects))
        needs = replace(blueprint.needs, skipped=(*blueprint.needs.skipped, *accepted))
        blueprint = replace(blueprint, managed_paths=kept, needs=needs)
        if (plan := Gap(self._config, blueprint).files).obstacles:
            raise Refused(join_texts("; ", plan.obstacles[:3]))
        return plan

    def _check_other_groups(self, plan: FilePlan) -> None:
        """A group that runs here has data of its own, and nobody has decided to upgrade it."""
        config, changed = self._config, (*plan.replaced, *plan.removed)
        known, started = GroupRecords(config.data_dir / RECORDS_FILE), RuntimeRecords(config.run_dir / "resources")
        for scope in list_scopes(config.name, self._objects):
            if scope.name != self._name and scope.list_started_units(started):
                keys = (key.partition(":") for key in known.get(scope.uid).keys)
                used = {os.path.realpath(path) for kind, _, path in keys if kind in ("software", "program")}
                if shared := next((path for path in changed if any(is_within(path, item) for item in used)), ""):
                    raise Refused(
                        msg("release_copy.in_use", "{group} runs here, and uses {path}", group=scope.name, path=shared)
                    )

    def _install(self) -> None:
        with self._changing():
            index, needed = copies.read_index(self._directory), self._request.versions
            if not (index and (index.is_unfinished or (self._request.may_install and index.provides(needed)))):
                return  # Another job has been first.
            files = CopiedFiles(self._directory / _FILES)
            whole = self._plan(blueprint := files.read_blueprint())
            is_optional = not (needed or index.is_unfinished)
            if is_optional and not release_copy.is_upgrade(whole):
                return  # This node has received that code or later code in the meantime.
            plan = files.restrict(whole)
            if not index.is_unfinished:
                self._check_other_groups(plan)
            if obstacles := list(check_space(plan, 0, self._config.data_dir / QUARANTINE_DIRECTORY)):
                raise Refused(join_texts("; ", obstacles))
            paths, kept = [*plan.replaced, *plan.removed], list[str]()
            state = copies.digest([(path, sorted((plan.signatures or {})[path])) for path in paths])
            if state != index.quarantined:  # Each repetition would otherwise fill the quarantine with the same files.
                quarantine(self._config, blueprint.needs, paths, kept.append)
                copies.write_index(self._directory, replace(index, quarantined=state))
            try:
                grpc_event_loop.run(apply_files(blueprint, plan, files, print))
            except OSError, Refused:
                if is_optional and self._plan(blueprint) == whole:  # As on a read-only mount, there is no mixture.
                    copies.write_index(self._directory, index)
                raise
            scope = next((s for s in list_scopes(self._config.name, self._objects) if s.name == self._name), None)
            added, lacking = release_packages.install(blueprint.software, scope, self._directory)
            copies.write_index(self._directory, None)  # The copy must not undo an administrator's later downgrade.
        versions = list_names((*_name_programs(index.lag), *map(" ".join, added.items())), texts.MAX_LISTED)
        installed = msg("upgrades.installed", "installed {packages}", packages=versions)
        self.outcome = Outcome((installed, *kept))
        if lacking:  # The release may run without them.
            raise release_packages.explain_lacking(lacking, self._config.name)

    def _discard(self) -> None:
        with suppress(FileNotFoundError), lock_directory(self._directory.parent), self._changing():
            if (index := copies.read_index(self._directory)) and index.is_unfinished:
                return  # A takeover has come first, and only the index keeps its mixture from starting.
            _remove(self._directory)
            shutil.rmtree(self._directory.parent)

    @contextmanager
    def _changing(self) -> Iterator[None]:
        ensure_private_directory(work_directory(self._config))
        with lock_directory(work_directory(self._config)):
            yield


def _find_last_change(blueprint: Blueprint) -> tuple[int, str]:
    """Return the ctime and the path of the code that has changed last, or 0 if there is none."""
    changes = (
        (os.lstat(entry.path).st_ctime_ns, entry.path) for entry in filter(release_copy.is_code, blueprint.entries)
    )
    return min(changes, key=lambda change: measure_age(change[0]), default=(0, ""))


def _has_run(blueprint: Blueprint, changed_ns: int, path: str) -> bool:
    """Return whether a unit has been started since the code last changed. Refuse code that is still changing."""
    age, now = measure_age(changed_ns) / 1e9, time.monotonic()
    units = (systemd.show(unit, _STARTED, "ActiveState") for unit in blueprint.needs.units)
    starts = ((int(unit[_STARTED] or 0) / 1e6, unit["ActiveState"]) for unit in units)
    started = [(now - start, state) for start, state in starts if start and now - start < age]
    # A unit that crashes on half of a release is started again too, so only a start that has lasted ends the wait.
    has_lasted = any(state == "active" and uptime >= STARTED_QUIET_SECONDS for uptime, state in started)
    if age < QUIET_SECONDS and not has_lasted:
        raise Refused(msg("preparation.path_changed", t"{path!r} has changed during the copy"))
    return bool(started)


def _name_programs(lag: Lag) -> list[str]:
    return [*map(" ".join, lag.releases.items()), *lag.unversioned]


def _remove(directory: Path) -> None:
    """The index goes first, so that an interruption leaves no copy that seems complete."""
    copies.write_index(directory, None)
    shutil.rmtree(directory, ignore_errors=True)


if __name__ == "__main__":
    requests.serve(ReleaseJob)
