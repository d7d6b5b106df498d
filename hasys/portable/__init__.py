"""The operations that differ between Linux and Windows, for the SDK, the command line, the witness and the manager.

Each module of this package has one interface for both systems. The calls of the Windows API are in
:mod:`hasys.portable.windows`, which is imported only on Windows. Code that runs only on nodes uses :mod:`hasys.linux`.
"""

import sys

from hasys.model.coded_messages import msg
from hasys.model.errors import Refused

IS_WINDOWS = sys.platform == "win32"


def needs_linux(what: str) -> Refused:
    """Return the error for a command or another feature that does not exist on Windows."""
    return Refused(
        msg(
            "platform.needs_linux",
            t"{what} needs Linux; run it on a node of the cluster. For what works on Windows, see 'hasys help windows'",
        )
    )
