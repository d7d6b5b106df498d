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

from hasys.replication.applying import Applying
from hasys.replication.messages import Located, Taken, ToReceiver
from hasys.replication.mixture import NOT_HERE, Found, Mixture
from hasys.replication.outside import Copy, Done, Parcel
from hasys.replication.port import Cannot

TRIES = 10
"""After so many a round is given up for which files are missing."""


class Behind:
    """The rounds of one copy, as long as its worker does not write."""

    def __init__(
        self, copy: Copy, parcel: Parcel, kept: Callable[[Sequence[str]], None], failed: Callable[[str], None]
    ) -> None:
        """``kept``: see :attr:`hasys.replication.receiver.Receiver.kept`; ``failed``: so is the disk."""
        self.collects = False
        self.trouble = ""
        """Why the round that is here cannot be made the copy's state."""
        self._copy = copy
        self._parcel = parcel
        self._kept = kept
        self._failed = failed
        self._found = Found(copy.objects)
        self._name, self._count = b"", 0
        """Of the round that is collected, and how many messages of it are here."""
        self._joined: Mixture | None = None
        self._applying: Applying | None = None
        self._failures = 0
        self._taken: Taken | None = None
        self._waiting: list[Done] = []

    @property
    def busy(self) -> bool:
        """A whole round is being made the copy's state: nobody else may use the copy meanwhile."""
        return self._taken is not None

    def when_idle(self, then: Done) -> None:
        """Now, or once that is done."""
        if self.busy:
            self._waiting.append(then)
        else:
            then()

    # ---- collecting ----

    def begin(self, name: bytes, joined: Mixture | None) -> int:
        """A round comes: how many of its messages are here? ``joined``: this is all that the copy still lacks of its
        first whole state."""
        self.collects, self._joined = True, joined or self._joined
        if name != self._name:
            self._name, self._count = name, 0
            self._parcel.clear()
        return self._count

    def add(self, message: ToReceiver) -> bool:
        """False: there is no room for it, and the copy stays as it is."""
        self._count += 1
        if isinstance(message, Located):
            with suppress(Cannot):  # it lies elsewhere here: the writer asks about bytes of what is in its place
                self._found.locate(message.id, message.parent, message.name)
        self.collects = self._parcel.add(message)
        if not self.collects:
            self._name = b""
            self._parcel.clear()
        return self.collects

    def pause(self) -> None:
        """The connection broke: the rest may come by another one."""
        self.collects = False
        if not self.busy:
            self._found.clear()

    def taken(self, message: Taken, then: Done) -> bool:
        """All of it is here. ``then``: the copy is like this. False: there is no room."""
        if not self.add(message):
            return False
        self.collects, self._taken, self._name = False, message, b""
        self._waiting.append(then)
        if self._joined is None:
            self._parcel.seal(self._begin)
        else:
            self._copy.objects.sync(self._seal)
        return True

    def _seal(self, error: str) -> None:
        """What the join brought is on the disk: after a crash the round alone is done again."""
        if error:
            return self._failed(error)
        return self._parcel.seal(self._begin)

    # ---- applying ----

    def resume(self) -> None:
        """An earlier worker may have collected a whole round."""
        if not self._parcel.whole:
            return self._parcel.clear()
        (last,) = deque(self._parcel.read(), maxlen=1) or (None,)
        notes = self._copy.keeper.notes
        if not isinstance(last, Taken) or last.generation < notes.floor:
            return self._parcel.clear()  # somebody newer has had this copy since
        self._taken = last
        return self._begin()

    def _begin(self) -> None:
        """Nothing of the copy changes before its notes say that it is a mixture."""
        keeper = self._copy.keeper
        keeper.write(replace(keeper.notes, joining=True), self._again)

    def _again(self) -> None:
        self._found.clear()
        notes, mixture = self._copy.keeper.notes, Mixture(self._copy.objects, self._found, keep=False)
        if self._joined is None:  # its worker ended meanwhile: what that has set aside is kept all the same
            self._joined = Mixture(self._copy.objects, self._found, keep=notes.line != notes.copies.line)
        self._applying = Applying(self._copy.objects, self._found, mixture, self._parcel)

    def work(self) -> bool:
        """Do a little; False: there is nothing to do before something arrives."""
        if self._applying is None:
            return False
        try:
            if self._applying.step():
                return True
        except Cannot as e:
            self.trouble, self._applying = str(e), None
            return False
        self.trouble, self._applying, self._failures = "", None, 0
        self._copy.objects.sync(self._made)
        return False

    def retry(self) -> None:
        """There may be room now. If files are missing that should be here, the copy has to join anew."""
        if not self.trouble or self._applying is not None:
            return
        self._failures += self.trouble == NOT_HERE
        if self._failures < TRIES:
            self._again()
        else:
            self._parcel.clear(partial(self._failed, f"its next state cannot be made: {self.trouble}"))

    def _made(self, error: str) -> None:
        """All of it is on the disk: what is left aside belongs to nobody."""
        assert self._taken is not None
        assert self._joined is not None
        if error:
            return self._failed(error)
        self._found.clear()
        try:
            kept = self._joined.finish(self._copy.keeper.notes.line)
        except Cannot as e:
            self.trouble = str(e)
            return None
        if kept:
            self._kept(kept)
        self._joined = None
        self._copy.lists.clear(lambda: None)
        self._copy.lists.open(self._taken.mark)
        return self._copy.objects.sync(self._synced)

    def _synced(self, error: str) -> None:
        if error:
            return self._failed(error)
        assert self._taken is not None
        taken, keeper = self._taken, self._copy.keeper
        notes = replace(keeper.notes, joining=False, line=keeper.notes.copies.line, until=taken.time, clock=taken.node)
        good = partial(self._copy.lists.good, taken.mark.name, partial(self._parcel.clear, self._done))
        return keeper.write(notes, good)

    def _done(self) -> None:
        self._taken = None
        waiting, self._waiting = self._waiting, []
        for then in waiting:
            then()
