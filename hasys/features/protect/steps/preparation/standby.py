"""Compare this machine with a blueprint, and change what differs."""

import hashlib
import os
import shutil
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import cached_property
from pathlib import Path

from hasys.config import NodeConfig
from hasys.config.state.quarantine import Origin, Quarantine
from hasys.directories.kernel_support import check_kernel
from hasys.features.protect.steps.preparation import apt, directory_service, dnf, images, package_units, renumbering
from hasys.features.protect.steps.preparation.accounts import (
    AccountPlan,
    create_accounts,
    describe_existing,
    plan_accounts,
)
from hasys.features.protect.steps.preparation.blueprint import DIRECTORY, USER, Blueprint, Entry, Package, list_names
from hasys.features.protect.steps.preparation.channel import Channel, Reader
from hasys.features.protect.steps.preparation.container_paths import ContainerPaths, find_container_paths
from hasys.features.protect.steps.preparation.entries import Files, list_own_paths, open_examiner
from hasys.features.protect.steps.preparation.file_copy import copy_files, create_entry
from hasys.features.protect.steps.preparation.file_plan import FilePlan, check_space, plan_files
from hasys.features.protect.steps.preparation.inventory import read_inventory, read_platform, uses_apt
from hasys.features.protect.steps.preparation.job import work_directory
from hasys.features.protect.steps.preparation.journal import Journal, Unfinished
from hasys.features.protect.steps.preparation.machine_settings import SettingsPlan, plan_settings
from hasys.features.protect.steps.preparation.package_choice import select_changes
from hasys.features.protect.steps.services.obstacles import check_other_writers
from hasys.model.coded_messages import join_texts, msg
from hasys.model.data_rate_and_size_units import format_bytes
from hasys.model.errors import Refused
from hasys.model.preparation import Needs, StandbyPlan
from hasys.model.service_protection import Findings
from hasys.node.programs import show_unit, systemctl
from hasys.reconciler.upgrades.installer import copy_directory
from hasys.util import commands, systemd
from hasys.util.files import replacing

_MAX_FINDINGS = 20
QUARANTINE_DIRECTORY = "replaced-files"


class Gap:
    """What this machine lacks at one moment."""

    def __init__(self, config: NodeConfig, blueprint: Blueprint) -> None:
        self._config = config
        self.unfinished = Journal(work_directory(config) / "journal.json").state
        self.inventory = read_inventory()
        self._examiner = open_examiner(config, blueprint.managed_paths)
        blueprint = directory_service.without_unused_client(blueprint, self._examiner.machine, self.inventory.packages)
        self._blueprint = blueprint
        # The names and versions of another distribution's packages mean nothing here.
        self._is_same_platform = blueprint.software.platform == read_platform()
        self.packages = select_changes(blueprint.software, self.inventory) if self._is_same_platform else []
        missing = {package.name for package in self.packages} - self.inventory.packages.keys()
        self.new_packages = sorted({*missing, *self.unfinished.new_packages})
        self.upgrades = [package.name for package in self.packages if package.name not in self.new_packages]

    @cached_property
    def accounts(self) -> AccountPlan:
        wanted, pending = self._blueprint.accounts, {(m.kind, m.name): m.new for m in self.unfinished.moves}
        existing = [replace(a, id=pending.get((a.kind, a.name), a.id)) for a in describe_existing(wanted)]
        return plan_accounts(wanted, existing, self._blueprint.taken_ids, self.unfinished.new_users)

    @cached_property
    def lookup(self) -> directory_service.LookupPlan:
        machine = self._examiner.machine
        return directory_service.plan_lookup(self._blueprint, machine, self._config.name, self.new_packages)

    @cached_property
    def containers(self) -> ContainerPaths:
        replicated = (*self._blueprint.managed_paths, *self._blueprint.needs.replicated)
        return find_container_paths((*self.unfinished.moves, *self.accounts.moves), replicated)

    @cached_property
    def files(self) -> FilePlan:
        blueprint, needs = self._blueprint, self._blueprint.needs
        excluded = (*blueprint.managed_paths, *needs.replicated, *needs.skipped, *list_own_paths(self._config))
        if unknown := self.accounts.unknown:
            blueprint = replace(blueprint, entries=directory_service.with_numeric_owners(blueprint.entries, unknown))
        files = Files(self._examiner, excluded)
        return plan_files(blueprint, files, self.inventory, self.new_packages, is_restore=bool(blueprint.copies))

    @cached_property
    def settings(self) -> SettingsPlan:
        plan = plan_settings(
            self._blueprint,
            self._examiner,
            self._config.name,
            installs_packages=bool(self.packages),
            new_packages=self.new_packages,
        )
        if self.lookup.connects:
            plan.actions[self.lookup.describe()] = self.lookup.connect
            plan.edited.append(str(self.lookup.file))
        return plan

    @cached_property
    def fingerprint(self) -> str:
        roots = {self.files.locations[entry.path]: entry.root for entry in self.files.written}
        replaced = {roots[path] or path for path in self.files.replaced}  # A tree may have files that keep changing.
        passwords = [account.name for account in self.accounts.passwords]
        parts = sorted(replaced), self.files.removed, sorted(self.upgrades), self.accounts.moves, passwords
        return hashlib.sha256(ascii(parts).encode()).hexdigest()[:16]

    def find_blockers(self) -> tuple[list[str], Findings]:
        """Return the services that must be restarted, and what prevents the preparation itself."""
        software, findings = self._blueprint.software, Findings()
        units, busy = renumbering.find_affected_units(self.accounts.moves, self._blueprint.managed_units)
        busy += self.containers.obstacles
        if self.packages:
            copies = copy_directory(self._config, self._blueprint.needs.group)
            findings = apt.check(self.packages) if uses_apt() else dnf.check(self.packages, software.principal, copies)
        findings += self.lookup.judge(self.accounts.unknown)
        package_bytes = sum(package.size for package in self.packages)
        space = check_space(self.files, package_bytes, self._config.data_dir / QUARANTINE_DIRECTORY)
        obstacles = (*self.accounts.obstacles, *busy, *findings.obstacles, *self._check_packages(), *space)
        return units, Findings((*obstacles, *self.files.obstacles), findings.warnings, findings.fixes)

    def describe(self) -> StandbyPlan:
        blueprint, needs = self._blueprint, self._blueprint.needs
        restarted, blockers = self.find_blockers()
        steps = [*self.accounts.describe(), *self.containers.describe(), *self._describe_packages()]
        steps += (*self.files.describe(), *self.settings.actions)
        missing_images = images.list_missing(blueprint.images, blueprint.image_contents)
        steps += images.describe(missing_images)
        if restarted:
            steps.append(msg("preparation.restart", "restart {names} for the new IDs", names=list_names(restarted)))
        if self.unfinished.is_begun:
            steps.append(msg("preparation.resume", "finish the preparation that was interrupted"))
        if self.files.written and not steps:
            names = list_names(entry.path for entry in self.files.written)
            steps.append(msg("preparation.restore", t"restore {names}"))
        has_work = bool(steps) and not blockers.obstacles
        units = [show_unit(unit) for unit in needs.units if unit not in blueprint.managed_units]
        obstacles = list(blockers.obstacles)
        if directories := [path for path in needs.replicated if path not in blueprint.managed_paths]:
            if running := [unit["Id"] for unit in units if unit.is_active]:
                steps.append(
                    msg("preparation.stop", "stop what already runs there: {names}", names=list_names(running))
                )
            obstacles += (*check_other_writers(directories, needs.skipped, *units), *_check_kernel())
        obstacles += (
            msg("preparation.masked", "{unit} is masked; run 'systemctl unmask {unit}' there", unit=unit["Id"])
            for unit in units
            if unit["LoadState"] == "masked"
        )
        warnings = (*blockers.warnings, *self._warn(), *self.settings.warnings)
        findings = Findings(tuple(obstacles[:_MAX_FINDINGS]), warnings[:_MAX_FINDINGS], blockers.fixes)
        return StandbyPlan(self._config.name, tuple(steps), findings, has_work, self.fingerprint, images=missing_images)

    def _describe_packages(self) -> Iterator[str]:
        if new := [package for package in self.packages if package.name in self.new_packages]:
            yield msg(
                "preparation.install",
                "install the packages {names} ({size}), without starting their services",
                names=list_names(package.name for package in sorted(new, key=lambda item: item.is_automatic)),
                size=format_bytes(sum(package.size for package in new)),
            )
        if self.upgrades:
            yield msg("preparation.upgrade", "upgrade the packages {names}", names=list_names(self.upgrades, 40))
        if units := package_units.list_machine_units(self._blueprint, self.new_packages):
            yield msg("preparation.start", "start {names}, which every node needs", names=list_names(units))

    def _check_packages(self) -> Iterator[str]:
        needs = self._blueprint.needs
        if not self._is_same_platform and (
            self.files.written
            or self.files.removed
            or any(show_unit(unit)["LoadState"] == "not-found" for unit in needs.units)
        ):
            yield self._explain_platform()
        upgraded, in_use = set(self.upgrades) - self.inventory.system, set[str]()
        for directory, unit in renumbering.list_processes() if upgraded else ():
            with suppress(OSError):
                is_grouped = unit in self._blueprint.managed_units or "/groups/" in (directory / "cgroup").read_text()
                if is_grouped:
                    in_use.update(upgraded.intersection(self.inventory.owners_of(os.readlink(directory / "exe"))))
        if in_use:
            yield msg(
                "preparation.upgrade_in_use",
                "{names} must be upgraded, but a group uses it there; run 'hasys maintenance on {node} --evacuate' "
                "first",
                names=list_names(sorted(in_use)),
                node=self._config.name,
            )

    def _explain_platform(self) -> str:
        return msg(
            "preparation.other_platform",
            "this node runs {ours}, but {source} runs {theirs}; install the packages and units yourself",
            ours=read_platform(),
            source=self._blueprint.needs.source,
            theirs=self._blueprint.software.platform,
        )

    def _warn(self) -> Iterator[str]:
        software, source = self._blueprint.software, self._blueprint.needs.source
        result = {**self.inventory.packages, **{package.name: package for package in self.packages}}
        for theirs in software.packages:
            if (
                theirs.name in software.principal
                and (ours := result.get(theirs.name, theirs)).version != theirs.version
            ):
                yield msg(
                    "protect.version_differs",
                    "{package} has version {version}, but {node} has {other}",
                    package=ours.name,
                    version=ours.version,
                    node=source,
                    other=theirs.version,
                )
        if self.files.newer:
            yield msg(
                "preparation.newer_files",
                "these files were changed later than on {source}, so check that {source} has the right ones: {names}",
                source=source,
                names=list_names(self.files.newer),
            )
        if self.files.data:
            yield msg(
                "preparation.kept_data",
                "these paths differ from those on {source}, but stay because they may hold data that only this node "
                "has: {names}; replicate the data that the service needs, or move a path away and run the command "
                "again to get that of {source}",
                source=source,
                names=list_names(self.files.data),
            )
        if self.files.kept:
            yield msg(
                "preparation.kept_files",
                "{source} lacks these paths, but they stay because another service or a job of this node uses them: "
                "{names}",
                source=source,
                names=list_names(self.files.kept),
            )
        idle = package_units.list_idle_services(self._blueprint, self.new_packages)
        if idle := [unit for unit in idle if not (self.lookup.connects and unit == directory_service.UNIT)]:
            yield msg(
                "preparation.idle_services",
                "the group's packages bring {names}, which {source} runs outside the group and which will stay "
                "disabled on this node; enable those that the application needs",
                source=source,
                names=list_names(idle),
            )
        if self.new_packages and (unrelated := [name for name in software.unrelated if name not in result]):
            yield msg(
                "preparation.unrelated_packages",
                "{source} also has the packages {names}; install those that the application calls",
                source=source,
                names=list_names(unrelated),
            )


def _check_kernel() -> Iterator[str]:
    try:
        check_kernel()
    except Refused as error:
        yield str(error)


class Preparation:
    """One run that closes the gap. The caller holds the lock of the work directory."""

    def __init__(
        self, config: NodeConfig, blueprint: Blueprint, channel: Channel, on_progress: Callable[[str], None]
    ) -> None:
        self._config, self._blueprint, self._channel, self._report = config, blueprint, channel, on_progress
        self._journal = Journal(work_directory(config) / "journal.json")
        self._archives = work_directory(config) / "archives"

    async def run(self, fingerprint: str, offered_archives: str) -> None:
        """Carry out the plan that was confirmed. Raises ``HasysError`` and ``OSError``."""
        if uses_apt():
            apt.wait_for_lock(self._report)
        gap = Gap(self._config, self._blueprint)
        restarted, blockers = gap.find_blockers()
        if blockers.obstacles:
            raise Refused(join_texts("\n", blockers.obstacles[:_MAX_FINDINGS]))
        if gap.fingerprint != fingerprint:
            raise _outdated()
        if uses_apt():
            await self._fetch_archives(gap.packages, offered_archives)
        # This comes before the packages, whose scripts can edit the same files.
        edited = list(filter(os.path.lexists, dict.fromkeys(gap.settings.edited)))
        quarantine(self._config, self._blueprint.needs, edited, self._report)
        new_users = (*gap.unfinished.new_users, *(item.name for item in gap.accounts.created if item.kind == USER))
        new_packages = tuple(gap.new_packages)
        self._journal.save(replace(gap.unfinished, new_users=new_users, new_packages=new_packages, is_begun=True))
        self._change_accounts(gap, restarted)
        if gap.packages or new_packages:
            self._install(gap)
        gap = Gap(self._config, self._blueprint)
        await self._copy(gap.files)
        # The files are whole now, and newer than a copy whose installation was interrupted.
        shutil.rmtree(copy_directory(self._config, self._blueprint.needs.group), ignore_errors=True)
        for step, action in gap.settings.actions.items():
            self._report(step)
            action()
        if units := package_units.list_machine_units(self._blueprint, new_packages):
            systemctl("enable", "--", *units)
            systemd.control("start", "--", *units, check=False)  # The group's own checks show whether it needs them.
        package_units.release_cron_files(self._blueprint, new_packages)
        self._journal.save(Unfinished())

    async def _fetch_archives(self, packages: Sequence[Package], offered: str) -> None:
        for name in map(apt.archive_name, packages):
            if not (self._archives / name).exists():
                if not offered:
                    raise _outdated()
                with replacing(self._archives / name, durable=False) as file:
                    async for part in self._channel.stream(f"{offered}/{name}"):
                        file.write(part)

    def _change_accounts(self, gap: Gap, restarted: Sequence[str]) -> None:
        plan = gap.accounts
        if any(plan.describe()):
            self._report(msg("preparation.changing_accounts", "setting up users and groups"))
        if any(account.name not in self._journal.state.new_users for account in plan.passwords):
            quarantine(self._config, self._blueprint.needs, ["/etc/shadow"], self._report)
        quarantined = (str(entry.location) for entry in Quarantine(self._config.quarantine_index_dir).entries())
        kept = (*self._blueprint.managed_paths, *list_own_paths(self._config), *quarantined, *gap.containers.kept)
        renumbering.renumber(self._journal, (gap.unfinished.moves, plan.evictions, plan.corrections), restarted, kept)
        create_accounts(plan)

    def _install(self, gap: Gap) -> None:
        blueprint = self._blueprint
        self._report(msg("preparation.installing", "installing packages: {count}", count=len(gap.packages)))
        self._create_homes()
        package_units.hold_cron_files(blueprint, gap.new_packages)
        try:
            if not gap.packages:
                return
            if uses_apt():
                is_installed = apt.install(gap.packages, gap.new_packages, blueprint, self._archives, self._report)
            else:
                is_installed = dnf.install(gap.packages, copy_directory(self._config, blueprint.needs.group))
        finally:
            package_units.settle_units(blueprint, read_inventory(), gap.new_packages)
        if not is_installed:
            raise Refused(msg("preparation.installation_failed", "the installation of the packages has failed"))

    def _create_homes(self) -> None:
        """A package's script expects the home that ``adduser`` would have made, even one that will be replicated."""
        for user in self._blueprint.accounts:
            if user.home_mode and user.name in self._journal.state.new_users and not os.path.lexists(user.home):
                with suppress(OSError, Refused):  # The parent is missing, a link or a replica.
                    home = Entry(user.home, DIRECTORY, mode=user.home_mode, user=user.name, group=user.primary_group)
                    create_entry(home, user.home)

    async def _copy(self, plan: FilePlan) -> None:
        if plan.obstacles:
            raise Refused(join_texts("\n", plan.obstacles[:_MAX_FINDINGS]))
        if plan.written:
            self._report(msg("preparation.copying", "copying files: {count}", count=len(plan.written)))
        quarantine(self._config, self._blueprint.needs, [*plan.replaced, *plan.removed], self._report)
        await apply_files(self._blueprint, plan, self._channel.below(self._blueprint.copies), self._report)


async def apply_files(blueprint: Blueprint, plan: FilePlan, source: Reader, on_progress: Callable[[str], None]) -> None:
    """Carry out a plan for files. The caller has put those that are replaced or removed into the quarantine."""
    await copy_files(plan, source, on_progress)
    systemctl("daemon-reload")
    paths = [entry.path for entry in blueprint.entries]
    if any(".so" in path for path in paths):
        commands.run(["ldconfig"], timeout=commands.UNTIL_STALLED, check=False)
    if rules := [path for path in paths if path.startswith("/etc/tmpfiles.d/")]:
        commands.run(["systemd-tmpfiles", "--create", *rules], timeout=commands.UNTIL_STALLED, check=False)


def quarantine(config: NodeConfig, needs: Needs, paths: Sequence[str], on_progress: Callable[[str], None]) -> None:
    if not paths:
        return
    reason = msg("preparation.quarantine_reason", "they differed from the files on {node}", node=needs.source)
    origin = Origin("Group", needs.group, needs.group, os.path.commonpath(paths), reason, is_expected=True)
    sources = {path.lstrip("/"): Path(path) for path in paths}
    entry = Quarantine(config.quarantine_index_dir).copy(origin, sources, config.data_dir / QUARANTINE_DIRECTORY)
    kept = msg(
        "preparation.quarantined",
        "the quarantine entry {entry} has the previous {names}",
        entry=entry.id,
        names=list_names(paths, 5),
    )
    on_progress(kept)


def _outdated() -> Refused:
    return Refused(msg("preparation.outdated", "a node has changed since the plan was made, so nothing was done"))
