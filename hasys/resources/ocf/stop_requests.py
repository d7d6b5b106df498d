"""Find and request the stops of OCF resources. Every agent loads this module, also without the rest of the kind."""

from collections.abc import Container
from pathlib import Path

from hasys.resources.adoption_records import RuntimeRecords
from hasys.util import stop_markers

DIRECTORY = "ocf.stops"
"""The directory of the markers among the runtime records. No group can have this name."""


def list_markers(records: RuntimeRecords) -> list[Path]:
    """Return the markers and the stop requests of this node. Each is in a directory with the name of its group."""
    return list((records.directory / DIRECTORY).glob("*/*"))


def request_stops(records: RuntimeRecords, group: str, *, keep: Container[str] = ()) -> None:
    """Request the stop of every resource of the group that has a marker, except for those named in ``keep``."""
    for path in (records.directory / DIRECTORY / group).glob("*"):
        if not path.suffix and path.name not in keep:
            stop_markers.request_stop(str(path))
