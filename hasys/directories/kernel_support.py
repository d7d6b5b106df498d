"""Check that this kernel can keep the guarantees of replicated directories.

Newer system calls have fallbacks, but a checkpoint depends on syncfs(2) to report write-back errors, which it does not
do before Linux 5.8. Vendors backport that fix independently of anything else, so the probe provokes a real error.
"""

import os
import sys
from functools import cache

from hasys.directories import syncfs_probe
from hasys.directories.fuse import mount
from hasys.directories.storage import bind_mounts
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.util import commands

_PROBE_TIMEOUT_SECONDS = 30.0


@cache
def check_kernel() -> None:
    """Raise :class:`Refused` if this kernel could lose data in a replicated directory. Only a success is cached.

    The check changes nothing, and needs root.
    """
    if bind_mounts.has_mount_setattr():  # This call is newer than the fix, and much cheaper to probe.
        return
    try:
        os.close(mount.open_device())
    except OSError as error:
        raise Refused(error.strerror) from None
    try:
        status, output = _run_probe()
    except OSError as error:
        status, output = 1, str(error)
    if status == syncfs_probe.EXIT_ERROR_NOT_REPORTED:
        raise Refused(
            msg(
                "directory_replica.syncfs_hides_errors",
                "this kernel does not report disk write errors to syncfs, so a damaged replica could count as in sync; "
                "install Linux 5.8 or later, or a vendor kernel with that fix",
            )
        )
    if status:
        raise Refused(
            msg(
                "directory_replica.kernel_probe_failed",
                t"cannot mount a FUSE file system in a temporary mount namespace: {output}; hasys needs root "
                t"privileges, and permission to create mount namespaces",
            )
        )


def _run_probe() -> tuple[int, str]:
    """Return the exit status of the probe and its error output."""
    command = [sys.executable, "-I", "-S", syncfs_probe.__file__]
    result = commands.run(command, timeout=_PROBE_TIMEOUT_SECONDS, check=False)
    return result.status, result.stderr.strip()
