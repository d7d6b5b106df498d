"""How the buckets of a farm are shared: by weight, and with as few moves as possible, since each costs its clients."""

from __future__ import annotations

from collections.abc import Mapping

from hasys.model.buckets import ALL_BUCKETS, BUCKET_COUNT, iter_buckets


def distribute_buckets(current: Mapping[str, int], weights: Mapping[str, int]) -> dict[str, int]:
    """Node -> its buckets. ``weights``: of the nodes that may serve; all 0 counts as all 1, none at all as nobody."""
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
    """Whole buckets: each node its part rounded down, the rest by the largest remainder, then to who had more."""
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
    """So many of them, the lowest."""
    chosen = 0
    for bit in iter_buckets(buckets):
        if count <= 0:
            break
        chosen |= bit
        count -= 1
    return chosen
