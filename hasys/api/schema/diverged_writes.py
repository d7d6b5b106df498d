"""Describe the acknowledged writes that are out of service because two sides of a group have written separately."""

from collections.abc import Callable, Iterable, Iterator

from google.protobuf.timestamp_pb2 import Timestamp

from hasys.model.coded_messages import join_texts, msg
from hasys.v1 import objects_pb2 as pb


def list_unresolved(status: pb.GroupStatus) -> list[pb.DivergedWrites]:
    """Return the writes for which no user has chosen a side yet."""
    return [writes for writes in status.diverged_writes if not writes.resolved]


def explain_unresolved(group: pb.Group) -> str:
    """Return why the group does not count as redundant, or ""."""
    names = ", ".join(sorted({writes.node for writes in list_unresolved(group.status)}))
    return names and msg(
        "divergence.unresolved",
        "writes that {names} acknowledged are out of service; run 'hasys data quarantine resolve {group}'",
        names=names,
        group=group.metadata.name,
    )


def describe_writes(diverged: Iterable[pb.DivergedWrites], format_time: Callable[[Timestamp], str]) -> str:
    """Say which writes these are, and from when. Several divergences of one replica make one clause."""
    by_replica: dict[tuple[str, str], list[pb.DivergedWrites]] = {}
    for writes in diverged:
        by_replica.setdefault((writes.node, ", ".join(writes.resources)), []).append(writes)

    def describe() -> Iterator[str]:
        for (node, names), parts in sorted(by_replica.items()):
            if all(part.commits for part in parts):
                count = sum(part.commits for part in parts)
                what = msg(
                    "divergence.commits",
                    "{count} commit{en_s} to {names}",
                    count=count,
                    en_s="s" * (count != 1),
                    names=names,
                )
            else:
                what = msg("divergence.writes", t"the writes to {names}")
            if all(part.HasField("since") for part in parts):
                time = format_time(Timestamp(seconds=min(part.since.seconds for part in parts)))
                yield msg("divergence.since", t"{what} on {node} from {time} on")
            else:
                time = format_time(Timestamp(seconds=max(part.found.seconds for part in parts)))
                yield msg("divergence.before", t"{what} that {node} made alone before {time}")

    return join_texts("; ", describe())
