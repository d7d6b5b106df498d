"""A copy at another site: it goes from one whole state to the next.

It collects all of a round before it changes a byte. Then nobody else is needed to make the next state of it, and after
a crash that is done again.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial

from hasys.replication.applying import BatchApplier
from hasys.replication.messages import CommitBatch, Located, ToReceiver
from hasys.replication.mixture import OBJECT_MISSING, LocatedObjects, ResyncReceiver
from hasys.replication.outside import Callback, LocalReplica, Spool
from hasys.replication.port import ApplyError

MAX_APPLY_ATTEMPTS = 10
"""After so many a round is given up for which files are missing."""


class AsyncReceiver:
    """The rounds of one copy, as long as its worker does not write."""

    def __init__(
        self,
        replica: LocalReplica,
        spool: Spool,
        on_backup: Callable[[Sequence[str]], None],
        on_failed: Callable[[str], None],
    ) -> None:
        """``on_backup``: see :attr:`hasys.replication.receiver.Receiver.on_backup`; ``on_failed``: so is the disk."""
        self.spooling = False
        self.apply_error = ""
        """Why the round that is here cannot be made the copy's state."""
        self._replica = replica
        self._spool = spool
        self._on_backup = on_backup
        self._on_failed = on_failed
        self._located = LocatedObjects(replica.objects)
        self._batch_name, self._message_count = b"", 0
        """Of the round that is collected, and how many messages of it are here."""
        self._resync: ResyncReceiver | None = None
        self._applier: BatchApplier | None = None
        self._failures = 0
        self._commit: CommitBatch | None = None
        self._idle_callbacks: list[Callback] = []

    @property
    def is_applying(self) -> bool:
        """A whole round is being made the copy's state: nobody else may use the copy meanwhile."""
        return self._commit is not None

    def when_idle(self, on_done: Callback) -> None:
        """Now, or once that is done."""
        if self.is_applying:
            self._idle_callbacks.append(on_done)
        else:
            on_done()

    # ---- collecting ----

    def begin(self, name: bytes, resync: ResyncReceiver | None) -> int:
        """A round comes: how many of its messages are here? ``resync``: this is all that the copy still lacks of its
        first whole state."""
        self.spooling, self._resync = True, resync or self._resync
        if name != self._batch_name:
            self._batch_name, self._message_count = name, 0
            self._spool.clear()
        return self._message_count

    def add(self, message: ToReceiver) -> bool:
        """False: there is no room for it, and the copy stays as it is."""
        self._message_count += 1
        if isinstance(message, Located):
            with suppress(ApplyError):  # it lies elsewhere here: the writer asks about bytes of what is in its place
                self._located.locate(message.id, message.parent, message.name)
        self.spooling = self._spool.add(message)
        if not self.spooling:
            self._batch_name = b""
            self._spool.clear()
        return self.spooling

    def pause(self) -> None:
        """The connection broke: the rest may come by another one."""
        self.spooling = False
        if not self.is_applying:
            self._located.clear()

    def commit(self, message: CommitBatch, on_done: Callback) -> bool:
        """All of it is here. ``on_done``: the copy is like this. False: there is no room."""
        if not self.add(message):
            return False
        self.spooling, self._commit, self._batch_name = False, message, b""
        self._idle_callbacks.append(on_done)
        if self._resync is None:
            self._spool.seal(self._start_apply)
        else:
            self._replica.objects.sync(self._seal_after_resync)
        return True

    def _seal_after_resync(self, error: str) -> None:
        """What the join brought is on the disk: after a crash the round alone is done again."""
        if error:
            return self._on_failed(error)
        return self._spool.seal(self._start_apply)

    # ---- applying ----

    def resume(self) -> None:
        """An earlier worker may have collected a whole round."""
        if not self._spool.sealed:
            return self._spool.clear()
        (last,) = deque(self._spool.read(), maxlen=1) or (None,)
        metadata = self._replica.metadata_store.metadata
        if not isinstance(last, CommitBatch) or last.generation < metadata.floor:
            return self._spool.clear()  # somebody newer has had this copy since
        self._commit = last
        return self._start_apply()

    def _start_apply(self) -> None:
        """Nothing of the copy changes before its notes say that it is a mixture."""
        metadata_store = self._replica.metadata_store
        metadata_store.write(replace(metadata_store.metadata, joining=True), self._create_applier)

    def _create_applier(self) -> None:
        self._located.clear()
        metadata, resync = (
            self._replica.metadata_store.metadata,
            ResyncReceiver(self._replica.objects, self._located, preserve_all=False),
        )
        if self._resync is None:  # its worker ended meanwhile: what that has set aside is kept all the same
            self._resync = ResyncReceiver(
                self._replica.objects, self._located, preserve_all=metadata.line != metadata.copies.line
            )
        self._applier = BatchApplier(self._replica.objects, self._located, resync, self._spool)

    def work(self) -> bool:
        """Do a little; False: there is nothing to do before something arrives."""
        if self._applier is None:
            return False
        try:
            if self._applier.step():
                return True
        except ApplyError as e:
            self.apply_error, self._applier = str(e), None
            return False
        self.apply_error, self._applier, self._failures = "", None, 0
        self._replica.objects.sync(self._on_applied)
        return False

    def retry(self) -> None:
        """There may be room now. If files are missing that should be here, the copy has to join anew."""
        if not self.apply_error or self._applier is not None:
            return
        self._failures += self.apply_error == OBJECT_MISSING
        if self._failures < MAX_APPLY_ATTEMPTS:
            self._create_applier()
        else:
            self._spool.clear(partial(self._on_failed, f"its next state cannot be made: {self.apply_error}"))

    def _on_applied(self, error: str) -> None:
        """All of it is on the disk: what is left aside belongs to nobody."""
        assert self._commit is not None
        assert self._resync is not None
        if error:
            return self._on_failed(error)
        self._located.clear()
        try:
            backups = self._resync.finish(self._replica.metadata_store.metadata.line)
        except ApplyError as e:
            self.apply_error = str(e)
            return None
        if backups:
            self._on_backup(backups)
        self._resync = None
        self._replica.log.clear(lambda: None)
        self._replica.log.open(self._commit.checkpoint)
        return self._replica.objects.sync(self._on_cleanup_synced)

    def _on_cleanup_synced(self, error: str) -> None:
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
            self._replica.log.mark_durable, commit.checkpoint.name, partial(self._spool.clear, self._finish)
        )
        return metadata_store.write(metadata, mark_durable)

    def _finish(self) -> None:
        self._commit = None
        callbacks, self._idle_callbacks = self._idle_callbacks, []
        for callback in callbacks:
            callback()
