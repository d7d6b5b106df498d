"""Repair restic's cache. restic does not sync it, and version 0.14 keeps using what a power loss has left of a file."""

import hashlib
from contextlib import suppress
from pathlib import Path


def remove_damaged_files(cache: Path) -> bool:
    """Return whether there were any. The name of each complete file is the SHA-256 of its content."""
    has_removed = False
    with suppress(OSError):  # Another process may be removing the cache.
        for path in cache.glob(f"*/*/??/{'[0-9a-f]' * 64}"):
            with suppress(FileNotFoundError), path.open("rb") as file:
                if hashlib.file_digest(file, "sha256").hexdigest() != path.name:
                    path.unlink()
                    has_removed = True
    return has_removed
