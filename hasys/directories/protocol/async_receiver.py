"""The receiving side of asynchronous replication to another site.

An asynchronous replica moves from one consistent state to the next. It spools a complete batch before it changes any
file. Applying the batch therefore needs no other node, and is repeated after a crash.
"""

from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial

from hasys.directories.protocol.batch_apply import BatchApplier
from hasys.directories.protocol.environment_interfaces import Callback, LocalReplica, Spool
from hasys.directories.protocol.messages import CommitBatch, Located, ToReceiver
from hasys.directories.protocol.resync_receiver import LocatedObjects, ResyncReceiver
from hasys.directories.protocol.storage_interfaces import ApplyError, ObjectMissingError, SpoolDamagedError
from hasys.model.coded_messages import msg

MAX_APPLY_ATTEMPTS = 10
"""The number of attempts after which a batch that refers to missing files is abandoned."""


class AsyncReceiver:
    """Spools and applies the batches of one replica, for as long as its worker is not the primary."""

    def __init__(
        self,
        replica: LocalReplica,
        spool: Spool,
        on_backup: Callable[[Sequence[str]], None],
        on_failed: Callable[[str], None],
    ) -> None:
        """Create an idle receiver.

        For ``on_backup``, see :attr:`hasys.directories.protocol.receiver.Receiver.on_backup`. ``on_failed`` is called
        with the reason when the replica has failed.
        """
        self.spooling = False
        self.schedule_step: Callback = lambda: None
        """Schedules a call of :meth:`run_batch_step`, for which there is work again."""
        self.step_count = 0
        """The number of steps so far. Retries of a failed batch do not count, because they may never end."""
        self.apply_error = ""
        """The reason why the spooled batch cannot be applied, or an empty string."""
        self._is_object_missing = False
        """Whether ``apply_error`` reports a missing object."""
        self._replica = replica
        self._spool = spool
        self._on_backup = on_backup
        self._on_failed = on_failed
        self._located = LocatedObjects(replica.objects)
        self._batch_name, self._message_count = b"", 0
        """The name of the batch being spooled, and the number of its messages that have arrived."""
        self._resync: ResyncReceiver | None = None
        self._applier: BatchApplier | None = None
        self._failures = 0
        self._commit: CommitBatch | None = None
        self._idle_callbacks: list[Callback] = []

    @property
    def is_applying(self) -> bool:
        """Whether a complete batch is being applied. Nothing else may use the replica during that time."""
        return self._commit is not None

    def call_when_idle(self, on_done: Callback) -> None:
        """Call ``on_done`` now, or as soon as the current batch is applied."""
        if self.is_applying:
            self._idle_callbacks.append(on_done)
        else:
            on_done()

    # ---- spooling

    def begin(self, name: bytes, resync: ResyncReceiver | None) -> int:
        """Start or resume spooling a batch, and return the number of its messages that are already spooled.

        ``resync`` is given if this batch completes a resync, and so produces the first consistent state of the replica.
        """
        self.spooling, self._resync = True, resync or self._resync
        if resync is not None:
            # Every object is in its place. The batch could take a staged, outdated copy of one for the object itself.
            with suppress(ApplyError):  # This is repeated after the batch, which reports the error.
                if backups := resync.finish_and_empty_staging(self._replica.metadata_store.metadata.line):
                    self._on_backup(backups)
        if name != self._batch_name:
            self._batch_name, self._message_count = name, 0
            self._spool.clear()
        return self._message_count

    def add(self, message: ToReceiver) -> bool:
        """Spool one message. If the spool is full, discard the batch and return False; the replica is unchanged."""
        self._message_count += 1
        if isinstance(message, Located):
            with suppress(ApplyError):  # it has moved: the primary only compares files that have not
                self._located.locate(message.id, message.parent, message.name)
        self.spooling = self._spool.add(message)
        if not self.spooling:
            self._batch_name = b""
            self._spool.clear()
        return self.spooling

    def pause(self) -> None:
        """Suspend spooling after the connection broke. The batch can continue on a new connection."""
        self.spooling = False
        if not self.is_applying:
            self._located.clear()

    def commit(self, message: CommitBatch, on_done: Callback) -> bool:
        """Spool the final message and start to apply the batch. Return False if the spool is full.

        ``on_done`` is called once the replica has reached the state of the batch.
        """
        # The in-sync set may have changed since the batch was built. A restart must not take it for a superseded one.
        floor = self._replica.metadata_store.metadata.floor
        if not self.add(replace(message, generation=max(message.generation, floor))):
            return False
        self.spooling, self._commit, self._batch_name = False, message, b""
        self._idle_callbacks.append(on_done)
        if self._resync is None:
            self._spool.seal(self._start_apply)
        else:
            self._replica.objects.sync(self._seal_spool_after_resync)
        return True

    def _seal_spool_after_resync(self, error: str) -> None:
        """Mark the spooled batch as complete once the resynced data is durable.

        After a crash, only the batch is then repeated.
        """
        if error:
            return self._on_failed(error)
        return self._spool.seal(self._start_apply)

    # ---- applying ----

    def resume(self) -> None:
        """Apply a complete batch that an earlier worker left in the spool, and discard anything else."""
        if not self._spool.sealed:
            return self._spool.clear()
        try:
            last = self._spool.last_message()
        except SpoolDamagedError:  # If a part was applied, the replica stays inconsistent until a resync.
            return self._spool.clear()
        metadata = self._replica.metadata_store.metadata
        if not isinstance(last, CommitBatch) or last.generation < metadata.floor:
            return self._spool.clear()  # a newer primary has used this replica since
        if last.node == metadata.clock and last.time < metadata.until:
            return self._spool.clear()  # This batch would undo later ones.
        self._commit = last
        return self._start_apply()

    def _start_apply(self) -> None:
        """Mark the replica as inconsistent in its metadata before any file changes."""
        metadata_store = self._replica.metadata_store
        metadata_store.write(replace(metadata_store.metadata, joining=True), self._create_applier)

    def _create_applier(self) -> None:
        metadata, resync = (
            self._replica.metadata_store.metadata,
            ResyncReceiver(self._replica.objects, self._located, preserve_all=False),
        )
        if self._resync is None:  # the resync's worker has ended; its backups must still be preserved
            self._resync = ResyncReceiver(
                self._replica.objects, self._located, preserve_all=metadata.line != metadata.copies.line
            )
        self._applier = BatchApplier(self._replica.objects, self._located, resync, self._spool, self._on_ready)
        self._on_ready()

    def _on_ready(self) -> None:
        self.schedule_step()

    def run_batch_step(self) -> bool:
        """Do a small amount of work. Return False if there is nothing to do until :attr:`schedule_step` is called."""
        if self._applier is None or self._applier.is_waiting:
            return False
        self.step_count += not self.apply_error
        try:
            if self._applier.step():
                return True
        except SpoolDamagedError as e:
            self._applier = None
            self._abandon_batch(str(e))
            return False
        except ApplyError as e:
            self.apply_error, self._is_object_missing, self._applier = str(e), isinstance(e, ObjectMissingError), None
            return False
        self.apply_error, self._applier, self._failures = "", None, 0
        self._replica.objects.sync(self._on_applied)
        return False

    def retry_failed_batch(self) -> None:
        """Retry a batch that failed, because disk space may have been freed.

        If files that should exist stay missing, the batch is abandoned and the replica needs a new resync.
        """
        if not self.apply_error or self._applier is not None:
            return
        self._failures += self._is_object_missing
        if self._failures < MAX_APPLY_ATTEMPTS:
            self._create_applier()
        else:
            self._abandon_batch(self.apply_error)

    def _abandon_batch(self, error: str) -> None:
        reason = msg("directory_replica.batch_failed", t"cannot apply the batch: {error}")
        self._spool.clear(partial(self._on_failed, reason))

    def _on_applied(self, error: str) -> None:
        """Empty the staging directory and restart the log, now that the applied batch is durable."""
        assert self._commit is not None
        assert self._resync is not None
        if error:
            return self._on_failed(error)
        try:
            backups = self._resync.finish_and_empty_staging(self._replica.metadata_store.metadata.line)
        except ApplyError as e:
            self.apply_error, self._is_object_missing = str(e), isinstance(e, ObjectMissingError)
            return None
        if backups:
            self._on_backup(backups)
        self._resync = None
        self._replica.log.clear(lambda: None)
        self._replica.log.open(self._commit.checkpoint)
        return self._replica.objects.sync(self._on_cleanup_synced)

    def _on_cleanup_synced(self, error: str) -> None:
        """Mark the replica as consistent and the checkpoint as durable, and then delete the spool."""
        if error:
            return self._on_failed(error)
        assert self._commit is not None
        commit, metadata_store = self._commit, self._replica.metadata_store
        metadata = replace(
            metadata_store.metadata,
            joining=False,
            line=metadata_store.metadata.copies.line,
            until=commit.time,
            clock=commit.node,
        )
        mark_durable = partial(
            self._replica.log.mark_durable,
            commit.checkpoint.name,
            partial(self._spool.clear, self._end_batch_and_notify_idle),
        )
        return metadata_store.write(metadata, mark_durable)

    def _end_batch_and_notify_idle(self) -> None:
        self._commit = None
        callbacks, self._idle_callbacks = self._idle_callbacks, []
        for callback in callbacks:
            callback()
