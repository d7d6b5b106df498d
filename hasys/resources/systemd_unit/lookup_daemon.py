"""Tell nslcd that a directory server has started on this node.

On a Standby, nslcd has given that server up, and tries it only once in ``reconnect_retrytime``. Without the signal, the
users of the directory would stay unknown for up to that long after a move.
"""

import os
import signal
from contextlib import ExitStack, suppress
from pathlib import Path

from hasys.linux import syscalls
from hasys.model.difference_rules import DIRECTORY_SERVER
from hasys.util.files import read_untrusted

PID_FILE = Path("/run/nslcd/nslcd.pid")
"""The unit has no main process on Debian, and can include k5start, which the signal would kill."""
_MAX_PID_DIGITS = 8


def announce_start(unit: str) -> None:
    """Make a running nslcd retry its failed connections now, if the unit is a directory server. See nslcd(8)."""
    if not DIRECTORY_SERVER.fullmatch(unit):
        return
    with suppress(OSError, ValueError), ExitStack() as stack:
        pid = int(read_untrusted(PID_FILE, _MAX_PID_DIGITS))
        stack.callback(os.close, pidfd := syscalls.pidfd_open(pid))
        if Path(f"/proc/{pid}/comm").read_bytes() == b"nslcd\n":  # The file can be outdated.
            syscalls.pidfd_send_signal(pidfd, signal.SIGUSR1)
