"""The large libraries that the agent imports only on nodes that need them.

A package upgrade replaces files under a running process, so a late import of hasys's own code needs
:mod:`hasys.util.source_snapshot`. These libraries are safe without it. None of them calls hasys, no other library of
the agent imports them, and hasys uses only their public interfaces. An import can still fail while an upgrade is
replacing the files of the library or of Python.
"""

import importlib
from typing import Any, Literal

from hasys.model.coded_messages import msg

Library = Literal["asyncpg", "pyroute2", "cryptography.exceptions", "cryptography.hazmat.primitives.ciphers.aead"]


def load(name: Library) -> Any:
    """Return the module. The first call blocks for up to 0.1 s, or longer on a busy disk.

    Every failure is an ``ImportError``, so that no caller mistakes it for an error in its own data.
    """
    try:
        return importlib.import_module(name)
    except Exception as e:
        raise ImportError(
            msg(
                "late_library.failed",
                "cannot load {library} ({output}); after an upgrade, run 'hasys node restart-process NODE agent'",
                library=name,
                output=e,
            )
        ) from e
