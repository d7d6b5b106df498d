"""Distribute a farm's buckets by weight, moving as few as possible because each move disrupts clients."""

from collections.abc import Mapping

from hasys.model.farm_bucket_sets import ALL_BUCKETS, BUCKET_COUNT, iter_buckets


def distribute_buckets(current: Mapping[str, int], weights: Mapping[str, int]) -> dict[str, int]:
    """Divide a farm's client hash buckets among its nodes by weight, moving as few buckets as possible.

    Return each node's buckets as a bit mask.

    ``weights`` lists the nodes that may serve. If all weights are 0 they count as 1, and if there are none, no node
    gets any buckets.
    """
    counts = _bucket_counts(weights, current)
    shares, taken = {}, 0
    for node in sorted(counts):
        retained = _lowest_buckets(current.get(node, 0) & ~taken, counts[node])
        shares[node] = retained
        taken |= retained
    free = ALL_BUCKETS & ~taken
    for node in sorted(counts):
        added = _lowest_buckets(free, counts[node] - shares[node].bit_count())
        shares[node] |= added
        free &= ~added
    return shares


def _bucket_counts(weights: Mapping[str, int], current: Mapping[str, int]) -> dict[str, int]:
    """Return how many of a farm's client hash buckets each node should serve, according to its weight.

    Each share is rounded down. The remaining buckets go to the largest remainders, and then to the nodes that had more
    buckets.
    """
    effective = weights if any(weights.values()) else dict.fromkeys(weights, 1)
    total = sum(effective.values())
    if not total:
        return {}
    counts = {node: BUCKET_COUNT * weight // total for node, weight in effective.items()}
    order = sorted(
        effective, key=lambda node: (-(BUCKET_COUNT * effective[node] % total), -current.get(node, 0).bit_count(), node)
    )
    for node in order[: BUCKET_COUNT - sum(counts.values())]:
        counts[node] += 1
    return counts


def _lowest_buckets(buckets: int, count: int) -> int:
    """Return the lowest ``count`` buckets of a bit mask."""
    chosen = 0
    for bit in iter_buckets(buckets):
        if count <= 0:
            break
        chosen |= bit
        count -= 1
    return chosen
