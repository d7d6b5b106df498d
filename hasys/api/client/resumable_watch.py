"""Merge the segments of an interrupted watch into one stream without gaps or duplicates."""

from collections.abc import Callable, Mapping

from hasys.api.schema.kinds import Ref, has_labels, metadata, ref_of
from hasys.api.schema.resource_versions import is_in_lower_range, rewind_event_position
from hasys.v1 import objects_pb2 as pb
from hasys.v1.api_pb2 import Change, WatchResponse


class WatchMerger:
    """A filter that tracks which objects the consumer of a watch has seen.

    After :meth:`relist`, the next responses are a fresh list. Only differences are passed on, and objects that are
    missing from the list are reported as DELETED before SYNCED.
    """

    def __init__(
        self, event_filter: Callable[[pb.Object], bool] = lambda _: True, labels: Mapping[str, str] | None = None
    ) -> None:
        """``event_filter`` selects the events that the consumer wants, and ``labels`` selects the other objects."""
        self._event_filter = event_filter
        self._labels = labels or {}
        self._known: dict[Ref, pb.Object] = {}
        self._unseen: set[Ref] = set()
        self._last_event = (0, 0)
        """The version and number of the last event.

        Nothing else is kept, because the number of events here is unbounded.

        The version is compared first, because event numbers restart after a restore from a backup and versions do not.
        """
        self._listing = True
        self._is_substitute = False
        self._must_relist = False
        self.version = 0
        """The resource version to resume from, or 0 while a list is incomplete."""

    @property
    def cursor(self) -> str:
        """The position of the last event that the consumer has seen, or "" if there is none."""
        version, number = self._last_event
        return f"e{number}@{version}" if number else ""

    def on_open(self, is_substitute: bool) -> None:
        """Record whether the next responses come from a substitute for this node's own server.

        Such a server may belong to a generation that this node has left, so its lower versions replace nothing.
        """
        self._is_substitute = is_substitute

    def relist(self) -> None:
        """Prepare for a restarted watch, whose responses list all objects again."""
        self._listing, self._must_relist = True, False
        self._unseen = set(self._known)
        self.version = 0

    def merge(self, response: WatchResponse) -> WatchResponse:
        """Return the changes in the response that are new to the consumer."""
        merged = WatchResponse(resource_version=response.resource_version, missed_events=response.missed_events)
        if not self._is_substitute:
            self._last_event = rewind_event_position(self._last_event, response.resource_version)
        for change in response.changes:
            if change.type == WatchResponse.SYNCED:
                self._delete_unseen(merged)
                self._listing = False
                merged.changes.append(change)
            elif change.type == WatchResponse.PROGRESS:
                self._listing = False
            else:
                self._merge_change(change, merged)
        if not self._listing and not self._must_relist:
            self.version = response.resource_version
        return merged

    def _merge_change(self, change: Change, merged: WatchResponse) -> None:
        ref = ref_of(change.object)
        if ref.kind == "Event":
            position = event_position(change.object.event)
            if position > self._last_event:
                self._last_event = position
                if self._event_filter(change.object):
                    merged.changes.append(change)
            return
        self._unseen.discard(ref)
        known = self._known.get(ref)
        if change.type == WatchResponse.DELETED or not has_labels(change.object, self._labels):
            if known is not None:
                del self._known[ref]
                merged.changes.add(type=WatchResponse.DELETED, object=change.object)
            return
        new = metadata(change.object)
        if known is not None:
            old = metadata(known)
            if old.uid != new.uid:  # deleted and recreated while disconnected
                merged.changes.add(type=WatchResponse.DELETED, object=known)
                known = None
            elif is_in_lower_range(new.resource_version, old.resource_version):
                if self._is_substitute:
                    self._must_relist = True
                    return
            elif old.resource_version >= new.resource_version:
                return
        self._known[ref] = change.object
        change_type = WatchResponse.ADDED if known is None else WatchResponse.MODIFIED
        merged.changes.add(type=change_type, object=change.object)

    def _delete_unseen(self, merged: WatchResponse) -> None:
        for ref in sorted(self._unseen):
            merged.changes.add(type=WatchResponse.DELETED, object=self._known.pop(ref))
        self._unseen.clear()


def event_position(event: pb.Event) -> tuple[int, int]:
    """Return a key that increases with each event of a cluster, even across a restore from a backup."""
    return event.metadata.resource_version, int(event.metadata.name[1:])
