"""The large libraries that the agent imports only on nodes that need them.

A package upgrade replaces files under a running process, so a process never imports code of hasys after its start: the
new code would call the old. These libraries are safe to import late. None of them calls hasys, no other library of the
agent imports them, and hasys uses only their public interfaces. Each is therefore loaded from one version.
"""

from __future__ import annotations

import importlib
from typing import Any, Literal

Library = Literal["asyncpg", "pyroute2", "cryptography.exceptions", "cryptography.hazmat.primitives.ciphers.aead"]


def load(name: Library) -> Any:
    """Return the module. The first call blocks for up to 0.1 s, or longer on a busy disk."""
    return importlib.import_module(name)
