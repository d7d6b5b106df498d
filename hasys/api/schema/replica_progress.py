"""Describe the resync or the verification of a directory replica, for the status and for commands that wait."""

from hasys.model.coded_messages import join_texts, msg
from hasys.model.data_rate_and_size_units import format_bytes
from hasys.model.progress import describe_progress, describe_time_left
from hasys.v1 import api_pb2 as api

MINUTE, HOUR = 60, 3600


def describe_replica_progress(replica: api.CopyView) -> str:
    """Return the progress of the replica's resync or verification, or "" if it has neither."""
    return _describe_resync(replica) if replica.state == "Joining" else describe_verification(replica)


def describe_verification(replica: api.CopyView) -> str:
    """Return the progress of the replica's verification, or "" if none is unfinished."""
    if not replica.HasField("verification"):
        return ""
    status = replica.verification
    progress = describe_progress(status.bytes_done, status.bytes_total, status.rate, status.seconds_left)
    if status.paused:
        return msg("replica_status.verification_paused", t"the comparison with {replica.node} is paused at {progress}")
    return msg("replica_status.verifying", t"comparing with {replica.node}: {progress}")


def _describe_resync(replica: api.CopyView) -> str:
    size, seconds = format_bytes(replica.bytes_left), replica.time_left.seconds
    parts: list[str] = [msg("replica_status.resyncing", t"{replica.node} is resyncing: {size} left")]
    if replica.rate:
        parts.append(f"{format_bytes(replica.rate)}/s")
    if seconds >= HOUR:
        parts.append(describe_time_left(seconds))
    elif seconds:
        parts.append(msg("replica_status.minutes_left", "{minutes} min", minutes=max(1, round(seconds / MINUTE))))
    return join_texts(", ", parts)
