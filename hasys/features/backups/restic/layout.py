"""How a :class:`Snapshot` is stored in the tags of a restic snapshot. Every later version must read this format."""

from collections.abc import Mapping
from datetime import datetime
from typing import Any
from urllib.parse import quote, unquote

from hasys.model.snapshots import METADATA_PATH, SCHEDULED, Snapshot

MARKER_TAG = "hasys"


def write_tags(snapshot: Snapshot) -> list[str]:
    values: dict[str, object] = {
        "group": snapshot.group,
        "owner": snapshot.owner,
        "node": snapshot.node,
        "reason": snapshot.reason,
        "previous": snapshot.previous,
        "changed": f"{snapshot.changed_share:.4f}",
        **{f"files:{path}": count for path, count in snapshot.directory_files.items()},
        **{f"bytes:{path}": size for path, size in snapshot.directory_bytes.items()},
        **{f"mass-change:{path}": 1 for path in snapshot.mass_changes},
        **{f"label:{name}": value for name, value in snapshot.labels.items()},
    }
    # restic splits a tag at each comma.
    return [MARKER_TAG, *(f"{quote(name, '/:')}={quote(str(value))}" for name, value in values.items())]


def read_snapshot(item: Mapping[str, Any]) -> Snapshot | None:
    """Convert an item of ``restic snapshots --json``. Return None if hasys has not written it."""
    tags = item.get("tags") or ()
    values = {unquote(name): unquote(value) for name, _, value in (tag.partition("=") for tag in tags)}
    if MARKER_TAG not in tags or not values.get("group"):
        return None

    def section(prefix: str) -> dict[str, str]:
        return {name.removeprefix(prefix): value for name, value in values.items() if name.startswith(prefix)}

    try:
        files, sizes = ({path: int(n) for path, n in section(prefix).items()} for prefix in ("files:", "bytes:"))
        changed_share = float(values.get("changed", 0))
    except ValueError:
        return None
    if not all(0 <= number < 1 << 56 for number in (*files.values(), *sizes.values(), changed_share)):
        return None
    return Snapshot(
        id=item["id"],
        time=datetime.fromisoformat(item["time"]).timestamp(),
        cluster=item.get("hostname", ""),
        group=values["group"],
        owner=values.get("owner", ""),
        node=values.get("node", ""),
        directories=tuple(sorted(path for path in item["paths"] if path != METADATA_PATH)),
        reason=values.get("reason", SCHEDULED),
        files=sum(files.values()),
        size_bytes=sum(sizes.values()),
        changed_share=changed_share,
        mass_changes=tuple(section("mass-change:")),
        previous=values.get("previous", ""),
        labels=section("label:"),
        directory_files=files,
        directory_bytes=sizes,
    )
