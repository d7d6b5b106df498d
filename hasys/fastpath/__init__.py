"""The fast path: the inner loop of replicated directories in C, for what needs no decision.

Without it Python does the same, slower. ``HASYS_FASTPATH=off`` in the worker's environment leaves it out.
"""

from __future__ import annotations

import os
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from hasys.fastpath import _native as extension
else:
    try:
        from hasys.fastpath import _native as extension
    except ImportError:  # hasys was installed where there was no compiler
        extension = None

DISABLED_REASON = (
    "HASYS_FASTPATH=off" if os.environ.get("HASYS_FASTPATH") == "off" else "" if extension else "it was not built"
)
"""Why it is not used; "": it is."""
