"""The native fast path: the inner loop of replicated directories in C, for requests that need no decision.

Without it, Python does the same work more slowly. ``HASYS_FASTPATH=off`` in the worker's environment disables it.
"""

import os
import sys
from pathlib import Path
from typing import TYPE_CHECKING

from hasys.directories.native.sources import compute_checksum

if TYPE_CHECKING:
    from hasys.directories.native import _native as extension
else:
    try:
        from hasys.directories.native import _native as extension
    except ImportError:  # hasys was installed without a C compiler
        extension = None


def _find_disabled_reason() -> str:
    if os.environ.get("HASYS_FASTPATH") == "off":
        return "HASYS_FASTPATH=off"
    if not extension:
        return "the extension was not built"
    # A source tree keeps its old build after an update. That could skip work, such as recording writes for a clone.
    is_source_tree = os.path.exists(Path(__file__).parents[3] / "setup.py")
    if is_source_tree and getattr(extension, "SOURCE_CHECKSUM", None) != compute_checksum():
        reason = "the extension was built from other sources; run 'make setup'"
        sys.stderr.write(f"hasys: warning: the fast path is disabled: {reason}\n")
        return reason
    return ""


DISABLED_REASON = _find_disabled_reason()
"""The reason why the fast path is not used, or an empty string if it is used."""
