"""ConfigFile: a file of settings that is the same wherever its group runs, like /etc/my.cnf.

Its text lies in the store. The node that gets the group writes it before what comes after it starts; an edit of the
file there goes back into the store, with the node's name in the events. Nobody reads the file on the other nodes, so
nothing happens there. A text that somebody wrote and hasys replaces is kept beside the file. With a check no text goes
from node to node that what reads it would refuse: found out after a failover that would be too late.
"""

from __future__ import annotations

import grp
import logging
import pwd
from collections.abc import Awaitable, Callable
from pathlib import Path

import anyio
from anyio import to_thread

from hasys.model.errors import HasysError
from hasys.model.reasons import best_error_line
from hasys.quarantine import Origin, Quarantine
from hasys.resources import output, scripts, settings
from hasys.resources.kept_file import (
    FileOwnership,
    FileSignature,
    FileSnapshot,
    ManagedFile,
    SyncAction,
    choose_action,
    decode_losslessly,
    digest,
)
from hasys.resources.port import Driver, DriverContext, FenceTarget, PermanentError, State, TemporaryError
from hasys.resources.service import ServicePaths, build_command
from hasys.v1 import api_pb2
from hasys.v1 import objects_pb2 as pb

log = logging.getLogger(__name__)

POLL_SECONDS = 1.0
"""Seconds between two looks at the file. An edit counts when two looks find the same."""

RETRY_SECONDS = 10.0
"""Seconds until an edit that could not be shared is tried again."""

SaveFile = Callable[[api_pb2.SaveFileRequest], Awaitable[None]]
CODECS = {pb.ConfigFileSpec.UTF8: "utf-8", pb.ConfigFileSpec.CP949: "cp949"}


class ConfigFileDriver(Driver):
    """See the module."""

    def __init__(
        self,
        context: DriverContext,
        resource: pb.ConfigFile,
        paths: ServicePaths,
        save: SaveFile,
        quarantine: Quarantine | None = None,
    ) -> None:
        """``save``: puts a text into the store. Raises ``HasysError``."""
        super().__init__(context)
        self._generation = resource.metadata.generation
        self._spec = spec = resource.spec
        self._paths = paths
        self._save = save
        self._quarantine = quarantine
        self._file = ManagedFile(spec.path)
        self._signature: FileSignature | None = None

    def fence_targets(self) -> tuple[FenceTarget, ...]:
        return ()

    async def adopt(self) -> bool:
        return self._paths.is_current(self._paths.load_record())

    def can_take_over(self, previous: Driver) -> bool:
        return isinstance(previous, ConfigFileDriver) and previous._spec.path == self._spec.path

    async def run(self) -> None:
        await self.context.wait_for_permit()
        adopted = await self.adopt()
        try:
            message = await self._reconcile(reload=adopted)
        except HasysError as e:
            if not adopted:
                self.set_state(State.FAILED, str(e))
                return
            message = str(e)  # what reads the file goes on with what it has read
        self._paths.save_record()
        while True:
            self.set_state(State.RUNNING, message)
            message = await self._handle_next_edit(retry=bool(message))

    async def stop(self, *, force: bool) -> None:
        """The file stays: other programs of this machine may read it."""
        self._paths.delete_record()

    # ------------------------------------------------------------ the file and the store
    async def _reconcile(self, *, reload: bool) -> str:
        """The file says what the store does, or the store what the file does. Returns what is wrong all the same.
        Raises ``HasysError``. ``reload``: what reads it runs already."""
        desired = self._desired_content()
        snapshot = await self._read_file()
        if desired is None:
            if snapshot.content is None:
                raise PermanentError(
                    f"{self._file.path} does not exist here, so there is no text to take: set spec.content"
                )
            await self._publish(snapshot.content)
            return ""
        action = choose_action(snapshot.digest, snapshot.written_digest, digest(desired))
        if action is SyncAction.PUBLISH and snapshot.content is not None and reload:  # edited while no agent looked
            await self._validate_and_publish(snapshot.content)
            return ""
        if action is SyncAction.NOTHING:
            await to_thread.run_sync(self._file.apply_ownership, self._desired_ownership())
            await to_thread.run_sync(self._file.mark_as_written, desired)
            return ""
        await self._write(desired, keep_backup=action is not SyncAction.WRITE)
        if not reload:
            return ""
        if error := await self._validate():
            if snapshot.content is None:
                return error
            await self._roll_back(snapshot.content, desired, error)
            return ""
        return await self._run_script(self._spec.reload, "reload") if self._spec.HasField("reload") else ""

    async def _write(self, desired: bytes, *, keep_backup: bool) -> None:
        ownership = self._desired_ownership()
        backup = await to_thread.run_sync(lambda: self._file.write(desired, ownership, keep_backup=keep_backup))
        if backup is not None:
            self.context.record_event("ConfigFileReplaced", f"{self._file.path} was edited on this node: see {backup}")
            await to_thread.run_sync(self._register_backup, backup)

    def _register_backup(self, backup: Path) -> None:
        """List the replaced file in the quarantine. The file is safe already, so a failure must not stop the group."""
        if self._quarantine is None:
            return
        instance, cause = (
            self.context.instance,
            "the file was edited on this node and replaced by the cluster's version",
        )
        try:
            self._quarantine.forget(backup)  # The name was free, so an entry for it describes an earlier edit.
            self._quarantine.register(
                Origin("ConfigFile", instance.group, instance.name, str(self._file.path), cause), backup
            )
        except OSError as error:
            log.warning("%s is not listed in the quarantine: %s", backup, error)

    async def _roll_back(self, previous: bytes, rejected: bytes, error: str) -> None:
        """The text from before counts again, on every node. Raises ``HasysError`` when the store did not hear of it."""
        ownership = self._desired_ownership()
        await to_thread.run_sync(lambda: self._file.write(previous, ownership, rejected=rejected))
        self.context.record_event("ConfigFileRefused", f"{self._file.path}: {error}")
        await self._publish(previous)

    async def _validate_and_publish(self, content: bytes) -> None:
        """What reads the file runs already. Raises ``HasysError``."""
        if error := await self._validate():
            raise TemporaryError(error)
        await self._publish(content)

    async def _publish(self, content: bytes) -> None:
        """Raises ``HasysError``."""
        text, codec = decode_losslessly(str(self._file.path), content)
        encoding = next(encoding for encoding, name in CODECS.items() if name == codec)
        instance = self.context.instance
        await self._save(
            api_pb2.SaveFileRequest(
                node=instance.node, group=instance.group, name=instance.name, epoch=instance.epoch, generation=self._generation,
                content=text, encoding=encoding,
            )
        )  # fmt: skip
        await to_thread.run_sync(self._file.mark_as_written, content)

    async def _handle_next_edit(self, *, retry: bool) -> str:
        """Return after an edit was dealt with: what is wrong with it, for people. ``retry``: the last one was not."""
        before, started_at = self._signature, anyio.current_time()
        while before == self._signature or await self._read_signature() != self._signature:
            await anyio.sleep(POLL_SECONDS)
            self._signature = await self._read_signature()
            if retry and anyio.current_time() >= started_at + RETRY_SECONDS:
                break
        try:
            snapshot = await self._read_file()
            if snapshot.content is None and (desired := self._desired_content()) is not None:
                await self._write(desired, keep_backup=False)
            elif snapshot.content is not None and snapshot.digest != snapshot.written_digest:
                await self._validate_and_publish(snapshot.content)
        except HasysError as e:
            return f"the edit of {self._file.path} stays on this node: {e}"
        return ""

    async def _read_file(self) -> FileSnapshot:
        """What is there; every later change is noticed."""
        self._signature = await self._read_signature()
        return await to_thread.run_sync(self._file.read)

    async def _read_signature(self) -> FileSignature | None:
        """In a thread: a file system that hangs is no reason for the other groups to stand still."""
        return await to_thread.run_sync(self._file.signature)

    def _desired_content(self) -> bytes | None:
        return self._spec.content.encode(CODECS[self._spec.encoding]) if self._spec.content else None

    def _desired_ownership(self) -> FileOwnership:
        """Raises :class:`PermanentError`."""
        spec = self._spec
        try:
            return FileOwnership(
                uid=pwd.getpwnam(spec.owner).pw_uid if spec.owner else None,
                gid=grp.getgrnam(spec.group).gr_gid if spec.group else None,
                mode=int(spec.mode, 8) if spec.mode else None,
            )
        except KeyError as e:
            raise PermanentError(f"{e.args[0]}: make it on this node, or correct spec.owner and spec.group") from None

    async def _validate(self) -> str:
        """Why the file cannot be used as it is; "" it can, or nobody has said how to find out."""
        return await self._run_script(self._spec.check, "check") if self._spec.HasField("check") else ""

    async def _run_script(self, script: pb.Script, name: str) -> str:
        """Returns what went wrong, for people."""
        timeout = settings.seconds(script, "timeout")
        pipe = output.pipe_path(self._paths.output_file())
        try:
            result = await scripts.run(build_command(script, self._paths), self._paths.helper_cgroup, pipe, timeout)
        except HasysError as e:
            return f"{name}: {e}"
        self._paths.outputs.drain(self._paths.output_file())
        detail = best_error_line(output.tail(self._paths.output_file())) if result.code else ""
        return "" if result.code == 0 else f"{name} {result.cause}{': ' + detail if detail else ''}"
