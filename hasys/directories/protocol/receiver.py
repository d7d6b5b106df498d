"""The secondary side of replication: a replica that follows a primary over one active connection at a time."""

from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress

from hasys.directories.protocol.async_receiver import AsyncReceiver
from hasys.directories.protocol.changes import STAGING, AttributesChanged, Written
from hasys.directories.protocol.environment_interfaces import Callback, LocalReplica, PeerConnection, Spool
from hasys.directories.protocol.lost_setid_bits import LostBits
from hasys.directories.protocol.messages import Alive, Located, ReplicaFailed, ToReceiver, VerificationState
from hasys.directories.protocol.receiver_session import ReceiverSession
from hasys.directories.protocol.resync_journal import ResyncJournal
from hasys.directories.protocol.resync_receiver import LocatedObjects, ResyncReceiver
from hasys.directories.protocol.storage_interfaces import ApplyError
from hasys.model.coded_messages import msg

RELEASES_PER_STEP = 200


class Receiver:
    """Manages the incoming connections of a replica while this node is not the primary.

    The worker passes each incoming frame to :meth:`on_message`, and calls :meth:`on_idle` when nothing more can be
    read.
    """

    def __init__(self, replica: LocalReplica, on_ended: Callable[[str], None], spool: Spool | None = None) -> None:
        """Create the receiver, and resume any batch that is already spooled.

        ``on_ended`` is called with the reason when the replica's incarnation ends. ``spool`` holds the batches of an
        asynchronous replica.
        """
        self.replica = replica
        self.stop_reason = ""
        self.on_backup: Callable[[Sequence[str]], None] = lambda _directories: None
        """Called with the backup directories in which a resync has preserved files that only this replica had."""
        self.lost_bits = LostBits()
        self.on_divergence: Callable[[str], None] = lambda _primary: None
        """Called with the primary's node before a resync replaces writes that this replica acknowledged alone."""
        self.on_acknowledged_alone: Callable[[int], None] = lambda _since: None
        """Called before a resync replaces the writes that this replica has acknowledged since that Unix time."""
        self.keep_whole: Callable[[bool, Callback], None] = lambda _is_ahead, on_done: on_done()
        """Called in each handshake, which waits for the callback. True means that a resync would discard writes."""
        self.on_primary_exclusions: Callable[[Mapping[str, tuple[str, ...]]], None] = lambda _exclusions: None
        """Called before a primary is accepted, with the exclusions that it has announced. It may call :meth:`stop`."""
        self.prefetch: Callable[[Located | Written, Callback], bool] = lambda _message, _on_done: False
        """Returns True if it reads from the disk for the message first, in which case it calls the callback later."""
        self.start_truncation: Callable[[AttributesChanged, Callback], Callback | None] = lambda *_: None
        """May start to truncate the file in a thread. It then returns a function that waits, and calls back later."""
        self.call_soon: Callable[[Callback], None] = lambda callback: callback()
        self.release_located: Callable[[LocatedObjects], None] = LocatedObjects.clear
        """Releases the objects of a connection that has ended, at once or gradually."""
        self.on_verification_state: Callable[[VerificationState], None] = lambda _state: None
        """Called with the progress of the primary's verifications."""
        self.replicated_id = b""
        """The ID after which the objects of this node's last primary may have reached no other replica, if any."""
        self.reverted_primaries: dict[str, int] = {}
        """The Unix time to which the disks of each such node went back, while this replica has the later writes."""
        self.journal = ResyncJournal(replica, self.on_failed)
        self._on_ended = on_ended
        self._unreleased: list[LocatedObjects] = []
        self._session: ReceiverSession | None = None
        self._pending_session: ReceiverSession | None = None
        """A connection that has not completed its handshake yet."""
        self.async_receiver: AsyncReceiver | None = None
        if spool is not None:
            self.async_receiver = AsyncReceiver(
                replica, spool, lambda directories: self.on_backup(directories), self.on_failed
            )
            self.async_receiver.resume()

    def run_batch_step(self) -> bool:
        """Do one step of applying a batch. Return False if there is nothing to do."""
        return self.async_receiver is not None and not self.stop_reason and self.async_receiver.run_batch_step()

    def count_work_steps(self) -> int | None:
        """Return a number that changes as a batch or a checkpoint advances, or None if neither is in progress."""
        batches, session = self.async_receiver, self._session
        if batches is not None and batches.is_applying:
            return None if batches.apply_error else batches.step_count
        if session is not None and session.synced_checkpoints < session.started_checkpoints:
            return session.synced_checkpoints
        return None

    def report_progress(self) -> None:
        """Tell the primary, whose stop may be waiting for it, that a batch or a checkpoint has advanced."""
        if self._session is not None:
            self._session.send(Alive(), 1)

    def on_connected(self, link: PeerConnection) -> None:
        """Accept a connection from a primary.

        It replaces the active one once the handshake shows that it is not stale.
        """
        if self.stop_reason:
            link.close(self.stop_reason)
        else:
            if self._pending_session is not None:
                self._pending_session.close(
                    msg("directory_replica.other_primary_connected", "another primary has connected")
                )
            self._pending_session = ReceiverSession(self, link)

    def on_message(self, link: PeerConnection, number: int, message: ToReceiver) -> None:
        """Pass a frame from a primary to its session."""
        session = self._session_for_connection(link)
        if session is not None:
            session.on_message(number, message)

    def fast_path_session(self, link: PeerConnection) -> object:
        """Return the session if the fast path may apply its writes directly, or None if they need
        :meth:`on_message`.
        """
        session = self._session
        return session if session is not None and session.link is link and session.can_use_fast_path() else None

    def on_idle(self, link: PeerConnection) -> None:
        """Acknowledge what has been applied, because no more frames have arrived."""
        session = self._session_for_connection(link)
        if session is not None:
            session.acknowledge_applied()

    def on_disconnected(self, link: PeerConnection) -> None:
        """End the session of a connection that has broken."""
        session = self._session_for_connection(link)
        if session is not None:
            session.end()

    def on_failed(self, reason: str) -> None:
        """Stop after a disk failure, which may have lost data that was not written back, and notify the primary."""
        if not self.stop_reason:
            if self._session is not None:
                self._session.send(ReplicaFailed(reason))
            self.stop(reason)
            self._on_ended(reason)

    def stop(self, reason: str) -> None:
        """Stop following any primary, because this node is about to become the primary or the worker is exiting."""
        self.stop_reason = reason
        self.journal.stop_recording()
        for session in (self._session, self._pending_session):
            if session is not None:
                session.close(reason)

    def back_up_staged_objects(self) -> None:
        """Preserve the objects that an interrupted resync left staged, because this replica is about to become the
        primary.

        Some of these objects were on their way to another name, and no primary will send them again.
        """
        objects = self.replica.objects
        with suppress(ApplyError):  # on a full disk they stay staged; that must not prevent the start
            if objects.list_names(STAGING):
                while self._unreleased:  # Staged objects cannot leave the tree while they are in use.
                    self._unreleased.pop().clear()
                self.on_backup(
                    ResyncReceiver(objects, LocatedObjects(objects), preserve_all=True).finish_and_empty_staging(
                        self.replica.metadata_store.metadata.line
                    )
                )

    def _session_for_connection(self, link: PeerConnection) -> ReceiverSession | None:
        session = self._session
        if session is None or session.link is not link:
            session = self._pending_session
        return session if session is not None and session.link is link else None

    def is_active(self, session: ReceiverSession) -> bool:
        """Return whether this session is the one whose messages are applied."""
        return session is self._session

    def activate(self, session: ReceiverSession) -> None:
        """Make this session the active one, and close the previous one."""
        if self._session is session:
            return
        if self._session is not None:
            self._session.close(msg("directory_replica.other_primary_connected", "another primary has connected"))
        self._session, self._pending_session = session, None

    def release(self, located: LocatedObjects) -> None:
        """Take over the objects of a session that has ended."""
        self._unreleased = [objects for objects in (*self._unreleased, located) if not objects.is_empty()]
        self.release_located(located)

    def release_some(self) -> bool:
        """Release a few objects of the sessions that have ended, and return whether any are left."""
        while self._unreleased and not self._unreleased[-1].forget_some(RELEASES_PER_STEP):
            self._unreleased.pop()
        return bool(self._unreleased)
