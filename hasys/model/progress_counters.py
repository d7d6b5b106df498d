"""The progress counters of directory replicas, which expose a disk that was reverted to a snapshot.

The primary and each in-sync replica raise one shared counter in turns. Each side stores its count durably before it
tells the other, so no crash leaves the two counts more than one apart. A replica that has forgotten a counter, as in a
resync, proves nothing and is not suspected.
"""

from collections.abc import Mapping

from hasys.model.coded_messages import msg


def is_reverted(count: int, peer_count: int) -> bool:
    """Return whether a replica has lost a count that its peer knows it to have stored. 0 stands for no counter."""
    return 0 < count < peer_count - 1


def find_reverted(counts: Mapping[str, Mapping[str, int]]) -> dict[str, str]:
    """Map each reverted replica to a newer one. ``counts`` has the counts of each node, by the node of the peer."""
    return {
        node: peer
        for node, own in counts.items()
        for peer, count in own.items()
        if is_reverted(count, counts.get(peer, {}).get(node, 0))
    }


def describe_revert(node: str, newer: str) -> str:
    return msg(
        "directory_replica.reverted",
        t"the directory replica on {node} is older than the one on {newer}, as after a revert to a snapshot",
    )
