"""A copy that follows a writer. One link counts at a time."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import suppress

from hasys.replication.behind import Behind
from hasys.replication.changes import ASIDE
from hasys.replication.messages import Lost, ToReceiver
from hasys.replication.mixture import Found, Mixture
from hasys.replication.outside import Copy, Link, Parcel
from hasys.replication.port import Cannot
from hasys.replication.session import Session


class Receiver:
    """One end of each link, for the worker, as long as this node does not write.

    The worker hands in what arrives with :meth:`received`, and calls :meth:`rest` when nothing more is there to read.
    """

    def __init__(self, copy: Copy, ended: Callable[[str], None], parcel: Parcel | None = None) -> None:
        """``ended``: this copy's life is over, and why; ``parcel``: for the rounds of a copy that is behind."""
        self.copy = copy
        self.over = ""
        self.kept: Callable[[Sequence[str]], None] = lambda _folders: None
        """Hears where a join has kept files that only this copy had."""
        self._ended = ended
        self._session: Session | None = None
        self._newcomer: Session | None = None
        """It has not said yet who it is."""
        self.behind: Behind | None = None
        if parcel is not None:
            self.behind = Behind(copy, parcel, lambda folders: self.kept(folders), self.failed)
            self.behind.resume()

    def work(self) -> bool:
        """Do a little of what is left; False: there is nothing."""
        return self.behind is not None and not self.over and self.behind.work()

    def connected(self, link: Link) -> None:
        """A writer has connected. It takes the place of an earlier one as soon as it has shown that it is not older."""
        if self.over:
            link.close(self.over)
        else:
            if self._newcomer is not None:
                self._newcomer.close("another writer has come")
            self._newcomer = Session(self, link)

    def received(self, link: Link, number: int, message: ToReceiver) -> None:
        """A frame from a writer."""
        session = self._of(link)
        if session is not None:
            session.received(number, message)

    def direct(self, link: Link) -> object:
        """The session whose next bytes of files may be written at once; None: they go through :meth:`received`."""
        session = self._session
        return session if session is not None and session.link is link and session.is_plain() else None

    def rest(self, link: Link) -> None:
        """Nothing more has arrived: confirm what was done."""
        session = self._of(link)
        if session is not None:
            session.confirm()

    def broken(self, link: Link) -> None:
        """Nothing comes from there any more."""
        session = self._of(link)
        if session is not None:
            session.end()

    def failed(self, why: str) -> None:
        """The disk failed: what was not written back may be gone."""
        if not self.over:
            if self._session is not None:
                self._session.say(Lost(why))
            self.end(why)
            self._ended(why)

    def end(self, why: str) -> None:
        """Serve nobody any more: this node is about to write, or the worker ends."""
        self.over = why
        for session in (self._session, self._newcomer):
            if session is not None:
                session.close(why)

    def keep_leftovers(self) -> None:
        """Keep what an interrupted resync left aside, because this replica is about to write.

        Some of these objects were on their way to another name, and no writer will send them again.
        """
        objects = self.copy.objects
        with suppress(Cannot):  # on a full disk they stay aside; that must not prevent the start
            if objects.names(ASIDE):
                self.kept(Mixture(objects, Found(objects), keep=True).finish(self.copy.keeper.notes.line))

    def _of(self, link: Link) -> Session | None:
        session = self._session
        if session is None or session.link is not link:
            session = self._newcomer
        return session if session is not None and session.link is link else None

    def counts(self, session: Session) -> bool:
        """Is it the one whose messages are carried out?"""
        return session is self._session

    def take_over(self, session: Session) -> None:
        """This session is the one that counts."""
        if self._session is not None and self._session is not session:
            self._session.close("another writer has come")
        self._session, self._newcomer = session, None
