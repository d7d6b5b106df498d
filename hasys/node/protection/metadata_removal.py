"""The step of ``hasys unprotect`` that removes the replica metadata on this machine."""

from __future__ import annotations

from hasys.directories.storage.metadata_removal import remove_metadata
from hasys.directories.storage.standby_read_only_mount import is_write_protected
from hasys.model.errors import Refused
from hasys.model.service_protection import Handback
from hasys.node.config_discovery import load_local_config
from hasys.node.protection.handback import RELEASE_TIMEOUT_SECONDS
from hasys.util.waiting import wait_until


def remove_metadata_of(handback: Handback) -> None:
    """Wait until the agent has released the directories, and remove their metadata. Raises :class:`Refused`."""
    wait_until(lambda: not any(map(is_write_protected, handback.directories)), RELEASE_TIMEOUT_SECONDS)
    try:
        remove_metadata(load_local_config().data_dir, handback.group, handback.directories)
    except OSError as e:
        raise Refused(f"{e.filename}: {e.strerror}" if e.filename else str(e)) from None
