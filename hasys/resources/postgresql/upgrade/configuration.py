"""Copy the configuration of the old instance to the new one, and adapt it to the new paths and the new version."""

import os
import re
import shutil
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

from hasys.model.coded_messages import msg
from hasys.resources.driver import PermanentError
from hasys.resources.postgresql.atomic_file_io import read_file, rewrite_keeping_permissions, write_file
from hasys.resources.postgresql.configuration.sharing_state import SharingState, read_state, write_state
from hasys.resources.postgresql.data_directories import SERVER_DIRECTORIES
from hasys.resources.postgresql.local_instance_discovery import MANAGED_CONFIG_NAME, PostgresCluster
from hasys.resources.postgresql.settings import ManagedConfig
from hasys.resources.postgresql.upgrade.locations import Locations
from hasys.resources.postgresql.upgrade.tools import ToolFailed, Workspace
from hasys.util.files import is_directory, is_regular_file, path_exists

AUTO_CONF = "postgresql.auto.conf"
_SERVER_FILES = re.compile(
    rf"{SERVER_DIRECTORIES}|PG_VERSION|postmaster\.\w+|\w+\.signal|(backup_label|tablespace_map)(\.old)?"
    r"|backup_manifest|current_logfiles|lost\+found|pgsql_tmp\.hasys|hasys\.stanzas"
)
"""The entries at the top level of a data directory that belong to the server of one version."""
_UNKNOWN_PARAMETER = re.compile(r'unrecognized configuration parameter "([^"]+)" in file "([^"]+)" line (\d+)')
_INSTANCE_NAME_SETTING = re.compile(r"^[ \t]*(cluster_name|external_pid_file|stats_temp_directory)\b.*", re.M)
"""The settings in which Debian mentions the name of the instance, as in ``15/main`` or ``15-main.pid``."""


def is_server_file(name: str) -> bool:
    """Return whether an entry at the top level of a data directory belongs to the server and not to the user."""
    return _SERVER_FILES.fullmatch(name) is not None


async def carry_over(work: Workspace, new: Locations, bin_dir: Path) -> list[str]:
    """Give the new instance the configuration of the old one. Return a note for each setting that had to be disabled.

    Raise ``PermanentError`` if the new version rejects the result.
    """
    old, notes = work.context.cluster, []
    await old.threads.run(copy_files, old, new)
    await old.threads.run(_include_node_file, work.context.settings, new)
    query = (bin_dir / "postgres", "-D", new.config_dir, "-C", "data_directory")
    for _ in range(2):  # PostgreSQL reads postgresql.auto.conf only if the other files are valid.
        try:
            output = await work.run(*query)
            break
        except ToolFailed as error:
            if not (disabled := await old.threads.run(disable_unknown_settings, error.output, old.user, new)):
                raise
            notes += disabled
    else:
        output = await work.run(*query)
    if Path(actual := output.splitlines()[-1]) != new.data:
        raise PermanentError(
            msg(
                "major_upgrade.data_directory_fixed",
                "the new instance would use the data directory {path}; set data_directory only in {config}, and write "
                "its value as {old}",
                path=actual,
                config=old.config,
                old=old.data,
            )
        )
    return notes


def copy_files(old: PostgresCluster, new: Locations) -> None:
    """Copy the user's files, with their owners and modes. Paths in ``*.conf`` files then lead to the new instance."""
    if old.is_debian_layout:
        _copy_attributes(old.config.parent, new.config_dir)
    for source, target in _files_to_copy(old, new):
        # A link that root did not create could lead to a file that the server's user must not read.
        is_kept_link = source.is_symlink() and not (source.lstat().st_uid == 0 and source.suffix == ".conf")
        if is_directory(source) and not source.is_symlink():
            target.mkdir(exist_ok=True)
            _copy_attributes(source, target)
            continue
        target.unlink(missing_ok=True)
        if is_kept_link:
            target.symlink_to(source.readlink())
            os.lchown(target, source.lstat().st_uid, source.lstat().st_gid)
        elif is_regular_file(source):
            shutil.copyfile(source, target)
            _copy_attributes(source, target)
            if source.suffix == ".conf":
                rewrite_keeping_permissions(target, with_new_paths(read_file(target), old, new), old.user)


def carry_over_hidden_settings(old: PostgresCluster, new: Locations, password: str) -> None:
    """Let the new primary publish the ``ALTER SYSTEM`` settings that its node overrides, which its files lack."""
    state = read_state(old, password)
    if state.hidden:
        write_state(replace(old, data=new.data), password, SharingState(state.publication, state.hidden))


def _include_node_file(settings: ManagedConfig, new: Locations) -> None:
    """Make the new instance read this node's overrides even before hasys writes its own settings at the first start."""
    old = settings.cluster
    if path_exists(settings.node_file):
        file = new.config_dir / settings.persistent_file.relative_to(old.config.parent)
        name = os.path.relpath(new.config_dir / settings.node_file.name, file.parent)
        write_file(file, f"include_if_exists = '{name}'\n", old.user, 0o640)


def with_new_paths(text: str, old: PostgresCluster, new: Locations) -> str:
    """Return a configuration in which the directories and the name of the old instance are those of the new one."""
    directories = {str(old.config.parent): str(new.config_dir), str(old.data): str(new.data)}
    alternatives = "|".join(map(re.escape, sorted(directories, key=len, reverse=True)))
    text = re.sub(rf"(?<![\w./-])({alternatives})(?![\w.-])", lambda found: directories[found[1]], text)
    if not old.is_debian_layout:
        return text
    instance = re.compile(rf"\b{old.version}([/-]{re.escape(old.config.parent.name)})\b")
    return _INSTANCE_NAME_SETTING.sub(lambda line: instance.sub(rf"{new.version}\1", line[0]), text)


def disable_unknown_settings(server_output: str, user: str, new: Locations) -> list[str]:
    """Comment out the lines of the new instance's files that its server does not recognize, and describe each."""
    notes = []
    for name, path, number in _UNKNOWN_PARAMETER.findall(server_output):
        file = Path(os.path.normpath(path))
        if file.resolve() != file.parent.resolve() / file.name or not any(
            file.resolve().is_relative_to(directory.resolve()) for directory in (new.config_dir, new.data)
        ):
            continue  # The old instance reads the same file.
        lines = read_file(file).split("\n")
        lines[int(number) - 1] = f"# Not a setting of PostgreSQL {new.version}: {lines[int(number) - 1]}"
        rewrite_keeping_permissions(file, "\n".join(lines), user)
        notes.append(
            msg(
                "major_upgrade.setting_disabled",
                "PostgreSQL {version} has no setting {name}, so the new {file} has it commented out",
                version=new.version,
                name=name,
                file=file.name,
            )
        )
    return notes


def _files_to_copy(old: PostgresCluster, new: Locations) -> Iterator[tuple[Path, Path]]:
    """Yield each source with its target, a directory before its contents."""
    if old.is_debian_layout:
        yield from _walk(sorted(old.config.parent.iterdir()), new.config_dir)
    entries = [entry for entry in sorted(old.data.iterdir()) if not is_server_file(entry.name)]
    # Other directories in the data directory hold the logs, or the state of an extension for one version.
    yield from _walk([entry for entry in entries if not is_directory(entry) or _has_configuration(entry)], new.data)


def _walk(sources: list[Path], directory: Path) -> Iterator[tuple[Path, Path]]:
    for source in sources:
        if source.name != MANAGED_CONFIG_NAME:  # hasys writes it at each start.
            yield source, directory / source.name
            if is_directory(source) and not source.is_symlink():
                yield from _walk(sorted(source.iterdir()), directory / source.name)


def _has_configuration(directory: Path) -> bool:
    return directory.name.endswith(".d") or any(
        file.suffix in (".conf", ".crt", ".key", ".pem") for file in directory.rglob("*")
    )


def _copy_attributes(source: Path, target: Path) -> None:
    status = source.stat()
    os.chown(target, status.st_uid, status.st_gid)
    target.chmod(status.st_mode & 0o777)
