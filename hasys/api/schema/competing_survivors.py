"""Recognize in a status that two servers of one site have each continued alone."""

from hasys.api.schema.protobuf_time_conversion import now
from hasys.model.coded_messages import concat, msg
from hasys.model.data_restore import describe_time
from hasys.model.progress import format_time_left
from hasys.v1 import api_pb2 as api

_SECONDS_PER_DAY = 86400


def describe_competing_survivors(status: api.StatusResponse) -> str:
    """Return the choice that the operator must make, or "" if there is no competitor or it is another site."""
    cluster = status.cluster
    if not cluster.quorum or not any((node.name, node.site) == (cluster.rival, cluster.home) for node in status.nodes):
        return ""
    return msg(
        "survivor.competing",
        "{leader} and {node} have each continued alone, so nothing is replicated; run 'hasys recover' to choose the "
        "one whose data to keep",
        leader=cluster.leader,
        node=cluster.rival,
    )


def describe_data_times(status: api.StatusResponse) -> list[str]:
    """Return lines about the age of the data on each of the two servers, and of its groups with older data."""
    cluster, lines = status.cluster, list[str]()
    older = {cluster.leader: cluster.older_data_times, cluster.rival: cluster.rival_older_data_times}
    for node, times in sorted(older.items()):
        lines.append(describe_data_time(node, cluster.data_times[node].seconds if node in cluster.data_times else 0))
        lines += [concat(group, ": ", describe_data_time(node, times[group].seconds)) for group in sorted(times)]
    return lines


def describe_data_time(node: str, unix_time: int) -> str:
    """Describe the last time at which the data on a node was known to be current. 0 means that there is no record."""
    if not unix_time:
        return msg("survivor.no_data_time", t"The age of the data on {node} is unknown.")
    age = max(0, now().seconds - unix_time)
    days = age // _SECONDS_PER_DAY
    return msg(
        "survivor.data_time",
        "The data on {node} is from {time} by its clock, {age} ago.",
        node=node,
        time=describe_time(unix_time),
        age=msg("survivor.age_days", "{count} days", count=days) if days > 1 else format_time_left(age),
    )
