"""Work with the reservation of a shared disk while no driver runs it: without its group, and in standalone mode.

``python -m hasys.node.volumes.reservations DEVICE GROUP`` removes the reservation of that group.
"""

import fcntl
import os
import sys
from collections.abc import Sequence
from contextlib import ExitStack

from hasys.linux.disks import reservation
from hasys.linux.disks.device import disk_directory, node_path, number_of
from hasys.linux.disks.luns import Lun, luns_of, sibling_volumes_command, volumes_on
from hasys.model.coded_messages import msg, program_output
from hasys.model.errors import Refused
from hasys.resources.volume import reservation_rules as rules
from hasys.util.commands import output_or_empty

LVM_TIMEOUT_SECONDS = 30.0


def check(device: str, group: str, devices: Sequence[str]) -> str:
    """Return what would not be covered if the group mounted this one of its ``devices`` here.

    Raises :class:`Refused` if the group could not mount it.
    """
    number = number_of(device)
    states = {lun: reservation.execute("inspect", rules.online_nodes(lun)) for lun in luns_of(number)}
    for lun, state in states.items():
        if "error" in state and not state.get("is_unsupported"):
            raise Refused(rules.describe_failure(device, state["error"]))
        if foreign := rules.describe_foreign_key(device, group, lun, state):
            raise Refused(foreign)
    obstacle = rules.find_obstacle(number, list(map(number_of, devices)), list(states.values()))
    obstacle = obstacle or rules.find_lvm_obstacle(_list_sibling_volumes(number))
    return obstacle and rules.describe_risk(device, obstacle)


def is_reserved(device: str) -> bool:
    """Return whether any group holds the reservation of a LUN below this device."""
    states = (reservation.execute("inspect", rules.online_nodes(lun)) for lun in luns_of(number_of(device)))
    return any(rules.is_hasys_key(state.get("holder", 0)) for state in states)


def _list_sibling_volumes(number: str) -> str | None:
    argv = sibling_volumes_command(number)
    return output_or_empty(argv, timeout=LVM_TIMEOUT_SECONDS) if argv else None


def release(device: str, group: str) -> bool:
    """Let every machine write to the disk again, whichever node of the group has reserved it.

    Call this only when no node runs the group. It does nothing unless all keys of a LUN are the group's. Returns
    whether this machine has the device. Raises :class:`Refused` if the reservation may remain.
    """
    number = number_of(device)
    for lun in luns_of(number):
        reply = _release_lun(lun, group)
        if "error" in reply and not reply.get("is_unsupported"):
            raise Refused(
                msg(
                    "shared_disk.release_failed",
                    "cannot remove the reservation of {device}: {error}; check the paths to the disk, and unmount "
                    "every volume of its LUN",
                    device=device,
                    error=program_output(reply["error"]),
                )
            )
    return bool(number)


def _release_lun(lun: Lun, group: str) -> reservation.Reply:
    if not lun.paths:
        return reservation.Reply(error="no path")
    nodes, volumes = rules.online_nodes(lun), list(map(node_path, volumes_on(lun)))
    with ExitStack() as stack:
        # Standalone mode starts the disks of one LUN at once, and a release makes all of them busy.
        lock = os.open(disk_directory(lun.paths[0].number), os.O_RDONLY | os.O_CLOEXEC)
        stack.callback(os.close, lock)
        fcntl.flock(lock, fcntl.LOCK_EX)
        state = reservation.execute("inspect", nodes)
        keys = state.get("keys", [])
        if not keys or not all(rules.is_key_of(group, key) for key in keys):
            return state
        # An acquisition refuses while a volume is in use here, so an outdated mount never gets to write.
        key = rules.create_key(group, 0, keys)
        reply = reservation.execute("acquire", nodes, volumes, key=key, seen=keys)
        return reply if "error" in reply else reservation.execute("release", nodes, volumes, key=key)


if __name__ == "__main__":
    try:
        release(*sys.argv[1:])
    except Refused as error:
        sys.exit(str(error))
