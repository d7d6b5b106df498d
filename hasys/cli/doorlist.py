"""Who is invited to join: ``invitations.json`` in the home of the cluster, on the machine that hands the folders out.

The file is what counts: ``hasys invite`` writes it, the door reads it for each newcomer. A hidden file beside it tells
by its lock whether a door is open.
"""

from __future__ import annotations

import fcntl
import json
import os
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import asdict, dataclass, replace
from pathlib import Path

from hasys.files import replace_file
from hasys.joining.token import JOIN_PORT
from hasys.model.errors import ConfigRefused
from hasys.procfs import boot_id

MANAGER_SUFFIX = ".manager"
"""Ends the name of a folder that is for a web manager: no member's name has a dot."""
TOKEN_LIFETIME_SECONDS = 3600.0
"""Seconds that a token is good for."""
_MAX_INVITATIONS = 200
"""Invitations that are remembered, so that an old token is told from a wrong one."""


@dataclass(frozen=True, slots=True)
class Invitation:
    """One token."""

    member: str
    secret: str
    ends: float
    """Seconds since this machine started, which no setting of the clock moves."""
    boot: str
    """The start that this counts from: after another one the token is old."""
    taken_by: str = ""
    """The number that the newcomer gave itself when it had the folder on its disk. Empty: not used yet."""

    def is_expired(self) -> bool:
        return self.boot != boot_id() or uptime() >= self.ends

    def is_usable(self) -> bool:
        """May somebody still come with it?"""
        return not self.taken_by and not self.is_expired()


@dataclass(frozen=True, slots=True)
class InvitationList:
    """All of them, the newest last, and the port to come to."""

    port: int = JOIN_PORT
    all: tuple[Invitation, ...] = ()

    def with_invitation(self, member: str, secret: str) -> InvitationList:
        """One more; what the member had before is old from now on."""
        earlier = tuple(replace(entry, ends=0.0) if entry.member == member else entry for entry in self.all)
        new = Invitation(member, secret, uptime() + TOKEN_LIFETIME_SECONDS, boot_id())
        return replace(self, all=(*earlier, new)[-_MAX_INVITATIONS:])

    def with_used(self, secret: str, client_id: str) -> InvitationList:
        """The folder is on the newcomer's disk."""
        return replace(
            self,
            all=tuple(replace(entry, taken_by=client_id) if entry.secret == secret else entry for entry in self.all),
        )


def uptime() -> float:
    """Seconds since this machine started, asleep or awake."""
    return time.clock_gettime(time.CLOCK_BOOTTIME)


def invitations_path(cluster_dir: Path) -> Path:
    """Where they are kept. No member can have this name."""
    return cluster_dir / "invitations.json"


def read(cluster_dir: Path) -> InvitationList:
    """Raises :class:`ConfigRefused` for a damaged file."""
    file = invitations_path(cluster_dir)
    try:
        data = json.loads(file.read_text("utf-8"))
        return InvitationList(int(data["port"]), tuple(Invitation(**entry) for entry in data["all"]))
    except FileNotFoundError:
        return InvitationList()
    except (OSError, ValueError, KeyError, TypeError) as e:
        raise ConfigRefused(f"{file}: cannot be read ({e}): remove it, then invite again") from None


def write(cluster_dir: Path, invitations: InvitationList) -> None:
    """Durable when this returns. Raises ``OSError``."""
    replace_file(invitations_path(cluster_dir), json.dumps(asdict(invitations), indent=1).encode() + b"\n")


@contextmanager
def locked(cluster_dir: Path) -> Iterator[None]:
    """Nobody else changes the invitations meanwhile. Raises ``OSError``."""
    fd = os.open(cluster_dir, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        fcntl.flock(fd, fcntl.LOCK_EX)
        yield
    finally:
        os.close(fd)


def acquire_server_lock(cluster_dir: Path) -> int | None:
    """Become the one who keeps the door, for as long as the descriptor is open somewhere. None: there is one."""
    fd = os.open(cluster_dir / ".door", os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW | os.O_CLOEXEC, 0o600)
    try:
        fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        os.close(fd)
        return None
    return fd
