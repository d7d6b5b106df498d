"""The record of the last boot that this node ended with a shutdown without a majority.

The other nodes have then probably shut down too, and a former Active may have saved state that only it has.
"""

import json
from contextlib import suppress
from pathlib import Path

from hasys.config.state import records

_NAME = "last-shutdown"


def write(data_dir: Path, boot_id: str) -> None:
    """Record the shutdown. An error is ignored, because it must not hold up the shutdown."""
    with suppress(OSError):
        records.write(data_dir / _NAME, json.dumps({"boot_id": boot_id}).encode())


def read(data_dir: Path) -> str:
    """Return the ID of that boot, or "" if there is no usable record."""
    with suppress(OSError, records.Damaged):
        return records.read(data_dir / _NAME, lambda content: str(json.loads(content)["boot_id"])) or ""
    return ""
