"""A copy that follows a writer. One link counts at a time."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import suppress

from hasys.replication.behind import AsyncReceiver
from hasys.replication.changes import STAGING
from hasys.replication.messages import ReplicaFailed, ToReceiver
from hasys.replication.mixture import LocatedObjects, ResyncReceiver
from hasys.replication.outside import Link, LocalReplica, Spool
from hasys.replication.port import ApplyError
from hasys.replication.session import ReceiverSession


class Receiver:
    """One end of each link, for the worker, as long as this node does not write.

    The worker hands in what arrives with :meth:`received`, and calls :meth:`rest` when nothing more is there to read.
    """

    def __init__(self, replica: LocalReplica, on_ended: Callable[[str], None], spool: Spool | None = None) -> None:
        """``on_ended``: this copy's life is over, and why; ``spool``: for the rounds of a copy that is behind."""
        self.replica = replica
        self.stop_reason = ""
        self.on_backup: Callable[[Sequence[str]], None] = lambda _directories: None
        """Hears where a join has kept files that only this copy had."""
        self._on_ended = on_ended
        self._session: ReceiverSession | None = None
        self._pending_session: ReceiverSession | None = None
        """It has not said yet who it is."""
        self.async_receiver: AsyncReceiver | None = None
        if spool is not None:
            self.async_receiver = AsyncReceiver(
                replica, spool, lambda directories: self.on_backup(directories), self.on_failed
            )
            self.async_receiver.resume()

    def work(self) -> bool:
        """Do a little of what is left; False: there is nothing."""
        return self.async_receiver is not None and not self.stop_reason and self.async_receiver.work()

    def on_connected(self, link: Link) -> None:
        """A writer has connected. It takes the place of an earlier one as soon as it has shown that it is not older."""
        if self.stop_reason:
            link.close(self.stop_reason)
        else:
            if self._pending_session is not None:
                self._pending_session.close("another writer has come")
            self._pending_session = ReceiverSession(self, link)

    def on_message(self, link: Link, number: int, message: ToReceiver) -> None:
        """A frame from a writer."""
        session = self._session_of(link)
        if session is not None:
            session.on_message(number, message)

    def fast_path_session(self, link: Link) -> object:
        """The session whose next bytes of files may be written at once; None: they go through :meth:`on_message`."""
        session = self._session
        return session if session is not None and session.link is link and session.can_use_fast_path() else None

    def on_idle(self, link: Link) -> None:
        """Nothing more has arrived: confirm what was done."""
        session = self._session_of(link)
        if session is not None:
            session.acknowledge()

    def on_disconnected(self, link: Link) -> None:
        """Nothing comes from there any more."""
        session = self._session_of(link)
        if session is not None:
            session.end()

    def on_failed(self, reason: str) -> None:
        """The disk failed: what was not written back may be gone."""
        if not self.stop_reason:
            if self._session is not None:
                self._session.send(ReplicaFailed(reason))
            self.stop(reason)
            self._on_ended(reason)

    def stop(self, reason: str) -> None:
        """Serve nobody any more: this node is about to write, or the worker ends."""
        self.stop_reason = reason
        for session in (self._session, self._pending_session):
            if session is not None:
                session.close(reason)

    def back_up_staged(self) -> None:
        """Keep what an interrupted resync left aside, because this replica is about to write.

        Some of these objects were on their way to another name, and no writer will send them again.
        """
        objects = self.replica.objects
        with suppress(ApplyError):  # on a full disk they stay aside; that must not prevent the start
            if objects.list_names(STAGING):
                self.on_backup(
                    ResyncReceiver(objects, LocatedObjects(objects), preserve_all=True).finish(
                        self.replica.metadata_store.metadata.line
                    )
                )

    def _session_of(self, link: Link) -> ReceiverSession | None:
        session = self._session
        if session is None or session.link is not link:
            session = self._pending_session
        return session if session is not None and session.link is link else None

    def is_active(self, session: ReceiverSession) -> bool:
        """Is it the one whose messages are carried out?"""
        return session is self._session

    def activate(self, session: ReceiverSession) -> None:
        """This session is the one that counts."""
        if self._session is not None and self._session is not session:
            self._session.close("another writer has come")
        self._session, self._pending_session = session, None
