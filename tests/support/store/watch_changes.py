"""Summaries of the changes that a watch delivers."""

from hasys.api.schema.kinds import metadata
from hasys.v1.api_pb2 import WatchResponse

ADDED, MODIFIED, DELETED, SYNCED = (
    WatchResponse.ADDED, WatchResponse.MODIFIED, WatchResponse.DELETED, WatchResponse.SYNCED,
)  # fmt: skip


def change_summary(response: WatchResponse) -> list[tuple[int, str]]:
    """Return the type and object name of each change in a response."""
    return [
        (change.type, metadata(change.object).name if change.object.WhichOneof("kind") else "")
        for change in response.changes
    ]
