"""Hold back a difference in a shared PostgreSQL configuration file while the change is still on its way.

The nodes examine their files at different moments. Without this, every edit on the primary would end the redundancy of
its group for a few seconds and raise warnings.
"""

from collections.abc import Iterable

from hasys.v1 import objects_pb2 as pb

SETTLE_SECONDS = 15.0
"""The time within which a standby installs a change, and both nodes report it."""


def hold_back(
    stored: pb.Group, updated: pb.Group, databases: Iterable[pb.PostgreSQL], first_seen: dict[str, float], now: float
) -> bool:
    """Remove the recent differences in shared files from ``updated``, and return whether there are any.

    ``first_seen`` keeps the time at which each of them appeared from one call to the next.
    """
    prefixes = tuple(
        f"file:{database.spec.cluster}/"
        if database.spec.cluster.startswith("/")
        else f"file:/etc/postgresql/{database.spec.cluster}/"
        for database in databases
        if database.spec.shared_config
        and not any(report.postgresql.config.error for report in database.status.copies.values())
    )
    differences, known = updated.status.comparison.differences, {d.key for d in stored.status.comparison.differences}
    new = {d.key for d in differences if d.key.startswith(prefixes) and d.key.endswith(".conf")} - known
    times = {key: first_seen.get(key, now) for key in new}
    first_seen.clear()
    first_seen.update(times)
    held = {key for key, since in times.items() if now < since + SETTLE_SECONDS}
    for index in reversed(range(len(differences))):
        if differences[index].key in held:
            del differences[index]
    return bool(held)
