"""The ordered stream in which the primary sends changes to all receivers."""

from typing import Protocol

from hasys.directories.protocol.change_map import ChangeMap
from hasys.directories.protocol.changes import ROOT, Change, Created, Linked, ObjectId, Removed, Renamed, Written
from hasys.directories.protocol.connected_replica_state import Peer
from hasys.directories.protocol.intent_cache import ancestor_locations
from hasys.directories.protocol.messages import Forgotten, Located, ToReceiver
from hasys.directories.protocol.storage_interfaces import ObjectStore
from hasys.directories.protocol.wire import pack


class ChangeWatcher(Protocol):
    """Observes each change in the event loop iteration in which it is made."""

    def on_change(self, change: Change) -> None:
        """Record a change of any kind."""

    def record_write(self, id: ObjectId, offset: int, size: int) -> None:
        """Record a write. The native fast path calls this instead of :meth:`on_change`, and handles most writes."""


class ChangeStream:
    """Numbers the changes and sends them to all receivers. Each frame is encoded only once.

    The native fast path accesses the public attributes by name.
    """

    def __init__(self, objects: ObjectStore) -> None:
        self.number = 0
        """The sequence number of the last change."""
        self.receivers: tuple[Peer, ...] = ()
        self.located: set[ObjectId] = set()
        """The objects whose location has been sent to every receiver."""
        self.change_map = ChangeMap(objects)
        self.watchers: tuple[ChangeWatcher, ...] = (self.change_map,)
        """The change map, followed by the watchers that track changes for asynchronous replicas."""
        self._objects = objects

    def add_watcher(self, watcher: ChangeWatcher) -> None:
        """Notify a watcher of all later changes."""
        if watcher not in self.watchers:
            self.watchers += (watcher,)

    def remove_watcher(self, watcher: ChangeWatcher) -> None:
        self.watchers = tuple(other for other in self.watchers if other is not watcher)

    def send(self, message: ToReceiver) -> None:
        """Send a message that has no sequence number of its own to all receivers."""
        if self.receivers:
            frame = pack(message, self.number)
            for peer in self.receivers:
                peer.link.send(frame)

    def send_to_receiver(self, peer: Peer, message: ToReceiver) -> None:
        """Send a message to one receiver, in order with the rest of the stream."""
        peer.link.send(pack(message, self.number))

    def send_change(self, change: Change) -> None:
        """Assign the next sequence number to a change that was made locally, and send it to all watchers and
        receivers.
        """
        for watcher in self.watchers:
            watcher.on_change(change)
        receivers = self.receivers
        if not receivers:
            self.number += 1
            return
        if type(change) is Written:
            if change.id not in self.located:
                self.locate(change.id)
        else:
            self._send_referenced_locations(change)
            for peer in receivers:
                if peer.join is not None:
                    peer.join.on_change(change)
        self.number += 1  # Only now, or a receiver could acknowledge the change as soon as it has the locations.
        frame = pack(change, self.number)
        for peer in receivers:
            if peer.async_sender is not None and type(change) is Written:
                peer.async_sender.defer_write(change)
            elif peer.join is not None and type(change) is Written and peer.is_resync_backlog_full():
                peer.join.defer_write(change)
            else:
                peer.link.send(frame)

    def _send_referenced_locations(self, change: Change) -> None:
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
        """Make sure that all receivers know the location of an object. Return False if it has no name any more."""
        if id in self.located or id == ROOT:
            return True
        chain, _ = ancestor_locations(self._objects, id, self.located)
        for link_id, location in chain:
            self.located.add(link_id)
            self.send(Located(link_id, location.parent, location.name))
        return bool(chain)

    def forget(self, id: ObjectId) -> None:
        """Tell the receivers that the kernel has forgotten an object, except for those that are still comparing it."""
        self.located.discard(id)
        if self.receivers:
            frame = pack(Forgotten(id), self.number)
            for peer in self.receivers:
                work = peer.join or peer.verifier
                if work is None or not work.needs_object_addressable(id):
                    peer.link.send(frame)
