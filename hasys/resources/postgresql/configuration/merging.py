"""Combine the primary's configuration files with the lines that belong to one node. The module does no I/O."""

from collections.abc import Collection
from dataclasses import dataclass, replace

from hasys.resources.postgresql.configuration.file_set import (
    AUTO,
    MAIN,
    ConfigFile,
    FileKind,
    Files,
    FileSet,
    Layout,
    MemorySource,
    collect,
)
from hasys.resources.postgresql.configuration.syntax import (
    join_lines,
    last_values,
    parse_assignment,
    split_lines,
    with_values,
)

LOCATION_SETTINGS = frozenset(
    {"data_directory", "config_file", "hba_file", "ident_file", "external_pid_file", "port", "unix_socket_directories"}
)
"""The settings by which hasys finds a server."""
NODE_SETTINGS = LOCATION_SETTINGS | {
    "cluster_name",
    "ssl",
    "ssl_cert_file",
    "ssl_key_file",
    "ssl_passphrase_command",
    "primary_conninfo",
    "primary_slot_name",
    "recovery_min_apply_delay",
}
"""The settings that describe one machine, and that are therefore never shared."""
_GENERIC_ADDRESSES = {"*", "0.0.0.0", "::", "localhost", "127.0.0.1", "::1", ""}  # noqa: S104  # Never bound.


def is_node_setting(name: str, value: str) -> bool:
    """Return whether a value belongs to one node. ``listen_addresses`` does if it names a particular address."""
    if name == "listen_addresses":
        return not {address.strip() for address in value.split(",")} <= _GENERIC_ADDRESSES
    return name in NODE_SETTINGS


def _node_setting_name(line: str) -> str | None:
    item = parse_assignment(line)
    return item.name if item is not None and is_node_setting(item.name, item.value) else None


def node_values(lines: list[str]) -> dict[str, str]:
    """Return the effective values of these lines that belong to one node."""
    return {name: value for name, value in last_values(lines).items() if is_node_setting(name, value)}


def shared_content(files: Files, ignored: Collection[str] = ()) -> dict[str, list[str]]:
    """Return the lines of each file that are the same on all nodes. A file without such lines is left out.

    ``ALTER SYSTEM`` rewrites its file, so only the values count there, except for those that are ``ignored``.
    """
    content = {}
    for name, file in files.items():
        lines = [line for line in split_lines(file.text) if line.strip()]
        if file.kind is FileKind.SETTINGS:
            lines = [line for line in lines if _node_setting_name(line) is None]
        if name == AUTO:
            lines = [f"{key}={value}" for key, value in sorted(last_values(lines).items()) if key not in ignored]
        if lines:
            content[name] = lines
    return content


@dataclass(frozen=True, slots=True)
class MergeResult:
    """The files that a node must have."""

    file_set: FileSet
    removed: list[str]
    """The files that the primary lacks and that the server would otherwise still read."""


def merge(layout: Layout, shared: Files, own: FileSet, masked: Collection[str]) -> MergeResult:
    """Return the ``shared`` files with the node's own settings in place of the primary's.

    The ``masked`` settings are left out of postgresql.auto.conf, where they would override every other file.
    """
    files = {name: _with_node_lines(file, own.files.get(name)) for name, file in shared.items()}
    if AUTO in files:
        files[AUTO] = replace(files[AUTO], text=with_values(files[AUTO].text, dict.fromkeys(masked)))
    leftovers = {
        name: _with_node_lines(replace(file, text=""), file) for name, file in own.files.items() if name not in shared
    }
    result = collect(layout, MemorySource(files | leftovers))
    if result.error:
        return MergeResult(result, [])
    removed = [name for name, file in leftovers.items() if name in result.files and not file.text and name != AUTO]
    files = {name: file for name, file in result.files.items() if name not in removed}
    # The primary's files may no longer include the file that held a node's setting, or may override that setting.
    merged = last_values(result.lines)
    if lost := {name: value for name, value in node_values(own.lines).items() if merged.get(name) != value}:
        files[MAIN] = replace(files[MAIN], text=with_values(files[MAIN].text, dict(lost)))
    return MergeResult(collect(layout, MemorySource(files)), removed)


def _with_node_lines(shared: ConfigFile, own: ConfigFile | None) -> ConfigFile:
    """Put a node's own lines where the primary has its lines for the same settings, or else at the top."""
    if shared.kind is not FileKind.SETTINGS:
        return shared
    pending: dict[str, list[str]] = {}
    for line in split_lines(own.text) if own is not None else ():
        if (name := _node_setting_name(line)) is not None:
            pending.setdefault(name, []).append(line)
    lines: list[str] = []
    for line in split_lines(shared.text):
        item = parse_assignment(line)
        if _node_setting_name(line) is None:
            lines.append(line)
        if item is not None:  # A node's particular listen address must follow a shared wildcard.
            lines += pending.pop(item.name, [])
    return replace(shared, text=join_lines([*(line for group in pending.values() for line in group), *lines]))


def find_unique_files(own: Files, incoming: Files, superseded: Files, ignored: Collection[str]) -> list[str]:
    """Return the node's files whose content is neither the ``incoming`` one nor one that the primary has replaced."""
    known = [shared_content(files, ignored) for files in (incoming, superseded)]
    content = shared_content(own, ignored)
    return [name for name, lines in content.items() if all(other.get(name) != lines for other in known)]


def describe_changes(layout: Layout, before: Files, after: Files) -> list[str]:
    """Return the names of the changed parameters and of the other changed files. Values may be secret."""
    old_set, new_set = (collect(layout, MemorySource(files)) for files in (before, after))
    old, new = (
        {name: value for name, value in last_values(s.lines + s.auto_lines).items() if not is_node_setting(name, value)}
        for s in (old_set, new_set)
    )
    parameters = sorted(name for name in old.keys() | new.keys() if old.get(name) != new.get(name))
    old_content, new_content, files = shared_content(before), shared_content(after), {**before, **after}
    changed = sorted(name for name in files if old_content.get(name) != new_content.get(name))
    return parameters + [name for name in changed if not parameters or files[name].kind is not FileKind.SETTINGS]
