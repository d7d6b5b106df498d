"""Keep the configuration files of all replicas equal to those of the primary.

The primary publishes its files into the database whenever they change, and once more before a graceful stop. They thus
travel in the WAL, and a standby that has every commit also has every publication. A standby installs each publication
as it arrives, and the latest one before it starts or is promoted.

No error here may end a role. Errors appear in the status, and the next check tries again.
"""

import hashlib
import json
import logging
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager, suppress
from dataclasses import replace
from pathlib import Path

import anyio

from hasys.model.coded_messages import join_texts, msg
from hasys.model.errors import HasysError
from hasys.resources import disk_threads
from hasys.resources.disk_threads import DiskThreadPool
from hasys.resources.driver import PermanentError
from hasys.resources.postgresql import remote_primary_queries
from hasys.resources.postgresql.configuration import installation, local_files, merging, validation
from hasys.resources.postgresql.configuration.file_set import (
    AUTO,
    MAIN,
    ConfigFile,
    FileKind,
    Files,
    MemorySource,
    collect,
)
from hasys.resources.postgresql.configuration.local_files import Snapshot
from hasys.resources.postgresql.configuration.publication import (
    REMOVE_STATEMENT,
    STORED_TEXT_QUERY,
    Publication,
    store_statement,
)
from hasys.resources.postgresql.configuration.sharing_state import SharingState, read_state, write_state
from hasys.resources.postgresql.configuration.syntax import with_values
from hasys.resources.postgresql.interfaces import Peer, ReplicaState
from hasys.resources.postgresql.sql_session import Session
lazy from hasys.resources.postgresql.replica_context import ReplicaContext

log = logging.getLogger(__name__)

EDIT_GRACE_SECONDS = 30.0
"""The time for which a standby keeps an edit of its own. A tool may be about to make the same edit on the primary."""
RETRY_SECONDS = 5.0
"""The interval at which unusable files are checked again, because a missing library may have been installed."""
HANDOVER_TIMEOUT_SECONDS = 3.0
"""The longest time for which publishing may delay a stop, or installing a promotion."""
MAX_LISTED = 12
"""The number of changes that an event names."""
_STORED_QUERY = f"""
select left(text, 32), case when left(text, 32) <> $1 then text end from ({STORED_TEXT_QUERY}) as stored (text)
"""  # noqa: S608  # Only a constant is inserted.
"""A query for the random beginning of the stored text, and for all of it unless that beginning is known."""


class ConfigSharing:
    """Publishes or receives the configuration of one replica, according to its role."""

    def __init__(self, context: ReplicaContext) -> None:
        self._context = context
        self._threads = DiskThreadPool()  # A disk that hangs here must not hold up the calls of the role.
        self._lock = anyio.Lock()
        self.edit_lock = anyio.Lock()
        """Held while a command reads, checks and replaces a file, so that no other command overwrites its change."""
        self._state: SharingState | None = None
        self._snapshot: Snapshot | None = None
        self._last_path: Path | None = None
        """The path that :meth:`read_files` has accessed last."""
        self._stored: tuple[str, Publication | None] = "", None
        """The beginning of the text in the local database, and the publication in it."""
        self._handled: tuple[Snapshot, Publication | None, bool] | None = None
        """The files and the publication of the last check that left nothing to do, and whether it was the primary's."""
        self._retry_at = 0.0
        self._edited_at = 0.0
        """The time at which the present snapshot was taken."""
        self._confirmed: tuple[Publication | None, Peer | None] = None, None
        """The local publication that was last checked against a primary, and that primary."""
        self._must_catch_up = False
        self._node_values_before_clone: dict[str, str] = {}
        self._has_refused = False
        self.error = ""
        """The reason why this node's files and the shared configuration differ, if they do."""

    @property
    def is_enabled(self) -> bool:
        return self._context.get_spec().shared_config

    @property
    def revision(self) -> str:
        """The revision that this node last installed or published, or "" if it has none."""
        return self._state.publication.revision if self._state and self._state.publication else ""

    def report_end_of_refusal(self) -> None:
        """Record the all-clear of ``SettingsRefused`` once this node has no error left, whatever has ended it."""
        if self._has_refused and not self.error:
            self._has_refused = False
            self._context.record_event("ProblemResolved", "SettingsRefused")

    async def read_files(self) -> Snapshot:
        """Return this node's files. The same object is returned for as long as they are unchanged.

        Raise ``OSError`` on failure.
        """
        with anyio.CancelScope(deadline=self._threads.blocked_since + disk_threads.LONG_TIMEOUT_SECONDS):
            if self._snapshot is None or not await self._threads.run(self._snapshot.is_current, self._note_path):
                settings = self._context.settings
                self._snapshot = await self._threads.run(local_files.take_snapshot, settings, self._note_path)
                self._edited_at = anyio.current_time()
            return self._snapshot
        raise disk_threads.AccessTimeout(self._last_path or self._context.cluster.config)

    def _note_path(self, path: Path) -> None:
        self._last_path = path

    # ------------------------------------------------------------ primary
    async def publish(self, session: Session, *, now: bool = False) -> None:
        """Publish the primary's files if they have changed. With ``now``, check unusable files again at once."""
        async with self._attempt():
            if not self.is_enabled:
                await self._withdraw(session)
                return
            stored = await self._read_stored(session)
            if self._must_catch_up:
                await self._catch_up(stored)
            snapshot, state = await self.read_files(), await self._load_state()
            if self._is_handled(snapshot, stored, is_primary=True) and not (now and self.error):
                return
            if snapshot.file_set.error:  # The standbys would take a file that was not read for an empty one.
                self.error = _describe_unpublished(snapshot.file_set.error)
            elif stored is not None and state.outdated and state.outdated == await self._threads.run(_digest, snapshot):
                await self._catch_up(stored)  # Publishing these files would undo the newer ones on the other nodes.
            elif not await self._publish_snapshot(session, snapshot, stored):
                return
            self._set_handled(snapshot, stored, is_primary=True)

    async def _publish_snapshot(self, session: Session, snapshot: Snapshot, stored: Publication | None) -> bool:
        """Publish the valid parts of the snapshot. Return False if the files changed during the check."""
        context, state = self._context, await self._load_state()
        parent = state.publication
        if stored is not None and parent is not None and stored.node == context.node and stored.includes(parent):
            parent = stored  # The agent may have ended between the commit and the update of the state.
        files = await self._threads.run(installation.files_to_publish, context.settings, snapshot, state)
        errors = await self._find_errors(session, snapshot)
        if not await self._threads.run(snapshot.is_current):  # An editor may have been in the middle of a write.
            return False
        self.error = ""
        if errors:
            self.error = _describe_unpublished(join_texts("; ", errors.values()))
            if parent is None:
                return True
            files = await self._with_previous_version(files, parent, errors)
        publication = parent
        if publication is None or await self._threads.run(_differ, files, publication.files):
            publication = Publication.create(context.node, files, parent)
        if publication != stored:
            await session.query(store_statement(publication.encrypt(context.password)))
        await self._save_state(replace(state, publication=publication, outdated="", has_failed_start=False))
        if parent is not None and publication is not parent:
            layout = local_files.layout_of(context.settings)
            changes = await self._threads.run(merging.describe_changes, layout, parent.files, files)
            more = f" (+{len(changes) - MAX_LISTED})" if len(changes) > MAX_LISTED else ""
            context.record_event("SettingsChanged", ", ".join(changes[:MAX_LISTED]) + more)
        state, is_changed = await self._threads.run(
            installation.apply_node_overrides, context.settings, snapshot, await self._load_state()
        )
        await self._save_state(state)
        if is_changed:
            context.server.reload()
        return True

    async def _find_errors(self, session: Session, snapshot: Snapshot) -> dict[FileKind, str]:
        context = self._context
        errors = await validation.find_rule_errors(session, context.cluster.version)
        lines = local_files.effective_lines(snapshot.file_set, snapshot.node_text)
        if MAIN not in snapshot.file_set.files:
            errors[FileKind.SETTINGS] = msg(
                "postgresql_config.unreadable", "cannot read {path}", path=context.cluster.config
            )
        elif error := await self._threads.run(validation.find_settings_error, context.settings, lines):
            errors[FileKind.SETTINGS] = error
        elif conflict := await self._threads.run(validation.find_slot_conflict, context.settings, lines):
            errors[FileKind.SETTINGS] = conflict
        return errors

    async def _with_previous_version(
        self, files: dict[str, ConfigFile], parent: Publication, errors: dict[FileKind, str]
    ) -> dict[str, ConfigFile]:
        """Replace the kinds of files that have errors, so that an error in one does not hold back the others."""
        settings = self._context.settings
        result = {name: file for name, file in files.items() if file.kind not in errors}
        result |= {name: file for name, file in parent.files.items() if file.kind in errors}
        if FileKind.SETTINGS in errors:
            source = MemorySource(result | {AUTO: files[AUTO]})
            candidate = await self._threads.run(collect, local_files.layout_of(settings), source)
            lines = local_files.effective_lines(candidate, "")
            conflict = await self._threads.run(validation.find_slot_conflict, settings, lines)
            if not conflict and not await self._threads.run(validation.find_settings_error, settings, lines):
                result[AUTO] = files[AUTO]
        return result

    async def _withdraw(self, session: Session) -> None:
        """Remove the publication, which would be outdated if the sharing were turned on again."""
        if await self._load_state() != SharingState():
            await session.query(REMOVE_STATEMENT)
        await self._forget()

    async def publish_before_stop(self) -> None:
        """Publish the last changes of a primary whose role has ended, so that its shutdown sends them."""
        if self.is_enabled and self._context.status.state is ReplicaState.PRIMARY:
            with anyio.move_on_after(HANDOVER_TIMEOUT_SECONDS):
                await self.publish(self._context.server.session)

    async def install_before_promotion(self, previous_primary: str) -> None:
        """Install the latest publication in the WAL that the server has replayed.

        The files of the first primary, and of one that restarts in place, are the source and stay as they are.
        """
        self._must_catch_up = self.is_enabled and previous_primary not in ("", self._context.node)
        if self._must_catch_up:
            with anyio.move_on_after(HANDOVER_TIMEOUT_SECONDS):
                async with self._attempt():
                    await self._catch_up(await self._read_stored(self._context.server.session))

    async def _catch_up(self, stored: Publication | None) -> None:
        installed = (await self._load_state()).publication
        latest = installed if stored is None or (installed is not None and installed.includes(stored)) else stored
        # Files that differ from a publication with which this node cannot start are the user's repair of it.
        is_repair = latest is installed and (await self._load_state()).has_failed_start
        if latest is not None and not is_repair and not await self._install(latest) and latest is not installed:
            digest = await self._threads.run(_digest, await self.read_files())
            await self._save_state(replace(await self._load_state(), outdated=digest))
        self._must_catch_up = False

    async def stop_hiding(self, names: set[str]) -> None:
        """Let the next publication drop these settings, even if this node overrides them."""
        async with self._lock:
            state = await self._load_state()
            await self._save_state(replace(state, hidden=tuple(name for name in state.hidden if name not in names)))
            self._handled = None

    # ------------------------------------------------------------ standby
    async def receive(self, session: Session, primary: Peer | None) -> None:
        """Install the publication that has arrived on a running standby, and undo edits of its own."""
        async with self._attempt():
            if not self.is_enabled:
                await self._forget()
                return
            stored, snapshot = await self._read_stored(session), await self.read_files()
            if stored is None:
                self.error = ""
            if stored is None or self._is_handled(snapshot, stored, is_primary=False):
                return
            state = await self._load_state()
            latest = stored
            if state.publication is not None and not stored.includes(state.publication):
                # Either the replay lags behind the installed files, or those came from a former primary.
                latest = state.publication
                if primary is not None and self._confirmed != (stored, primary):
                    latest, self._confirmed = await self._query_primary(primary) or latest, (stored, primary)
            if latest == state.publication and await self._keeps_own_edit(snapshot, state):
                return
            await self._install(latest)
            self._set_handled(snapshot, stored, is_primary=False)

    async def _keeps_own_edit(self, snapshot: Snapshot, state: SharingState) -> bool:
        if anyio.current_time() >= self._edited_at + EDIT_GRACE_SECONDS:
            return False
        if is_edited := await self._threads.run(installation.is_edited, self._context.settings, snapshot, state):
            self.error = msg(
                "postgresql_config.edited_on_standby",
                "the configuration was edited on this standby and will be replaced; make the change on the primary",
            )
        return is_edited

    async def receive_from(self, primary: Peer, *, after_clone: bool = False) -> None:
        """Install the present publication of ``primary``, without needing a local server.

        ``after_clone`` says that a clone or a rewind has replaced postgresql.auto.conf since the previous call.
        """
        if not self.is_enabled:
            return
        async with self._attempt():
            context, file_set = self._context, (await self.read_files()).file_set
            values = merging.node_values(file_set.auto_lines)
            if after_clone and values != self._node_values_before_clone and AUTO in file_set.files:
                text = with_values(file_set.files[AUTO].text, dict.fromkeys(values) | self._node_values_before_clone)
                await self._threads.run(context.settings.replace_user_text, context.cluster.data / AUTO, text)
            elif not after_clone:
                self._node_values_before_clone = values
            if (publication := await self._query_primary(primary)) is not None:
                await self._install(publication)
                if not context.server.is_running():
                    await self._threads.run(context.cluster.refresh)

    async def _query_primary(self, primary: Peer) -> Publication | None:
        context = self._context
        text = await remote_primary_queries.query_value(context.cluster, primary, context.password, STORED_TEXT_QUERY)
        found, installed = Publication.decrypt(text, context.password), (await self._load_state()).publication
        if found is not None and installed is not None and installed.node == primary.name and installed.includes(found):
            return installed  # The primary was restored from a backup, and is about to store its files again.
        return found

    # ------------------------------------------------------------ both roles
    async def record_failed_start(self) -> None:
        """Let a promotion keep the edits that the user makes from now on, also after a reboot."""
        with anyio.move_on_after(HANDOVER_TIMEOUT_SECONDS), suppress(OSError):
            async with self._lock:
                if (state := await self._load_state()).publication is not None:
                    await self._save_state(replace(state, has_failed_start=True))
                    self._handled = None

    async def record_repair(self, changes: Mapping[str, str | None]) -> None:
        """Record a change of postgresql.auto.conf that no primary could publish. Raise ``OSError`` on failure.

        The record succeeds the publication in the WAL, which a promotion would otherwise install again.
        """
        async with self._lock:
            context, state = self._context, await self._load_state()
            if not self.is_enabled or (parent := state.publication) is None:
                return
            if changes:
                auto = replace(parent.files[AUTO], text=with_values(parent.files[AUTO].text, dict(changes)))
                publication = Publication.create(context.node, {**parent.files, AUTO: auto}, parent)
                state = replace(state, publication=publication)
            snapshot = await self.read_files()
            state, _ = await self._threads.run(installation.apply_node_overrides, context.settings, snapshot, state)
            await self._save_state(state)
            self._handled = None

    async def _install(self, publication: Publication) -> bool:
        """Install a publication and reload the server. Return False if this node cannot use it."""
        context = self._context
        try:
            state, is_changed = await self._threads.run(
                installation.install, context.settings, context.quarantine_writer, publication, await self._load_state()
            )
        except PermanentError as e:
            error = msg(
                "postgresql_config.refused",
                "cannot use the configuration of {node}: {cause}",
                node=publication.node,
                cause=str(e),
            )
            if error != self.error:
                context.record_event("SettingsRefused", error)
            self.error, self._has_refused = error, True
            return False
        if is_changed and context.server.is_running() and not context.server.is_starting:
            context.server.reload()
        await self._save_state(state)
        self.error = ""
        return True

    def _is_handled(self, snapshot: Snapshot, stored: Publication | None, *, is_primary: bool) -> bool:
        handled = self._handled
        is_same = handled is not None and handled[0] is snapshot and handled[1] is stored and handled[2] is is_primary
        return is_same and not (self.error and anyio.current_time() >= self._retry_at)

    def _set_handled(self, snapshot: Snapshot, stored: Publication | None, *, is_primary: bool) -> None:
        self._handled, self._retry_at = (snapshot, stored, is_primary), anyio.current_time() + RETRY_SECONDS

    async def _read_stored(self, session: Session) -> Publication | None:
        """Return the publication in the local database. The same object is returned while it is unchanged."""
        prefix, text = (await session.query(_STORED_QUERY, self._stored[0]))[0]
        if text is not None:
            self._stored = prefix, Publication.decrypt(text, self._context.password)
        return self._stored[1]

    async def _load_state(self) -> SharingState:
        if self._state is None:
            self._state = await self._threads.run(read_state, self._context.cluster, self._context.password)
        return self._state

    async def _save_state(self, state: SharingState) -> None:
        if state != await self._load_state():
            await self._threads.run(write_state, self._context.cluster, self._context.password, state)
            self._state = state

    async def _forget(self) -> None:
        await self._save_state(SharingState())
        self.error, self._handled = "", None

    async def remove_state(self) -> None:
        """Remove the node's record when hasys stops managing the replica. The configuration files stay."""
        with suppress(OSError):
            await self._forget()

    @asynccontextmanager
    async def _attempt(self) -> AsyncIterator[None]:
        """Run one step at a time, and turn its failure into the status."""
        async with self._lock:
            try:
                yield
            except Exception as e:
                error = msg("postgresql_config.failed", "cannot share the configuration: {cause}", cause=str(e))
                if error != self.error:
                    is_expected = isinstance(e, HasysError | OSError)
                    log.warning("%s: %s", self._context.cluster.name, error, exc_info=not is_expected)
                self.error, self._handled = error, None


def _describe_unpublished(cause: str) -> str:
    return msg(
        "postgresql_config.not_published", t"{cause}; the standbys keep the previous version until you correct this"
    )


def _differ(files: Files, others: Files) -> bool:
    return merging.shared_content(files) != merging.shared_content(others)


def _digest(snapshot: Snapshot) -> str:
    content = json.dumps(merging.shared_content(snapshot.file_set.files), sort_keys=True)
    return hashlib.sha256(content.encode()).hexdigest()
