"""Choose the snapshots from which lost groups come back. The module does no I/O."""

from collections.abc import Collection, Sequence

from hasys.model.coded_messages import msg
from hasys.model.data_restore import describe_time
from hasys.model.errors import Refused
from hasys.model.snapshots import UNDO, Snapshot, find_mass_change


def list_history(snapshots: Sequence[Snapshot], chosen: Snapshot) -> list[Snapshot]:
    """Return a snapshot and the earlier ones of the same group, newest first."""
    earlier = (item for item in snapshots if item.owner == chosen.owner and item.time < chosen.time)
    return [chosen, *sorted((item for item in earlier if item.reason != UNDO), key=lambda item: -item.time)]


def describe_doubts(snapshots: Sequence[Snapshot], chosen: Snapshot) -> list[str]:
    """Return the reasons why a snapshot may not have the data that its owner wants back."""
    own = [item for item in snapshots if item.group == chosen.group]
    history = list_history(own, chosen)
    return list(filter(None, (_describe_mass_change(own, chosen), _describe_rival(own, history))))


def _describe_mass_change(snapshots: Sequence[Snapshot], chosen: Snapshot) -> str:
    change = find_mass_change([item for item in snapshots if item.owner == chosen.owner and item.time <= chosen.time])
    if (intact := change.intact) is None:
        return ""
    return msg(
        "bare_restore.mass_change",
        "this backup of {group} follows a mass change in {paths}, as ransomware causes it; for the last backup before "
        "that ({time}), add '--backup {id}'",
        group=chosen.group,
        paths=", ".join(change.found_in[-1].mass_changes[:3]),
        time=describe_time(intact.time),
        id=intact.short_id,
    )


def _describe_rival(snapshots: Sequence[Snapshot], history: Sequence[Snapshot]) -> str:
    """A rehearsal on an isolated network continues the backups too, while production still takes its own."""
    chosen, began = history[0], history[-1].time
    originals = {item.owner for item in snapshots if item.time < began} - {chosen.owner}
    rivals = [item for item in snapshots if item.owner in originals and item.time > began and item.reason != UNDO]
    if not rivals:
        return ""
    rival = max(rivals, key=lambda item: item.time)
    return msg(
        "bare_restore.rival",
        "two clusters have backed up {group} in the same period, so this backup may be that of a test copy; for the "
        "last one of the older cluster {cluster} ({time}), add '--backup {id}'",
        group=chosen.group,
        cluster=rival.cluster,
        time=describe_time(rival.time),
        id=rival.short_id,
    )


def list_lost_groups(snapshots: Sequence[Snapshot], present: Collection[str], time: float | None) -> list[Snapshot]:
    """Return the last snapshot of each group that is not present, newest first. Raises :class:`Refused`."""
    usable = (item for item in snapshots if item.reason != UNDO and (time is None or int(item.time) <= time))
    last = {item.group: item for item in sorted(usable, key=lambda item: item.time) if item.group not in present}
    if len({item.cluster for item in last.values()}) > 1:
        raise Refused(
            msg(
                "bare_restore.several_clusters",
                "the repository has the backups of several clusters; name one of the groups {names}",
                names=", ".join(f"{item.group} ({item.cluster})" for item in last.values()),
            )
        )
    return sorted(last.values(), key=lambda item: -item.time)
