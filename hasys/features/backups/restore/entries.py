"""Find out which entries of this node's quarantine hold a whole state of a group's data. The functions block."""

from pathlib import Path

from hasys.config.state.quarantine import Quarantine, QuarantineEntry
from hasys.features.backups.restore.records import Copy, list_kept, read_record
from hasys.model.quarantined_data import EntrySummary


def summarize_entries(quarantine: Quarantine, group: str, state_dir: str) -> list[EntrySummary]:
    """Return the group's entries, the oldest first. ``state_dir`` has the records of its restores."""
    copies = filter(None, (read_record(state_dir, name, Copy) for name in list_kept(state_dir, quarantine)))
    by_location = {Path(tree.location): copy for copy in copies for tree in copy.trees}
    entries = (entry for entry in quarantine.entries() if entry.origin.group == group)
    return [_summarize(entry, by_location.get(entry.location, Copy(()))) for entry in entries]


def _summarize(entry: QuarantineEntry, copy: Copy) -> EntrySummary:
    origin = entry.origin
    is_database = not entry.covered_by and (entry.location / "data" / "PG_VERSION").exists()
    return EntrySummary(
        entry.id,
        entry.created,
        origin.kind,
        origin.resource,
        origin.path,
        str(entry.location),
        entry.complete and (is_database or copy.source is not None),
        copy.source,
        tuple(tree.path for tree in copy.trees),
    )
