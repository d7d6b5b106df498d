"""The one order in which all receivers get everything."""

from __future__ import annotations

from typing import Protocol

from hasys.replication.changes import ROOT, Change, Created, Linked, ObjectId, Removed, Renamed, Written
from hasys.replication.listing import ancestry
from hasys.replication.messages import Forgotten, Located, ToReceiver
from hasys.replication.peer import Peer
from hasys.replication.port import ObjectStore
from hasys.replication.wire import pack


class ChangeWatcher(Protocol):
    """Hears of each change in the turn in which it was made."""

    def on_change(self, change: Change) -> None:
        """Whatever it was."""

    def wrote(self, id: ObjectId, offset: int, size: int) -> None:
        """The same for most bytes of files, from the fast path."""


class ChangeStream:
    """What is sent here goes to all who get the changes; each frame is packed once."""

    def __init__(self, objects: ObjectStore) -> None:
        self.number = 0
        """Of the last change."""
        self.receivers: tuple[Peer, ...] = ()
        self.located: set[ObjectId] = set()
        """What every receiver has been told the place of."""
        self.watchers: tuple[ChangeWatcher, ...] = ()
        """Who marks what changes."""
        self._objects = objects

    def add_watcher(self, watcher: ChangeWatcher) -> None:
        """From now on it hears of changes."""
        if watcher not in self.watchers:
            self.watchers += (watcher,)

    def send(self, message: ToReceiver) -> None:
        """Something that is no change of its own."""
        if self.receivers:
            frame = pack(message, self.number)
            for peer in self.receivers:
                peer.link.send(frame)

    def send_to(self, peer: Peer, message: ToReceiver) -> None:
        """To one alone, in the same order."""
        peer.link.send(pack(message, self.number))

    def send_change(self, change: Change) -> None:
        """It was made here."""
        self.number += 1
        for watcher in self.watchers:
            watcher.on_change(change)
        receivers = self.receivers
        if not receivers:
            return
        if type(change) is Written:
            if change.id not in self.located:
                self.locate(change.id)
        else:
            self._locate_referenced(change)
            if type(change) is Renamed:
                for peer in receivers:
                    if peer.join is not None:
                        peer.join.on_rename(change)
        frame = pack(change, self.number)
        for peer in receivers:
            if peer.async_sender is not None and type(change) is Written:
                peer.async_sender.defer_write(change)
            elif peer.join is not None and type(change) is Written and peer.is_lagging():
                peer.join.defer_write(change)
            else:
                peer.link.send(frame)

    def _locate_referenced(self, change: Change) -> None:
        match change:
            case Created(parent, _, id):
                self.locate(parent)
                self.located.add(id)
            case Removed(parent):
                self.locate(parent)
            case Renamed(parent, _, to):
                self.locate(parent)
                self.locate(to)
            case Linked(id, parent):
                self.locate(id)
                self.locate(parent)
            case _:
                self.locate(change.id)

    def locate(self, id: ObjectId) -> bool:
        """Receivers know where it lies; False: it has no name any more."""
        if id in self.located or id == ROOT:
            return True
        chain, _ = ancestry(self._objects, id, self.located)
        for link_id, location in chain:
            self.located.add(link_id)
            self.send(Located(link_id, location.parent, location.name))
        return bool(chain)

    def forget(self, id: ObjectId) -> None:
        """The kernel does not need it any more; a join may."""
        self.located.discard(id)
        if self.receivers:
            frame = pack(Forgotten(id), self.number)
            for peer in self.receivers:
                if peer.join is None or not peer.join.is_holding(id):
                    peer.link.send(frame)
