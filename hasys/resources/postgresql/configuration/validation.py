"""Check whether a server on this node could start with a configuration."""

import os
import re
from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path

from hasys.model.coded_messages import msg, program_output
from hasys.resources.postgresql.atomic_file_io import make_runtime_directory, write_file
from hasys.resources.postgresql.configuration.file_set import FileKind
from hasys.resources.postgresql.configuration.syntax import join_lines, last_values
from hasys.resources.postgresql.configuration.trial_start import find_start_error
from hasys.resources.postgresql.local_instance_discovery import (
    SETTING_TIMEOUT_SECONDS,
    PostgresCluster,
    setpriv_prefix,
)
from hasys.resources.postgresql.settings import ManagedConfig
from hasys.resources.postgresql.slots.files import read_states
from hasys.resources.postgresql.sql_session import Session
from hasys.util import commands
from hasys.util.files import is_regular_file, path_exists

_LIBRARY_SETTINGS = (
    "shared_preload_libraries",
    "session_preload_libraries",
    "local_preload_libraries",
    "archive_library",
)
_FILE_SETTINGS = ("ssl_ca_file", "ssl_crl_file", "ssl_dh_params_file")
"""The shared settings that name a file without which the server does not start."""
_LIBRARY_DIRECTORIES = ("lib", "lib/postgresql", "lib64/pgsql", "lib64", "lib/pgsql")
"""The places of ``$libdir``, relative to the parent of the program directory."""
_LIST_ITEM = re.compile(r'"[^"]*"|[^\s,][^,]*')
"""An element of a list. ``ALTER SYSTEM`` turns a list in single quotes into one element, which is a common mistake."""
_LOG_MESSAGE = re.compile(r"\b(?:LOG|FATAL):\s+(.*)")
_RULE_VIEWS = {FileKind.HBA: ("pg_hba_file_rules", 13), FileKind.IDENT: ("pg_ident_file_mappings", 15)}
"""The view that shows the errors in each kind of access file, and the first supported version that has it."""


def find_settings_error(settings: ManagedConfig, lines: Sequence[str]) -> str:
    """Return why the server could not start with these lines as its configuration, or "". The call blocks.

    Raise ``OSError`` if the check cannot be made.
    """
    return (
        _parse_with_server(settings, lines)
        or _find_missing_file(settings.cluster, last_values(lines))
        or find_start_error(settings, lines)
    )


def find_slot_conflict(settings: ManagedConfig, lines: Sequence[str]) -> str:
    """Return why a primary could not start with these lines because of its replication slots, or "". The call blocks.

    The restart of a standby does not reveal this, because a standby drops the slot copies that it cannot load.
    """
    slots = read_states(settings.cluster)
    logical = sorted(name for name, state in slots.items() if state.is_logical)
    if logical and _query_server(settings, lines, "wal_level").stdout.strip() in ("minimal", "replica"):
        return msg(
            "postgresql_config.slots_need_wal_level",
            "PostgreSQL cannot start with a wal_level below logical while the logical replication slots {names} "
            "exist; drop them first, or keep wal_level",
            names=", ".join(logical),
        )
    capacity = _query_server(settings, lines, "max_replication_slots").stdout.strip() if slots else ""
    if capacity.isdecimal() and int(capacity) < len(slots):
        return msg(
            "postgresql_config.slots_need_capacity",
            "PostgreSQL cannot start with a max_replication_slots below {count} while the replication slots {names} "
            "exist; drop some first, or choose a higher value",
            count=len(slots),
            names=", ".join(sorted(slots)),
        )
    return ""


def is_parameter(settings: ManagedConfig, name: str) -> bool:
    """Return whether PostgreSQL has a built-in parameter with this name. The call blocks."""
    return _query_server(settings, (), name).status == 0


def _query_server(settings: ManagedConfig, lines: Sequence[str], name: str) -> commands.Result:
    """Have PostgreSQL print the value that the parameter ``name`` has with these lines as its configuration."""
    cluster, directory = settings.cluster, settings.runtime_file.parent
    file = settings.runtime_file.with_suffix(f".check-{os.urandom(4).hex()}")
    make_runtime_directory(directory)
    write_file(file, join_lines(lines), cluster.user, durable=False)
    # With another data directory, the server does not also read the present postgresql.auto.conf.
    options = ["-c", f"config_file={file}", "-c", f"data_directory={directory}", "-c", "lc_messages=C"]
    argv = [*setpriv_prefix(cluster.user), cluster.program("postgres"), "-C", name, "-D", str(directory), *options]
    try:
        result = commands.run(
            argv, timeout=SETTING_TIMEOUT_SECONDS, check=False, environment=commands.MINIMAL_ENVIRONMENT, cwd="/"
        )
    finally:
        file.unlink(missing_ok=True)
    errors = re.sub(rf' in file "{re.escape(str(file))}" line \d+', "", result.stderr)
    return replace(result, stderr_bytes=errors.encode())


def _parse_with_server(settings: ManagedConfig, lines: Sequence[str]) -> str:
    result = _query_server(settings, lines, "port")
    if result.status == 0:
        return ""
    messages = [text for text in _LOG_MESSAGE.findall(result.stderr) if not text.startswith("skipping missing")]
    error = messages[0] if messages else result.stderr.strip()[-200:] or f"exit status {result.status}"
    return program_output(error)


def _find_missing_file(cluster: PostgresCluster, values: Mapping[str, str]) -> str:
    for name in _FILE_SETTINGS:
        if values.get(name) and not path_exists(cluster.data / values[name]):
            return msg(
                "postgresql_config.file_missing", "{name} names {path}, which is missing", name=name, path=values[name]
            )
    candidates = (cluster.bin_dir.parent / name for name in _LIBRARY_DIRECTORIES)
    directory = next((path for path in candidates if path_exists(path / "plpgsql.so")), None)
    if directory is None:
        return ""
    # Both lists can have thousands of items, so only existing directories are searched, once for each library.
    items = values.get("dynamic_library_path", "$libdir").replace("$libdir", str(directory)).split(":")
    directories = {os.path.realpath(path) for item in set(items) if os.path.isdir(path := cluster.data / item)}
    for name in _LIBRARY_SETTINGS:
        for library in dict.fromkeys(item.strip().strip('"') for item in _LIST_ITEM.findall(values.get(name, ""))):
            search_path = [""] if "/" in library else list(directories)
            if name == "local_preload_libraries" and "/" not in library:
                search_path = ["$libdir/plugins"]
            paths = (os.path.join(item, library).replace("$libdir", str(directory)) for item in search_path)
            if not any(is_regular_file(Path(cluster.data, path + suffix)) for path in paths for suffix in ("", ".so")):
                return msg(
                    "postgresql_config.library_missing", t"{name} needs the library {library}, which is not installed"
                )
    return ""


async def find_rule_errors(session: Session, version: int) -> dict[FileKind, str]:
    """Return the first error in pg_hba.conf and in pg_ident.conf as they are on disk. Raise ``QueryFailed``.

    PostgreSQL's own message is left out, because it may quote a part of a password.
    """
    errors = {}
    for kind, (view, first_version) in _RULE_VIEWS.items():
        query = f"select line_number from {view} where error is not null limit 1"  # noqa: S608  # A constant.
        if version >= first_version and (rows := await session.query(query)):
            errors[kind] = msg(
                "postgresql_config.rule_error",
                "pg_{kind}.conf has an error in line {line}, which 'select * from {view}' shows",
                kind=kind.value,
                line=rows[0][0],
                view=view,
            )
    return errors
