"""Enroll a web manager, which uses a token from ``hasys manager invite`` to fetch its certificate from a cluster."""

import asyncio
import secrets
import shutil
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import TYPE_CHECKING

import yaml

from hasys.api.client.context import targets_of
from hasys.api.join.client import JoinHandler, JoinOffer, fetch_files
from hasys.api.join.token import parse_token
from hasys.config.member_conversion import member_from_proto
from hasys.config.node_yaml_parser import read_yaml
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused, TimedOut, Unreached
from hasys.util.files import PUBLIC_MODE, create_and_sync_file, read_text, replace_file
from hasys.util.staged_directory import staged_settings_directory

if TYPE_CHECKING:
    from hasys.api.client import Client

MAX_ATTEMPTS = 3
"""The final confirmation of the exchange can be lost, in which case the request is repeated."""
EXPECTED_FILES = frozenset({"client/client.yaml", "client/ca.crt", "client/client.crt", "client/client.key"})


async def join_manager(token: str, folder: Path | Callable[[str], Path]) -> Path:
    """Fetch a cluster's client configuration and keys into a new directory, and return it for ``load_context``.

    ``folder`` is the directory, or a function that derives it from the cluster's name. On failure, raise ``HasysError``
    with a one-line message and leave nothing behind. The token stays valid unless the message says otherwise.
    """
    enrollment = _Enrollment(folder)
    join_token, handler = parse_token(token), JoinHandler(secrets.token_hex(16), enrollment.check, enrollment.save)
    for attempt in range(1, MAX_ATTEMPTS + 1):
        try:
            await fetch_files(join_token, handler)
            break
        except TimedOut, Unreached:
            if enrollment.directory is None or attempt == MAX_ATTEMPTS:
                enrollment.discard()
                raise
        except BaseException:
            enrollment.discard()
            raise
    assert enrollment.directory is not None, "the join server can only know a new attempt ID from this process"
    return enrollment.directory


async def keep_servers(client: Client, folder: Path) -> None:
    """Update the server list of the client, and of the client.yaml in ``folder``, to the current members.

    Over the years, all of the original servers may be replaced. The servers of a remote site are listed last; they are
    the only ones that respond if the primary site is lost. Raise ``HasysError`` or ``OSError`` on failure.
    """
    members = [member_from_proto(member.name, member) for member in (await client.members()).members]
    targets = targets_of(
        sorted((member for member in members if member.has_store), key=lambda member: not member.is_voter)
    )
    if not targets or set(targets) == set(client.context.servers):
        return
    client.set_servers(targets)
    await asyncio.to_thread(_save_server_addresses, folder, targets)


def _save_server_addresses(directory: Path, servers: Sequence[str]) -> None:
    settings = read_yaml(read_text(directory / "client.yaml"))
    text = yaml.safe_dump({**settings, "servers": list(servers)}, sort_keys=False, default_flow_style=None)
    replace_file(
        directory / "client.yaml",
        f"# Client settings. Any of the servers accepts requests.\n{text}".encode(),
        PUBLIC_MODE,
    )


class _Enrollment:
    """The local side of one attempt by a web manager to fetch its certificate from a cluster."""

    def __init__(self, destination: Path | Callable[[str], Path]) -> None:
        self._destination = destination
        self.directory: Path | None = None

    def check(self, offer: JoinOffer) -> None:
        if not offer.manager:
            raise Refused(
                msg(
                    "enrollment.member_token",
                    t"this token is for member {offer.member}: run 'hasys join TOKEN' on that machine",
                )
            )

    def save(self, offer: JoinOffer, files: dict[str, str]) -> None:
        """Save the files atomically and durably."""
        if files.keys() != EXPECTED_FILES:
            raise Refused(
                msg(
                    "enrollment.unexpected_files",
                    "the received files are not a manager's configuration: check whether a proxy intercepts "
                    "the connection",
                )
            )
        if self.directory is not None:  # a retry delivered the same files
            return
        directory = self._destination if isinstance(self._destination, Path) else self._destination(offer.cluster)
        if directory.exists():
            raise Refused(
                msg(
                    "enrollment.directory_exists",
                    t"{directory} already exists and will not be overwritten: choose another directory",
                )
            )
        try:
            with staged_settings_directory(directory) as staging:
                for name, text in files.items():
                    file = staging / name.removeprefix("client/")
                    create_and_sync_file(file, text, 0o600 if file.suffix == ".key" else PUBLIC_MODE)
        except OSError as e:
            raise Refused(
                msg(
                    "enrollment.save_failed",
                    "{directory}: {cause}; nothing was saved, and the token is still valid",
                    directory=directory,
                    cause=e.strerror,
                )
            ) from None
        self.directory = directory

    def discard(self) -> None:
        if self.directory is not None:
            shutil.rmtree(self.directory, ignore_errors=True)
