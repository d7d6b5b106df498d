"""Describe what a group needs, as it is on this node. The comparison's discovery provides the starting points."""

import glob
import grp
import os
import pwd
import re
import stat
import struct
from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from hasys.api.schema.kinds import group_of, unwrap_resource
from hasys.comparison import user_lookup
from hasys.comparison.collector import Collector, GroupRequest
from hasys.comparison.examination import Fact
from hasys.comparison.machine import Accounts, Machine
from hasys.comparison.requirements import Invocation, Requirements
from hasys.comparison.software.listing import DIST_INFO, list_files
from hasys.comparison.software.releases import read_release
from hasys.comparison.software.search import SoftwareSearch
from hasys.comparison.units import read_unit
from hasys.config import NodeConfig
from hasys.features.protect.steps.preparation import (
    accounts,
    apt,
    directory_service,
    images,
    machine_settings,
    package_units,
)
from hasys.features.protect.steps.preparation.blueprint import Account, Blueprint, Software
from hasys.features.protect.steps.preparation.databases import describe_database
from hasys.features.protect.steps.preparation.entries import CONFIG_TREES, Files, list_own_paths, open_examiner
from hasys.features.protect.steps.preparation.file_survey import FileSurvey
from hasys.features.protect.steps.preparation.inventory import Inventory, read_inventory, read_platform
from hasys.features.protect.steps.preparation.package_choice import choose_packages, list_unrelated, split_name
from hasys.features.protect.workflow.preparation import list_replicated_paths
from hasys.model.difference_rules import COMMIT_SUFFIX, USER_LOOKUP
from hasys.model.preparation import Needs
from hasys.model.protected_paths import check_replicable_path, is_within
from hasys.resources.registry import implementation_of
from hasys.util import systemd
from hasys.util.files import read_or_empty
from hasys.v1 import objects_pb2 as pb

_PATH_KINDS = ("file", "directory", "program", "library")
CRON_FILE = re.compile(r"/etc/cron\.\w+/[^./][^/]*")
_LOCALE_PACKAGE = re.compile(r"locales(-all)?|glibc-(langpack-\w+|all-langpacks)")
_LANGUAGE_TREES = {
    "python": ("/usr/local/lib*/python3*/*-packages",),
    "perl": ("/usr/local/share/perl*", "/usr/local/lib*/perl5", "/usr/local/lib/*/perl"),
    "ruby": ("/var/lib/gems", "/usr/local/share/gems"),
    "nodejs": ("/usr/local/lib/node_modules",),
}
"""Where each language's own installer puts modules for the whole machine."""
_SYSTEM_IDS = range(1, 1000)
_ACL_USER, _ACL_GROUP = 2, 8

_Names = Mapping[str, list[str]]
"""The names in the comparison's keys, by kind."""


def survey(config: NodeConfig, needs: Needs, objects: Sequence[pb.Object], learned: Iterable[str] = ()) -> Blueprint:
    """Return the blueprint of a group. ``objects`` are the groups, resources and monitors of the cluster.

    ``learned`` has the keys that other nodes have discovered, for a group that does not run here.
    """
    own = [obj for obj in objects if group_of(obj) == needs.group]
    needs, managed = _add_resources(needs, own), list_replicated_paths(objects)
    requirements = _build_requirements(needs, own)
    needs = replace(needs, units=tuple(dict.fromkeys(requirements.units)), jobs=requirements.jobs)
    request = GroupRequest(requirements, tuple(learned), reads_replicas=True, finds_releases=True)
    requests = {needs.group: request, "": GroupRequest(Requirements(managed_paths=managed))}
    found = Collector(Machine(), ()).collect(requests, b"")[needs.group]
    present = (key for key in request.keys if key in found.facts and found.facts[key].attributes)
    discovered = {**{key: not key.startswith(("package:", "mount:")) for key in present}, **found.discovered}
    keys = [key for key, is_required in discovered.items() if is_required and key not in needs.accepted]
    names, differing = _split_keys([*keys, *needs.differences]), _split_keys(needs.differences)

    examiner, inventory = open_examiner(config, managed), read_inventory()
    accepted_units = (read_unit(examiner.machine, unit) for unit in _split_keys(needs.accepted)["unit"])
    kept = (*(path for unit in accepted_units for path in unit.files), *_find_kept_certificates(needs, found.facts))
    needs = replace(needs, skipped=(*needs.skipped, *kept))
    excluded = (*managed, *needs.replicated, *needs.skipped, *needs.databases, *list_own_paths(config))
    if not inventory.system:  # With an unknown package manager, the whole operating system would look unpackaged.
        excluded += tuple(path for path in glob.glob("/usr/*") if path != "/usr/local")
    files = FileSurvey(Files(examiner, (*excluded, "/tmp", "/var/tmp")), inventory)  # noqa: S108  # Only compared.
    mirrored = _add_paths(files, needs, names, examiner.machine)
    _add_software(files, names["software"], SoftwareSearch(examiner.machine, examiner.packages))
    for name in names["version"]:
        if name.endswith(COMMIT_SUFFIX) and (root := read_release(examiner.machine, name).tree):
            files.add_checkout(root)
    # The content of a mount is not surveyed, so the Standby must not take its own files there for leftovers.
    mounts = (
        point
        for point in examiner.machine.mounts
        if any(is_within(os.path.dirname(point), path) for path in files.programs)
    )
    needs = replace(needs, skipped=(*needs.skipped, *mounts))
    for path in (*differing["file"], *differing["program"], *differing["library"]):
        files.add_exactly(path)
    databases = {name: database for name in needs.databases if (database := describe_database(name, files))}
    used = {*needs.packages, *_split_keys(discovered)["package"]}
    if names["locale"]:
        used.update(name for name in inventory.packages if _LOCALE_PACKAGE.fullmatch(name))
    needs_directory = USER_LOOKUP in keys or (
        USER_LOOKUP not in needs.accepted and _has_directory_owners(files, examiner.machine)
    )
    if needs_directory:
        used.update(directory_service.add_client(files, examiner.machine, needs.units))
    software = _describe_software(inventory, files, needs, names["package"], used)
    cron_files = (path for paths in software.cron_files.values() for path in paths)
    edited = (path for path in cron_files if not examiner.packages.matches_package(path))
    needs = replace(needs, skipped=(*needs.skipped, *edited))  # The edit may have turned the job off.
    described = _describe_accounts(files, needs, names, (differing if own else names)["password"])
    image_ids, image_contents = images.identify({*needs.images, *names["image"]})
    return Blueprint(
        needs,
        software,
        accounts=described,
        taken_ids=tuple({*(user.pw_uid for user in pwd.getpwall()), *(group.gr_gid for group in grp.getgrall())}),
        entries=files.list_entries(),
        mirrored=tuple(mirrored),
        programs=tuple(sorted(files.programs)),
        optional=tuple(
            sorted(path for path in files.optional if not any(is_within(item, path) for item in files.programs))
        ),
        alternatives=files.alternatives,
        settings={key: dict(found.facts[key].attributes) for key in keys if machine_settings.is_setting(key)},
        databases=databases,
        images=image_ids,
        image_contents=image_contents,
        managed_paths=managed,
        managed_units=tuple(obj.systemd_unit.spec.unit for obj in objects if obj.HasField("systemd_unit")),
        busy_nodes=tuple({obj.group.status.assignment.node for obj in objects}),
        user_lookup=tuple(user_lookup.describe(examiner.machine)) if needs_directory else (),
        serves_directory=user_lookup.is_served_here(examiner.machine, needs.units),
    )


def _has_directory_owners(files: FileSurvey, machine: Machine) -> bool:
    """Return whether replicated files belong to accounts of a directory service. An ID without a name does not."""
    owners = [("passwd", machine.user_name(uid)) for uid in files.uids]
    owners += (("group", machine.group_name(gid)) for gid in files.gids)
    return any(not name.isdecimal() and user_lookup.is_directory_account(machine, kind, name) for kind, name in owners)


def _split_keys(keys: Iterable[str]) -> _Names:
    names = defaultdict(list)
    for kind, _, name in (key.partition(":") for key in keys):
        names[kind].append(name)
    return names


def _add_resources(needs: Needs, own: Sequence[pb.Object]) -> Needs:
    accepted = _split_keys(needs.accepted)
    kept = [path for kind in _PATH_KINDS for path in accepted[kind]]
    for path in accepted["software"]:
        kept += [file.path for file in list_files(path)] if path.endswith(DIST_INFO) else [path]
    local = (path for obj in own for path in obj.group.spec.local_paths)
    kept += (path for path in local if not any(is_within(key.partition(":")[2], path) for key in needs.differences))
    tools = ["restic" for obj in own if obj.group.spec.backup.repository]
    tools += ("pgbackrest" for obj in own if obj.postgresql.spec.backup.stanza)
    return replace(
        needs,
        packages=(*needs.packages, *tools),
        replicated=(*needs.replicated, *list_replicated_paths(own)),
        databases=(*needs.databases, *(obj.postgresql.spec.cluster for obj in own if obj.HasField("postgresql"))),
        skipped=(*needs.skipped, *kept, *map(os.path.realpath, kept)),
    )


def _find_kept_certificates(needs: Needs, facts: Mapping[str, Fact]) -> list[str]:
    """After a failover, the Standby can have the newer certificate. If one must be copied, all keys go with it."""
    secrets = {key for key, fact in facts.items() if fact.attributes.keys() & {"names", "secret"}}
    paths = _split_keys(secrets.intersection(needs.notable))["file"] if secrets.isdisjoint(needs.differences) else []
    return [*paths, *map(os.path.realpath, paths)]


def _build_requirements(needs: Needs, own: Sequence[pb.Object]) -> Requirements:
    programs = (path for path in needs.paths if os.path.isfile(path) and os.access(path, os.X_OK))
    total = Requirements(
        units=(*needs.units, *(os.path.basename(path) for path in needs.paths if path.endswith(".service"))),
        helpers=tuple(Invocation((path,)) for path in programs),
        users=needs.users,
        jobs=needs.jobs,
        cgroups=(f"hasys.*-{needs.source}/groups/{needs.group}",),
        managed_paths=needs.replicated,
        shares_files=any(map(os.path.isdir, needs.replicated)),
    )
    databases = (pb.PostgreSQL(spec=pb.PostgreSQLSpec(cluster=name)) for name in needs.databases)
    for resource in (*filter(None, map(unwrap_resource, own)), *databases):
        total += implementation_of(resource).requirements(resource)
    monitors = (obj.monitor.spec for obj in own)
    scripts = (spec.script for spec in monitors if spec.HasField("script") and not spec.nodes)
    has_database = any(unit.startswith("postgresql") for unit in total.units)
    return total + Requirements(helpers=tuple(map(Invocation.of, scripts)), uses_any_locale=has_database)


def _add_paths(files: FileSurvey, needs: Needs, names: _Names, machine: Machine) -> list[str]:
    """Add everything that the group is known to use, and return the directories that are mirrored."""
    mirrored = [
        path
        for path in names["directory"]
        if path.startswith(CONFIG_TREES)
        and not check_replicable_path(path)
        and any(is_within(file, path) for file in names["file"])
    ]
    for path in mirrored:
        files.add_tree(path)
    for unit in names["unit"]:
        for path in (*read_unit(machine, unit).files, f"/etc/init.d/{unit.removesuffix('.service')}"):
            if Path(path).parent.name not in ("service.d", "socket.d", "timer.d"):  # These affect all units.
                files.add(path)
        if os.path.realpath(link := f"/etc/systemd/system/{unit}").endswith(f"/{unit}"):  # From 'systemctl link'.
            files.add(link)
        mirrored.append(f"/etc/systemd/system/{unit}.d")
    for kind in _PATH_KINDS:
        for path in names[kind]:
            files.add(path, is_program=kind == "program")
    for path in filter(machine.find_managed, names["link"]):  # If only the Standby has the link, it keeps it.
        files.add(path)
    for path in needs.paths:
        files.add(path, is_program=os.path.isfile(path) and os.access(path, os.X_OK))
        if path.startswith(CONFIG_TREES) and os.path.isdir(path) and not check_replicable_path(path):
            files.add_tree(path)
    uids, gids = set(files.uids), set(files.gids)
    for path in needs.replicated:
        files.add_replicated(path)
    if needs.images or names["image"]:  # The users of a container only happen to have the IDs of system accounts.
        files.uids -= set(_SYSTEM_IDS) - uids
        files.gids -= set(_SYSTEM_IDS) - gids
    for path in glob.glob("/etc/ld.so.conf.d/*.conf"):
        if set(os.fsdecode(read_or_empty(Path(path))).split()) & set(map(os.path.dirname, names["library"])):
            files.add_if_missing(path)
    return mirrored


def _add_software(files: FileSurvey, paths: Iterable[str], search: SoftwareSearch) -> None:
    """Add the unpackaged programs, and the modules that their languages have for the whole machine."""
    for language in sorted({split_name(name)[0] for name in files.applications} & _LANGUAGE_TREES.keys()):
        for root in (root for pattern in _LANGUAGE_TREES[language] for root in sorted(glob.glob(pattern))):
            if language == "python":
                for path in search.list_distributions(root):
                    files.add_other_software(path)
            elif language == "nodejs":
                for path in (f"{root}/{name}" for name in search.list_npm_packages(root)):
                    files.add_other_software(path)
            elif glob.glob(f"{root}/*/*"):
                files.add_tree(root)
    for path in paths:  # These come last, so that they claim the directories that several distributions share.
        files.add_software(path)


def _describe_software(
    inventory: Inventory, files: FileSurvey, needs: Needs, required: Collection[str], used: set[str]
) -> Software:
    known = {name for name in inventory.packages if not name.startswith("hasys")}
    known -= set(_split_keys(needs.accepted)["package"])
    hosts = {*required, *files.applications} & known
    for name in sorted(hosts - inventory.system):
        # A service outside the group, such as a mail server, keeps the settings that it has on the Standby.
        if name in required or not package_units.has_daemon(inventory, name):
            files.add_configuration_of(name, is_required=True)
    used = (used | hosts | files.packages) & known
    # No process and no setting shows that an application sends mail through the machine's mail server.
    mailers = inventory.owners_of(os.path.realpath("/usr/sbin/sendmail"))
    is_application = len(needs.units) + len(needs.databases) > 1 and bool(needs.replicated)
    chosen = choose_packages(inventory, hosts, (*used, *(mailers if is_application else ()))) & known
    own = sorted(chosen - inventory.system)
    daemons = {inventory.packages[name].source for name in own if package_units.has_daemon(inventory, name)}
    daemons -= {inventory.packages[name].source for name in known.intersection((*required, *mailers))}
    configured = [name for name in own if inventory.packages[name].source not in daemons]
    for name in configured:
        files.add_configuration_of(name, is_required=False)
    sources = {inventory.packages[name].source for name in chosen}
    siblings = inventory.with_dependencies(name for name in known if inventory.packages[name].source in sources)
    active = tuple(systemd.list_active_services())
    return Software(
        read_platform(),
        packages=tuple(inventory.packages[name] for name in sorted(siblings & known)),
        principal=tuple(sorted(known.intersection(required))),
        used=(*sorted(hosts), *sorted(used - hosts)),
        wanted=tuple(own),
        unrelated=tuple(list_unrelated(inventory, chosen, package_units.list_applications(active))),
        answers=apt.read_answers(own, configured),
        cron_files={name: _list_cron_files(inventory, name) for name in own},
        enabled_units=package_units.find_enabled(inventory, chosen),
        active_services=active,
    )


def _list_cron_files(inventory: Inventory, name: str) -> tuple[str, ...]:
    generated = [path] if os.path.exists(path := f"/etc/cron.d/{name}") else []  # By the package's script, with ucf.
    return tuple(dict.fromkeys((*filter(CRON_FILE.fullmatch, inventory.files_of(name)), *generated)))


def _describe_accounts(files: FileSurvey, needs: Needs, names: _Names, passwords: list[str]) -> tuple[Account, ...]:
    """Return the accounts, and add the directories that they need on each node."""
    lookup, uids, gids = Accounts(), set(files.uids), set(files.gids)
    acls = (value for entry in files.entries.values() for name, value in entry.xattrs.items() if "posix_acl" in name)
    for tag, _, number in (item for acl in set(acls) for item in struct.iter_unpack("<HHI", bytes.fromhex(acl)[4:])):
        if tag in (_ACL_USER, _ACL_GROUP):
            (uids if tag == _ACL_USER else gids).add(number)
    fixed_users = {*needs.users, *names["uid"], *map(lookup.user_name, uids)}
    fixed_groups = {*needs.groups, *names["gid"], *map(lookup.group_name, gids)}
    users = {*fixed_users, *names["user"], *names["password"]} - {"root"}
    for name in sorted(users):
        with suppress(KeyError):
            _add_directories_of(files, pwd.getpwnam(name))
    users.update(entry.user for entry in files.entries.values())
    groups = {*fixed_groups, *names["group"], *(entry.group for entry in files.entries.values())}
    accepted = _split_keys(needs.accepted)
    fixed = {"user": fixed_users - set(accepted["uid"]), "group": fixed_groups - set(accepted["gid"])}
    return tuple(
        replace(
            account,
            needs_same_id=account.name in fixed[account.kind],
            shares_password=account.name in passwords,
            home_mode=_read_home_mode(account),
        )
        for account in accounts.describe_accounts(users, groups)
        if account.name not in accepted[account.kind]
    )


def _read_home_mode(user: Account) -> int:
    with suppress(OSError):
        if stat.S_ISDIR((info := os.lstat(user.home)).st_mode) and info.st_uid == user.id:
            return stat.S_IMODE(info.st_mode)
    return 0


def _add_directories_of(files: FileSurvey, user: pwd.struct_passwd) -> None:
    """A package often creates the directories of its user only together with the user, who now exists before it."""
    if os.path.isdir(user.pw_dir):
        files.add_if_missing(user.pw_dir)
    files.add(user.pw_shell)
    for pattern in ("/var/log/*", "/var/log/*/*/", "/var/cache/*/", "/var/cache/*/*/"):
        for path in glob.glob(pattern):
            with suppress(OSError):
                info = os.lstat(path := path.rstrip("/"))
                if info.st_uid == user.pw_uid and (os.path.isdir(path) or path.endswith(".log")):
                    files.add_if_missing(path, is_empty=True)
    for path in glob.glob("/etc/tmpfiles.d/*.conf"):
        if user.pw_name.encode() in read_or_empty(Path(path)).split():
            files.add_if_missing(path)
