"""The set of copies as its writer knows it, and the changes that the writer asks for, one at a time."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from functools import partial

from hasys.model.copyset import Add, Begin, Change, CopySet, Drop, Report, Settle, alone
from hasys.model.errors import Refused
from hasys.replication.outside import Answer, Copy, Done, Store


class Agreement:
    """What counts is what the store answered last; what was asked and not answered may still come true."""

    def __init__(self, copy: Copy, store: Store, changed: Done, ended: Callable[[str], None]) -> None:
        """``changed``: the set is another one, or may be asked for again; ``ended``: this node writes no more."""
        self._copy = copy
        self._store = store
        self._changed = changed
        self._ended = ended
        self.copies = CopySet()
        self.noted = 0
        """The generation that stands in this copy's own notes."""
        self.busy = False
        self.unsure = False
        """Something was asked for and not answered: the store may have another set than this."""
        self._epoch = 0
        self.begun = 0
        """The generation that this writer's begin made; 0: it does not write yet."""
        self._asked: dict[str, int] = {}
        """Nodes that may have been added, and the generation for which that was asked."""
        self._since: int | None = None
        """What was decided without the store goes on from the record that began then."""
        self._fork = 0
        """The generation of that record; see :attr:`Notes.since`."""

    def begin(self, known: CopySet, epoch: int, begin: Begin, then: Done) -> None:
        """Become the one that writes. Before that is asked for, the notes say that nobody older is served."""
        self.copies, self._epoch = known, epoch
        notes = self._copy.keeper.notes
        floor = max(notes.floor, known.generation + 1)
        ask = partial(self._store.ask, begin, known.generation, partial(self._answered_begin, begin, then))
        if known.kept and self._decided_more(known):
            report = Report(notes.copies, known.begun)
            ask = partial(self._store.ask, report, known.generation, partial(self._told_first, begin, then))
        self._copy.keeper.write(replace(notes, floor=floor), ask)

    def _decided_more(self, known: CopySet) -> bool:
        """An earlier worker of this node went on alone, and the store may not have heard of it."""
        noted = self._copy.keeper.notes
        return noted.copies.writer == self._copy.node and noted.newest(known) is not known

    def _newest(self, known: CopySet) -> CopySet:
        """The last set that this copy heard of, from whoever wrote. Raises ``Refused`` when it is good for nothing."""
        notes = self._copy.keeper.notes
        if notes.joining:
            raise Refused(
                f"the copy on {self._copy.node} is a mixture of old and new files: it was being brought up to date"
            )
        return notes.newest(known)

    def _told_first(self, begin: Begin, then: Done, answer: Answer) -> None:
        # The leader may have read the same decision in this replica's status, and then refuses the report as old.
        is_newer = answer.copies is not None and answer.copies.generation > self.copies.generation
        if answer.alone or (answer.refused and not is_newer):
            return self._answered_begin(begin, then, answer)
        return self.begin(answer.copies or self.copies, self._epoch, begin, then)

    def _answered_begin(self, begin: Begin, then: Done, answer: Answer) -> None:
        known, node = self.copies, self._copy.node
        if answer.alone:
            try:
                self.copies = alone(self._newest(known), begin, node, self._epoch)
            except Refused as e:
                return self._ended(str(e))
            self._since, self._fork = known.begun, known.generation
        elif answer.copies is None or answer.refused:
            newer = answer.copies or known
            if answer.refused and (newer.generation <= known.generation or not newer.may_serve(node, begin.life)):
                return self._ended(answer.refused)
            return self.begin(newer, self._epoch, begin, then)
        else:
            self.copies = answer.copies
        self.begun = self.copies.begun
        self._note()
        return then()

    def needed(self) -> set[str]:
        """The nodes without whose copies nothing is confirmed."""
        return {*self.copies.members, *self._asked} - {self._copy.node}

    def ask(self, change: Add | Drop | Settle) -> None:
        """Ask for it, for the set as it is known now. What was decided alone is reported first."""
        if self.busy:
            return
        self.busy = True
        if isinstance(change, Add):
            self._asked[change.node] = self.copies.generation
        self._store.ask(change, self.copies.generation, partial(self._answered, change))

    def report(self) -> bool:
        """Tell the store what was decided without it; False: nothing was."""
        if self._since is None:
            return False
        if not self.busy:
            self.busy = True
            report = Report(self.copies, self._since)
            self._store.ask(report, self.copies.generation, partial(self._answered, report))
        return True

    def _answered(self, change: Change, answer: Answer) -> None:
        self.busy = False
        if answer.alone:
            self._decide(change)
        elif answer.copies is not None and answer.copies.generation > self.copies.generation:
            self._learn(answer.copies)
        elif answer.copies is not None and isinstance(change, Report):
            return self._ended(answer.refused)
        else:
            self.unsure |= answer.copies is None
            if answer.copies is not None:
                self.report()
            return None  # asked again at the next tick
        return self._changed()

    def _decide(self, change: Change) -> None:
        if isinstance(change, Add | Report):
            return
        if self._since is None:
            self._since, self._fork = self.copies.begun, self.copies.generation
        self.copies = alone(self.copies, change, self._copy.node, self._epoch)
        self.unsure = False
        self._asked.clear()  # nobody else can start while this node has the right to go on alone
        self._note()

    def _learn(self, copies: CopySet) -> None:
        if copies.begun != self.begun:
            return self._ended(f"{copies.writer} writes now")
        self._since, self._fork = None, 0
        self.copies, self.unsure = copies, False
        self._asked = {node: at for node, at in self._asked.items() if at >= copies.generation}
        return self._note()

    def _note(self) -> None:
        keeper, copies = self._copy.keeper, self.copies
        notes = replace(
            keeper.notes,
            copies=copies,
            line=copies.line,
            floor=max(keeper.notes.floor, copies.generation),
            joining=False,
            since=self._fork,
            until=0,
            clock="",
        )
        keeper.write(notes, partial(self._written, copies.generation))

    def _written(self, generation: int) -> None:
        self.noted = max(self.noted, generation)
        self._changed()
