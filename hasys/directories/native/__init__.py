"""The native fast path: the inner loop of replicated directories in C, for requests that need no decision.

Without it, Python does the same work more slowly. ``HASYS_FASTPATH=off`` in the worker's environment disables it.
"""

from __future__ import annotations

import os
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from hasys.directories.native import _native as extension
else:
    try:
        from hasys.directories.native import _native as extension
    except ImportError:  # hasys was installed without a C compiler
        extension = None

DISABLED_REASON = (
    "HASYS_FASTPATH=off"
    if os.environ.get("HASYS_FASTPATH") == "off"
    else ""
    if extension
    else "the extension was not built"
)
"""The reason why the fast path is not used, or an empty string if it is used."""
