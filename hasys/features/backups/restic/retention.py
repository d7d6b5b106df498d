"""Decide which snapshots have expired. restic's own rules trust the clock, and know nothing of mass changes."""

from collections.abc import Collection, Sequence

from hasys.model.snapshots import UNDO, Snapshot

_DAY_SECONDS = 86_400
UNDO_SECONDS = 7 * _DAY_SECONDS
"""The least time for which the snapshot from before a restore is kept."""
MASS_CHANGE_SECONDS = 30 * _DAY_SECONDS
"""How much longer than others the snapshots on both sides of a mass change are kept."""
CLOCK_TOLERANCE_SECONDS = 300


def find_latest(snapshots: Sequence[Snapshot], now: float) -> Snapshot | None:
    """Return the snapshot that was taken last. After a clock was set back, others have later times."""
    succeeded = {item.previous for item in snapshots}
    return max(
        snapshots,
        key=lambda item: (item.id not in succeeded, item.time <= now + CLOCK_TOLERANCE_SECONDS, item.time),
        default=None,
    )


def find_expired(
    snapshots: Sequence[Snapshot], owner: str, now: float, *, every: float, keep: float, pinned: Collection[str] = ()
) -> list[Snapshot]:
    """Return the snapshots of ``owner`` that may be deleted, oldest first. ``pinned`` has IDs or their beginnings."""
    own = sorted((item for item in snapshots if item.owner == owner and item.time <= now), key=lambda item: item.time)
    horizon = _find_horizon(own, now, keep, min(keep, max(2 * every, min(keep / 4, _DAY_SECONDS))))
    ordinary = [item for item in own if item.reason != UNDO]
    with_files = [item for item in ordinary if item.files]
    kept = {item.id for item in (find_latest(own, now), *ordinary[-1:], *with_files[-1:]) if item}
    misdated = {item.id for item in snapshots if item.time > now}
    kept |= {item.id for item in own if item.previous in misdated}  # They prove that those are not the latest.
    for item in own:
        if item.mass_changes and item.time >= horizon - MASS_CHANGE_SECONDS:
            kept |= {item.id, item.previous, item.last_intact}
        is_recent_undo = item.reason == UNDO and item.time >= horizon + keep - UNDO_SECONDS
        if is_recent_undo or item.id.startswith(tuple(filter(None, pinned))):
            kept.add(item.id)
    return [item for item in own if item.time < horizon and item.id not in kept]


def _find_horizon(snapshots: Sequence[Snapshot], now: float, keep: float, longest_gap: float) -> float:
    """Return the time of the newest snapshot that is older than ``keep``. It stays, to cover the whole period.

    A gap between snapshots counts only up to ``longest_gap``. Otherwise the first backup after a jump of the clock or
    a long outage would expire all others.
    """
    age, time = 0.0, now
    for item in reversed(snapshots):
        age, time = age + min(time - item.time, longest_gap), item.time
        if age > keep:
            break
    return time
