"""Describe and install what a group needs besides its blueprint: its jobs, its keys and PostgreSQL's settings."""

import glob
import grp
import os
import pwd
import re
import stat
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path

from hasys.api.schema.kinds import resource_kind, unwrap_resource
from hasys.config import NodeConfig
from hasys.config.state.quarantine import Origin, Quarantine, disk_usage
from hasys.features.backups.steps.kit.layout import GroupSetup, SettingsFile
from hasys.features.protect.steps.preparation.entries import open_examiner
from hasys.features.protect.steps.services.job_steps import open_job_files
from hasys.features.protect.steps.services.takeover import read_socket_units, take_over
from hasys.features.protect.workflow.preparation import list_replicated_paths
from hasys.features.protect.workflow.unprotect import read_boot_units
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.model.protected_paths import is_within
from hasys.model.service_protection import Takeover
from hasys.resources.driver import PermanentError, TemporaryError
from hasys.resources.postgresql.configuration import local_files, merging
from hasys.resources.postgresql.configuration.file_set import AUTO, ConfigFile, FileKind, FileSet
from hasys.resources.postgresql.local_instance_discovery import find_cluster
from hasys.resources.postgresql.settings import ManagedConfig
from hasys.resources.scheduled_jobs.definitions import export_definitions, install_definitions
from hasys.util import commands
from hasys.util.files import MAX_TEXT_BYTES, read_or_empty, read_regular, replace_file
from hasys.workflows.group_settings import layout as layouts
from hasys.workflows.group_settings.layout import Layout

_PGBACKREST_FILES = ("/etc/pgbackrest.conf", "/etc/pgbackrest/pgbackrest.conf", "/etc/pgbackrest/conf.d/*.conf")
_PGBACKREST_REFERENCE = re.compile(r"^repo[\w-]+-file\s*=\s*(/\S+)", re.MULTILINE)


def describe_setup(config: NodeConfig, group: str, own: Layout) -> GroupSetup:
    """Return the setup of a group as it is on this node. Raises ``HasysError`` and ``OSError``."""
    boot_units, replicated = read_boot_units(list(own.values())), list_replicated_paths(own.values())
    units = reversed(layouts.added_units({}, own))
    named = (path for path in _list_named_files(own) if not any(is_within(path, root) for root in replicated))
    jobs = []
    if any(obj.HasField("scheduled_jobs") for obj in own.values()):
        with open_job_files(config, group) as files:
            jobs = export_definitions(files)
    return GroupSetup(
        tuple(Takeover(unit, tuple(read_socket_units(unit)), (), boot_units.get(unit, ())) for unit in units),
        tuple(jobs),
        {path: _read_file(Path(path)) for path in named if os.path.isfile(path)},
        {spec.cluster: _read_database_settings(config, spec.cluster) for spec in layouts.databases(own).values()},
    )


def _list_named_files(own: Layout) -> Iterator[str]:
    for resource in filter(None, map(unwrap_resource, own.values())):
        yield from resource_kind(resource).credential_files(resource)
    for backup in (spec.backup for spec in layouts.databases(own).values()):
        defaults = _PGBACKREST_FILES if backup.stanza and not backup.repository else ()
        for path in [backup.config] if backup.config else (path for item in defaults for path in glob.glob(item)):
            yield from (path, *_PGBACKREST_REFERENCE.findall(os.fsdecode(read_or_empty(Path(path), MAX_TEXT_BYTES))))


def _read_file(file: Path) -> SettingsFile:
    return SettingsFile(os.fsdecode(read_regular(file)), stat.S_IMODE(file.stat().st_mode), file.owner(), file.group())


def _open_settings(config: NodeConfig, name: str) -> ManagedConfig:
    """Only the user's files are of interest, so the settings of a role are read from a file that does not exist."""
    try:
        return ManagedConfig(find_cluster(name), config.run_dir / "kit" / "role.conf", node=config.name)
    except (PermanentError, TemporaryError) as error:
        raise Refused(str(error)) from None


def _check_complete(file_set: FileSet) -> FileSet:
    """Refuse a set with a file that was not read, which would pass for a missing one."""
    if file_set.error:
        raise Refused(file_set.error)
    return file_set


def _read_database_settings(config: NodeConfig, cluster: str) -> dict[str, SettingsFile]:
    """The settings of ``ALTER SYSTEM`` are part of the database's own backup."""
    files = _check_complete(local_files.take_snapshot(_open_settings(config, cluster)).file_set).files
    return {
        name: SettingsFile(item.text, item.mode, "root" * item.has_root_owner, "root" * item.has_root_group, item.kind)
        for name, item in files.items()
        if name != AUTO
    }


def install_setup(config: NodeConfig, group: str, setup: GroupSetup, directories: Iterable[str]) -> None:
    """Make a prepared node ready for a group. Its units end up stopped and disabled, and its jobs behind their gate."""
    for request in setup.takeovers:
        take_over(request)
    for directory in directories:
        Path(directory).mkdir(parents=True, exist_ok=True)
    if setup.jobs:
        with open_job_files(config, group) as files:
            install_definitions(files, list(setup.jobs))
    for path, file in setup.named_files.items():
        # An administrator may have put newer credentials there.
        if not os.path.lexists(path) or open_examiner(config, ()).packages.matches_package(path):
            Path(path).parent.mkdir(mode=0o755, parents=True, exist_ok=True)
            owner = pwd.getpwnam(file.user).pw_uid, grp.getgrnam(file.group).gr_gid
            replace_file(Path(path), os.fsencode(file.text), file.mode, owner=owner, policy_label=True)
    for cluster, saved in setup.database_settings.items():
        _install_database_settings(config, group, cluster, saved)


def _install_database_settings(config: NodeConfig, group: str, cluster: str, saved: Mapping[str, SettingsFile]) -> None:
    """As on a standby, the server keeps its own paths and addresses."""
    settings = _open_settings(config, cluster)
    own, layout = _check_complete(local_files.take_snapshot(settings).file_set), local_files.layout_of(settings)
    files = {name: file for name, file in own.files.items() if name == AUTO}
    for name, file in saved.items():
        files[name] = ConfigFile(FileKind(file.kind), file.text, file.mode, bool(file.user), bool(file.group))
    merged = merging.merge(layout, files, own, ())
    _check_complete(merged.file_set)
    changed = (name for name, file in merged.file_set.files.items() if own.files.get(name) != file)
    keep_previous(config, group, [str(layout.path_of(name)) for name in (*changed, *merged.removed)])
    local_files.write_merged(settings, own, merged)


def keep_previous(config: NodeConfig, group: str, paths: Iterable[str]) -> str:
    """Copy files that a restore is about to replace to the quarantine, and return the entry's ID, if any."""
    if not (present := [path for path in paths if os.path.lexists(path)]):
        return ""
    reason = msg("kit.quarantine_reason", "a restore replaced them with the files of a backup")
    origin = Origin("Group", group, group, os.path.commonpath(present), reason)
    quarantine = Quarantine(config.quarantine_index_dir)
    entry = quarantine.begin(origin, config.data_dir / "replaced-files", sum(disk_usage(Path(p)) for p in present))
    # One process and one sync for all files, because ransomware leaves thousands.
    copy = ("cp", "--archive", "--reflink=auto", "--parents", "--backup=numbered", f"-t{entry.location}", "--")
    names = b"".join(os.fsencode(path.lstrip("/")) + b"\0" for path in present)
    commands.run(("xargs", "--null", *copy), stdin=names, cwd="/", timeout=commands.UNTIL_STALLED)
    return quarantine.mark_entry_complete(entry).id
