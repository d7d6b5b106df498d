"""Describe a group's restore for ``hasys status``."""

from __future__ import annotations

from collections.abc import Iterator

from hasys.api.schema.prose_fields import get_prose
from hasys.model.coded_messages import msg
from hasys.model.data_restore import describe_activity
from hasys.v1 import api_pb2 as api


def summarize_restore(group: api.GroupView) -> Iterator[str]:
    """Yield the progress of a restore, or the way out of one that keeps the service from starting."""
    status = group.restore
    if status.unfinished and status.problem:
        if status.problem not in group.reason:
            yield get_prose(status, "problem")
    elif status.unfinished and group.stopped:
        yield msg("restore_summary.at_next_start", "a restore is unfinished, and continues at the next start")
    elif status.phase in ("Fetching", "Keeping", "Replacing"):
        yield describe_activity(status.phase, status.percent)
