"""Replace this node's configuration files with those of a publication. Every function blocks."""

from dataclasses import replace

from hasys.model.coded_messages import msg
from hasys.resources.driver import PermanentError
from hasys.resources.postgresql.configuration import local_files, merging
from hasys.resources.postgresql.configuration.file_set import AUTO, HBA, IDENT, MAIN, ConfigFile, FileKind, Files
from hasys.resources.postgresql.configuration.local_files import Snapshot
from hasys.resources.postgresql.configuration.publication import Publication
from hasys.resources.postgresql.configuration.sharing_state import SharingState
from hasys.resources.postgresql.configuration.syntax import last_values, split_lines, with_values
from hasys.resources.postgresql.configuration.validation import find_settings_error
from hasys.resources.postgresql.quarantine_writer import QuarantineWriter
from hasys.resources.postgresql.settings import ManagedConfig


def auto_values(files: Files) -> dict[str, str]:
    """Return the values that were set with ``ALTER SYSTEM``."""
    return last_values(split_lines(files[AUTO].text)) if AUTO in files else {}


def hidden_settings(publication: Publication, snapshot: Snapshot) -> tuple[str, ...]:
    """Return the settings from ``ALTER SYSTEM`` that this node overrides."""
    return tuple(sorted(auto_values(publication.files).keys() & snapshot.node_overrides.keys()))


def is_edited(settings: ManagedConfig, snapshot: Snapshot, state: SharingState) -> bool:
    """Return whether someone has changed this node's files since it installed or published them."""
    ignored = {*settings.forced_names(in_any_role=True), *state.hidden}
    published = state.publication.files if state.publication is not None else {}
    return merging.shared_content(snapshot.file_set.files, ignored) != merging.shared_content(published, ignored)


def install(
    settings: ManagedConfig, writer: QuarantineWriter, publication: Publication, state: SharingState
) -> tuple[SharingState, bool]:
    """Install the files, and return the new state and whether the server must reload.

    Files whose content the primary has never had are quarantined first. Raise ``PermanentError``, before any file is
    changed, if the server could not start with the result. Raise ``OSError`` on failure.
    """
    snapshot, layout = local_files.take_snapshot(settings), local_files.layout_of(settings)
    own, masked = snapshot.file_set, {*settings.forced_names(), *snapshot.node_overrides}
    if own.error:  # A file that was not read would be replaced without a copy in the quarantine.
        raise PermanentError(own.error)
    if MAIN not in own.files:  # Without it, the node's own paths and addresses would be lost.
        raise PermanentError(msg("postgresql_config.unreadable", "cannot read {path}", path=layout.path_of(MAIN)))
    merged = merging.merge(layout, publication.files, own, masked)
    if merged.file_set.error:
        raise PermanentError(merged.file_set.error)
    new_state = SharingState(publication, hidden_settings(publication, snapshot))
    files = merged.file_set.files
    if not merged.removed and _texts(files) == _texts(own.files):
        return new_state, False
    if error := find_settings_error(settings, local_files.effective_lines(merged.file_set, snapshot.node_text)):
        raise PermanentError(error)
    source = local_files.DiskSource(settings)  # A file may exist here although nothing includes it yet.
    present = {name: found for name, file in files.items() if (found := source.read(name, file.kind)) is not None}
    present |= {name: own.files[name] for name in merged.removed}
    previous = state.publication
    superseded = previous.files if previous is not None and publication.includes(previous) else {}
    ignored = {*settings.forced_names(in_any_role=True), *state.hidden}
    unique = merging.find_unique_files(present, publication.files, superseded, ignored)
    # Leaving out an overridden setting of the publication loses nothing.
    if AUTO in unique and auto_values(present).items() <= auto_values(publication.files).items():
        unique.remove(AUTO)
    if unique:
        reason = msg(
            "postgresql_config.quarantined",
            "its {files} differed from the configuration of {node}",
            files=", ".join(unique),
            node=publication.node,
        )
        writer = replace(writer, is_expected=previous is None)
        writer.save_texts(layout.directory, reason, {name: present[name].text for name in unique})
    return new_state, local_files.write_merged(settings, own, merged)


def _texts(files: Files) -> dict[str, str]:
    return {name: file.text for name, file in files.items()}


def files_to_publish(settings: ManagedConfig, snapshot: Snapshot, state: SharingState) -> dict[str, ConfigFile]:
    """Return the primary's files, including the settings from ``ALTER SYSTEM`` that only this node overrides."""
    files = dict(snapshot.file_set.files)
    for name, kind in ((AUTO, FileKind.SETTINGS), (HBA, FileKind.HBA), (IDENT, FileKind.IDENT)):
        files.setdefault(name, ConfigFile(kind, "", 0o600))
    published, present = auto_values(state.publication.files) if state.publication else {}, auto_values(files)
    changes: dict[str, str | None] = {
        name: published[name] for name in state.hidden if name in published and name not in present
    }
    changes |= dict.fromkeys(settings.forced_names())
    files[AUTO] = replace(files[AUTO], text=with_values(files[AUTO].text, changes))
    return files


def apply_node_overrides(settings: ManagedConfig, snapshot: Snapshot, state: SharingState) -> tuple[SharingState, bool]:
    """On the primary, hide the published ``ALTER SYSTEM`` settings that the node overrides, and restore the others.

    Return the new state and whether the server must reload.
    """
    assert state.publication is not None
    hidden, published = hidden_settings(state.publication, snapshot), auto_values(state.publication.files)
    own = snapshot.file_set.files
    changes: dict[str, str | None] = {name: None for name in hidden if name in auto_values(own)}
    changes |= {name: published[name] for name in state.hidden if name in published and name not in hidden}
    if changes and not snapshot.is_current():  # The next call sees the newer files.
        return state, False
    if changes:
        text = own[AUTO].text if AUTO in own else ""
        settings.replace_user_text(settings.cluster.data / AUTO, with_values(text, changes))
    return replace(state, hidden=hidden), bool(changes)
