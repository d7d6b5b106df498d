"""Stop the timers of a group. The cleanup after a fence needs this without the code of the ScheduledJobs kind."""

import logging
import os
from contextlib import suppress

from hasys.model import scheduled_jobs as names
from hasys.resources.driver import TemporaryError
from hasys.resources.systemd_unit.systemctl import Systemctl

log = logging.getLogger(__name__)

TIMEOUT_SECONDS = 2.0


async def close_gate(systemctl: Systemctl, group: str) -> None:
    """Admit no further run, and have systemd stop the timers, which would start the units that their jobs require."""
    try:
        os.unlink(names.open_link(group))
    except OSError:
        return
    with suppress(OSError):
        os.unlink(f"{names.RUN_DIR}/{group}/{names.SOCKET_NAME}")
    if not systemctl.availability_error():
        try:
            await systemctl.call("stop", "--no-block", "--", names.slice_name(group), timeout=TIMEOUT_SECONDS)
        except TemporaryError as error:  # The gate is closed, so the group need not wait for systemd.
            log.warning("%s: cannot stop the timers: %s", group, error)
