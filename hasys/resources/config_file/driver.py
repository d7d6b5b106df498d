"""Driver for ConfigFile resources, which keep a file such as /etc/my.cnf the same wherever the group runs.

The content is kept in the store. The node that acquires the group writes the file before later resources start. An edit
on that node is saved to the store, and the event names the node. Nothing happens on the other nodes, because nothing
reads the file there. When hasys replaces content that a user wrote, or that the store may have lost, it keeps a
backup next to the file.

If a check command is configured, content that the application would reject never spreads to other nodes. Discovering
the problem after a failover would be too late.
"""

import logging
from collections.abc import Awaitable, Callable
from contextlib import suppress
from pathlib import Path

import anyio

from hasys.api.schema.protobuf_time_conversion import duration_field_seconds
from hasys.config.state.quarantine import Origin, Quarantine
from hasys.model.coded_messages import concat, msg
from hasys.model.errors import HasysError
from hasys.model.failure_reason_extraction import best_error_line
from hasys.resources import disk_threads
from hasys.resources.application import output_files, script_runner
from hasys.resources.application.service_interface import ServicePaths, build_command
from hasys.resources.config_file.content_encoding import to_file_bytes, to_stored_text
from hasys.resources.config_file.managed_file import (
    FileOwnership,
    FileSignature,
    FileSnapshot,
    ManagedFile,
    SyncAction,
    choose_sync_action,
    digest,
)
from hasys.resources.driver import Driver, DriverContext, FenceTarget, PermanentError, State, TemporaryError
from hasys.util import name_service
from hasys.v1 import api_pb2
from hasys.v1 import objects_pb2 as pb

log = logging.getLogger(__name__)

WRITE_TIMEOUT_SECONDS = 3600.0
POLL_SECONDS = 1.0
"""The interval between checks of the file. An edit is processed once two consecutive checks agree."""

RETRY_SECONDS = 10.0
"""The delay before another attempt to save an edit to the store."""

FINAL_SAVE_SECONDS = 3.0
"""How long a graceful stop may take to save a last edit."""

_EDITED = msg(
    "config_file.local_edit_replaced", "the file was edited on this node and replaced by the cluster's version"
)
_NOT_STORED = msg(
    "config_file.history_replaced",
    "the file was replaced by the cluster's version, which may be older because it was restored or created again",
)

SaveFile = Callable[[api_pb2.SaveFileRequest], Awaitable[None]]


class ConfigFileDriver(Driver):
    """The driver of a ConfigFile resource."""

    def __init__(
        self,
        context: DriverContext,
        resource: pb.ConfigFile,
        paths: ServicePaths,
        save: SaveFile,
        quarantine: Quarantine | None = None,
        cluster_generation: int = 0,
    ) -> None:
        """Create the driver. ``save`` writes content to the store and raises ``HasysError`` on failure."""
        super().__init__(context)
        self._generation = resource.metadata.generation
        self._spec = spec = resource.spec
        self._paths = paths
        self._save = save
        self._quarantine = quarantine
        self._file = ManagedFile(spec.path, history=f"{cluster_generation}/{resource.metadata.uid}")
        self._signature: FileSignature | None = None
        self._is_watching = False
        """Whether the file has matched the store, so that any later difference is an edit."""

    def fence_targets(self) -> tuple[FenceTarget, ...]:
        return ()

    async def adopt(self) -> bool:
        return self._paths.is_record_current(self._paths.load_record())

    def can_take_over(self, previous: Driver) -> bool:
        return isinstance(previous, ConfigFileDriver) and previous._spec.path == self._spec.path

    async def run(self) -> None:
        await self.context.wait_for_permit()
        adopted = await self.adopt()
        try:
            message = await (self._reconcile_running() if adopted else self._reconcile(reload=False))
        except HasysError as e:
            if not adopted:
                self.set_state(State.FAILED, str(e))
                return
            message = str(e)  # The application continues with the content it has read.
        self._paths.save_record()
        self._is_watching = True
        while True:
            self.set_state(State.RUNNING, message)
            message = await self._handle_next_edit(retry=bool(message))

    async def stop(self, *, force: bool) -> None:
        """Leave the file in place, because other programs on this machine may read it.

        A graceful stop first saves an edit that no check has seen yet, so that the next node gets it. If that fails,
        the edit stays in the file, and is backed up when hasys next replaces it.
        """
        if self._is_watching and not force:
            with anyio.move_on_after(FINAL_SAVE_SECONDS), suppress(HasysError):
                snapshot = await self._read_file()
                is_edited = snapshot.digest != snapshot.written_digest and snapshot.content != self._desired_content()
                if snapshot.content is not None and is_edited:
                    await self._validate_and_save_edit(snapshot.content)
        self._is_watching = False
        self._paths.delete_record()

    # ------------------------------------------------------------ synchronization with the store
    async def _reconcile_running(self) -> str:
        """Outlast a mount that hangs, because the watch for edits would not apply new content from the store."""
        while True:
            try:
                return await self._reconcile(reload=True)
            except disk_threads.AccessTimeout as e:
                self.set_state(State.RUNNING, str(e))
            await anyio.sleep(RETRY_SECONDS)

    async def _reconcile(self, *, reload: bool) -> str:
        """Make the file match the store, or the store match the file, and return any remaining problem.

        ``reload`` means that the application that reads the file is already running. Raise ``HasysError`` on failure.
        """
        desired = self._desired_content()
        snapshot = await self._read_file()
        if desired is None:
            if snapshot.content is None:
                raise PermanentError(
                    msg(
                        "config_file.no_initial_content",
                        "{path} does not exist on this node, so there is no initial content; set spec.content",
                        path=self._spec.path,
                    )
                )
            if not self._spec.mode:  # The next node would also create the file with mode 0644.
                await self._in_thread(self._file.require_public)
            await self._save_to_store(snapshot.content)
            return ""
        action = choose_sync_action(snapshot.digest, snapshot.written_digest, digest(desired))
        # Edited while no agent was watching.
        if action is SyncAction.PUBLISH and snapshot.content is not None and reload:
            await self._validate_and_save_edit(snapshot.content)
            return ""
        if action is SyncAction.NOTHING:
            await self._in_thread(self._file.apply_ownership, await self._in_thread(desired_ownership, self._spec))
            await self._in_thread(self._file.mark_as_written, desired)
            return ""
        backup_cause = _EDITED if action is not SyncAction.WRITE else None if snapshot.is_same_history else _NOT_STORED
        await self._write_local_file(desired, backup_cause)
        if not reload:
            return ""
        if error := await self._run_check_command():
            if snapshot.content is None:
                return error
            await self._roll_back(snapshot.content, desired, error)
            return ""
        return await self._run_script(self._spec.reload, "reload") if self._spec.HasField("reload") else ""

    async def _write_local_file(self, desired: bytes, backup_cause: str | None = None) -> None:
        """Replace the file. With ``backup_cause``, its current version is kept and listed in the quarantine."""
        ownership, keep_backup = await self._in_thread(desired_ownership, self._spec), backup_cause is not None
        backup = await self._in_thread(lambda: self._file.write(desired, ownership, keep_backup=keep_backup))
        if backup is not None and backup_cause is not None:
            self.context.record_event(
                "ConfigFileReplaced",
                msg(
                    "config_file.local_edit_backed_up",
                    t"{self._spec.path} was edited on this node; the edited version is saved as {backup}",
                )
                if backup_cause is _EDITED
                else msg(
                    "config_file.backed_up",
                    "{path}: {cause}; the replaced version is saved as {backup}",
                    path=self._spec.path,
                    cause=backup_cause,
                    backup=backup,
                ),
            )
            await self._in_thread(self._register_backup_in_quarantine, backup, backup_cause)

    def _register_backup_in_quarantine(self, backup: Path, cause: str) -> None:
        """List the replaced file in the quarantine. The file is safe already, so a failure must not stop the group."""
        if self._quarantine is None:
            return
        instance = self.context.instance
        try:
            self._quarantine.forget_entry_keeping_data(
                backup
            )  # The name was free, so an entry for it describes an earlier edit.
            self._quarantine.register(
                Origin("ConfigFile", instance.group, instance.name, str(self._file.path), cause), backup
            )
        except OSError as error:
            log.warning("cannot register %s in the quarantine: %s", backup, error)

    async def _roll_back(self, previous: bytes, rejected: bytes, error: str) -> None:
        """Restore the previous content for all nodes. Raise ``HasysError`` if it could not be saved to the store."""
        ownership = await self._in_thread(desired_ownership, self._spec)
        await self._in_thread(lambda: self._file.write(previous, ownership, rejected=rejected))
        self.context.record_event("ConfigFileRefused", concat(self._spec.path, ": ", error))
        await self._save_to_store(previous)

    async def _validate_and_save_edit(self, content: bytes) -> None:
        """Check an edit that was made while the application runs, then save it. Raise ``HasysError`` on failure."""
        if error := await self._run_check_command():
            raise TemporaryError(error)
        await self._save_to_store(content)

    async def _save_to_store(self, content: bytes) -> None:
        """Save ``content`` to the store. Raise ``HasysError`` on failure."""
        text, encoding = to_stored_text(self._spec.path, content)
        instance = self.context.instance
        await self._save(
            api_pb2.SaveFileRequest(
                node=instance.node, group=instance.group, name=instance.name, epoch=instance.epoch,
                generation=self._generation, content=text, encoding=encoding,
            )
        )  # fmt: skip
        await self._in_thread(self._file.mark_as_written, content)

    async def _handle_next_edit(self, *, retry: bool) -> str:
        """Wait for an edit, process it, and return an error message or "".

        ``retry`` means that the previous edit failed, so it is tried again after a delay even if the file is unchanged.
        """
        before, started_at = self._signature, anyio.current_time()
        try:
            while before == self._signature or await self._read_signature() != self._signature:
                await anyio.sleep(POLL_SECONDS)
                self._signature = await self._read_signature()
                if retry and anyio.current_time() >= started_at + RETRY_SECONDS:
                    break
        except disk_threads.AccessTimeout as e:
            return str(e)
        try:
            snapshot = await self._read_file()
            if snapshot.content is None and (desired := self._desired_content()) is not None:
                await self._write_local_file(desired)
            elif snapshot.content is not None and snapshot.digest != snapshot.written_digest:
                await self._validate_and_save_edit(snapshot.content)
        except HasysError as e:
            return msg(
                "config_file.edit_not_published",
                "the edit of {path} exists only on this node: {error}",
                path=self._spec.path,
                error=e,
            )
        return ""

    async def _read_file(self) -> FileSnapshot:
        """Return a snapshot of the configuration file.

        The signature, by which changes are detected, is taken first, so that every later change is noticed.
        """
        self._signature = await self._read_signature()
        return await self._read_in_thread(self._file.read)

    async def _read_signature(self) -> FileSignature | None:
        return await self._read_in_thread(self._file.read_stat_signature)

    async def _in_thread[Result](self, function: Callable[..., Result], *arguments: object) -> Result:
        """Make a call that blocks. A hung file system must stall neither other groups nor the stop of this one.

        The timeout is long, because an abandoned write completes later, without its check, its reload and its event.
        """
        return await disk_threads.access(self._spec.path, function, *arguments, timeout=WRITE_TIMEOUT_SECONDS)

    async def _read_in_thread[Result](self, function: Callable[[], Result]) -> Result:
        return await disk_threads.access(self._spec.path, function, timeout=disk_threads.LONG_TIMEOUT_SECONDS)

    def _desired_content(self) -> bytes | None:
        return to_file_bytes(self._spec.content, self._spec.encoding) if self._spec.content else None

    async def _run_check_command(self) -> str:
        """Return why the check command rejects the file, or "" if it passes or no check is configured."""
        return await self._run_script(self._spec.check, "check") if self._spec.HasField("check") else ""

    async def _run_script(self, script: pb.Script, name: str) -> str:
        """Run a script and return an error message, or "" on success."""
        timeout = duration_field_seconds(script, "timeout")
        pipe = output_files.pipe_path(self._paths.output_file())
        try:
            result = await script_runner.run(
                build_command(script, self._paths), self._paths.helper_cgroup, pipe, timeout
            )
        except HasysError as e:
            return concat(name, ": ", e)
        self._paths.outputs.drain_pipe_to_file(self._paths.output_file())
        detail = best_error_line(output_files.tail(self._paths.output_file())) if result.code else ""
        return "" if result.code == 0 else concat(name, ": ", result.describe(detail))


def desired_ownership(spec: pb.ConfigFileSpec) -> FileOwnership:
    """Return the owner and mode from the spec. Raise :class:`PermanentError` for an unknown user or group."""
    try:
        return FileOwnership(
            uid=name_service.find_user(spec.owner).pw_uid if spec.owner else None,
            gid=name_service.find_group(spec.group).gr_gid if spec.group else None,
            mode=int(spec.mode, 8) if spec.mode else None,
        )
    except KeyError as e:
        raise PermanentError(
            msg(
                "config_file.unknown_owner",
                "{output}; create the user or group on this node, or correct spec.owner and spec.group",
                output=e.args[0],
            )
        ) from None
