"""The list of join invitations, stored as ``invitations.json`` in the cluster directory of the inviting machine.

The file is the source of truth: ``hasys node invite`` writes it, and the join server reads it for each client. A lock
on a hidden file next to it shows whether a join server is running.
"""

import json
import os
import time
from dataclasses import asdict, dataclass, replace
from pathlib import Path

from hasys.api.join.token import JOIN_PORT
from hasys.config.state import records
from hasys.linux.procfs import boot_id
from hasys.model.coded_messages import msg
from hasys.model.errors import ConfigRefused
from hasys.portable import files as portable_files

MANAGER_SUFFIX = ".manager"
"""The suffix of a directory that is prepared for a web manager. It is unambiguous because member names have no dot."""
TOKEN_LIFETIME_SECONDS = 3600.0
"""Time for which a join token is valid."""
LOG_FILE = "door.log"
"""The join server's log in the cluster directory."""
_LOCK_FILE = ".door"
_MAX_INVITATIONS = 200
"""The number of invitations that are retained, so that an expired token can be distinguished from an invalid one."""


@dataclass(frozen=True, slots=True)
class Invitation:
    """The state of one join token. The field names are JSON keys in ``invitations.json``."""

    member: str
    secret: str
    ends: float
    """The expiry time in seconds since boot, which changes of the wall clock do not affect."""
    boot: str
    """The ID of the boot that ``ends`` refers to. A reboot expires the token."""
    taken_by: str = ""
    """The random ID of the client that saved the files on its disk, or "" if the token is unused."""

    def is_expired(self) -> bool:
        return self.boot != boot_id() or uptime() >= self.ends

    def is_usable(self) -> bool:
        """Return whether the token is unused and has not expired."""
        return not self.taken_by and not self.is_expired()


@dataclass(frozen=True, slots=True)
class InvitationList:
    """All invitations, oldest first, and the port of the join server. The field names are JSON keys."""

    port: int = JOIN_PORT
    all: tuple[Invitation, ...] = ()

    def with_invitation(self, member: str, secret: str) -> InvitationList:
        """Return a list with a new invitation for ``member``, in which the member's earlier invitations are expired."""
        earlier = tuple(replace(entry, ends=0.0) if entry.member == member else entry for entry in self.all)
        new = Invitation(member, secret, uptime() + TOKEN_LIFETIME_SECONDS, boot_id())
        return replace(self, all=(*earlier, new)[-_MAX_INVITATIONS:])

    def is_awaited(self, member: str) -> bool:
        """Return whether the latest invitation for ``member`` was never used, whether or not it has expired."""
        return next((not entry.taken_by for entry in reversed(self.all) if entry.member == member), False)

    def with_invitation_used(self, secret: str, client_id: str) -> InvitationList:
        """Return a list in which the invitation with ``secret`` is marked as used by the client ``client_id``."""
        return replace(
            self,
            all=tuple(replace(entry, taken_by=client_id) if entry.secret == secret else entry for entry in self.all),
        )


def uptime() -> float:
    """Return the seconds since boot, including time spent in suspend."""
    return time.clock_gettime(time.CLOCK_BOOTTIME)


def invitations_path(cluster_dir: Path) -> Path:
    """Return the path of the invitations file. Its name cannot collide with that of a member directory."""
    return cluster_dir / "invitations.json"


def read(cluster_dir: Path) -> InvitationList:
    """Read the invitations. A missing file means that there are none; a damaged file raises :class:`ConfigRefused`."""
    file = invitations_path(cluster_dir)
    try:
        return records.read(file, _parse, records.IfRemoved.ACCEPT) or InvitationList()
    except (OSError, records.Damaged) as e:
        raise ConfigRefused(
            msg(
                "join_server.invitations_unreadable",
                "cannot read {path} ({error}); remove it, then run 'hasys node invite' again",
                path=file,
                error=e,
            )
        ) from None


def _parse(content: bytes) -> InvitationList:
    data = json.loads(content)
    return InvitationList(int(data["port"]), tuple(Invitation(**entry) for entry in data["all"]))


def write(cluster_dir: Path, invitations: InvitationList) -> None:
    """Write the invitations atomically and durably. Raises ``OSError``."""
    records.write(invitations_path(cluster_dir), json.dumps(asdict(invitations), indent=1).encode() + b"\n")


def remove_files(cluster_dir: Path) -> None:
    """Remove the invitations, which makes a running join server exit, and the server's lock and log."""
    records.remove(invitations_path(cluster_dir))
    for file in (cluster_dir / _LOCK_FILE, cluster_dir / LOG_FILE):
        file.unlink(missing_ok=True)


def acquire_server_lock(cluster_dir: Path) -> int | None:
    """Take the join server's lock and return its descriptor, or None if a join server is already running.

    The lock is held for as long as any process has the descriptor open.
    """
    fd = portable_files.open_file(cluster_dir / _LOCK_FILE, os.O_RDWR | os.O_CREAT, follow_links=False)
    try:
        portable_files.lock(fd)
    except BlockingIOError:
        os.close(fd)
        return None
    return fd
