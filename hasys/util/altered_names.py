"""restic 0.14 stores link targets and the names of extended attributes as JSON strings, which hold only UTF-8."""

from __future__ import annotations

import os

_REPLACEMENT = "\ufffd"
_INVALID_BYTES = dict.fromkeys(range(0xDC80, 0xDD00), _REPLACEMENT)


def alter(name: str) -> str:
    """Return the name as restic restores it. Unlike Python's decoder, restic replaces each invalid byte separately."""
    return os.fsdecode(os.fsencode(name).decode(errors="surrogateescape").translate(_INVALID_BYTES).encode())
