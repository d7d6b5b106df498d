"""The notifiers that a manager has invited: one file for each, so that the command line can add them at any time."""

from __future__ import annotations

import base64
import hashlib
import json
from contextlib import suppress
from dataclasses import asdict, dataclass, replace
from pathlib import Path

from cryptography.fernet import Fernet

from hasys.config import LABEL
from hasys.files import replace_file
from hasys.manager.home import Home
from hasys.manager.notifier.protocol import Invitation, authority_digest
from hasys.model.errors import NotFound, Refused


@dataclass(frozen=True, slots=True)
class Entry:
    """One notifier."""

    name: str
    cluster: str
    key: str
    port: int
    revoked: bool = False
    """The entry of a revoked notifier stays, so that the manager can order it to delete its contacts."""


class Registry:
    """The directory ``notifiers`` of a manager."""

    def __init__(self, home: Home) -> None:
        self._home = home
        self._directory = home.folder / "notifiers"

    def entries(self) -> list[Entry]:
        found = []
        for path in sorted(self._directory.glob("*.json")):
            with suppress(OSError, ValueError, TypeError):  # one damaged file must not lock out the other notifiers
                found.append(Entry(**json.loads(path.read_bytes())))
        return found

    def invite(self, name: str, cluster: str, url: str, port: int) -> Invitation:
        """Add a notifier, or give it a new key. Empty values select the only cluster and the manager's own URL."""
        if not LABEL.fullmatch(name):
            raise Refused(f"{name!r} is not a member name: give the name that 'hasys status' shows")
        cluster = self._cluster(cluster)
        url = url or self._home.page_address.read_text("utf-8").strip()
        entry = Entry(name, cluster, Fernet.generate_key().decode(), port)
        self._write(entry)
        authority = authority_digest(self._home.clusters / cluster / "ca.crt")
        return Invitation(name, cluster, authority, url.rstrip("/"), entry.key, port)

    def revoke(self, name: str, cluster: str) -> None:
        found = [one for one in self.entries() if one.name == name and cluster in ("", one.cluster) and not one.revoked]
        if not found:
            raise NotFound(f"there is no notifier {name!r}: 'hasys manager notifier list' shows them")
        if len(found) > 1:
            raise Refused(f"several clusters have a notifier {name!r}: choose one with --cluster")
        self._write(replace(found[0], revoked=True))

    def note_contact(self, entry: Entry) -> None:
        with suppress(OSError):  # this is only for display
            self._path(entry, "seen").touch()

    def last_contact(self, entry: Entry) -> float | None:
        """Return when the notifier last fetched its settings, in seconds since 1970."""
        try:
            return self._path(entry, "seen").stat().st_mtime
        except FileNotFoundError:
            return None

    def _cluster(self, wanted: str) -> str:
        known = sorted(path.parent.name for path in self._home.clusters.glob("[!.]*/client.yaml"))
        if not known or not self._home.page_address.exists():
            raise Refused("this manager follows no cluster yet: start it and add the cluster first")
        if wanted in known or (not wanted and len(known) == 1):
            return wanted or known[0]
        raise Refused(f"choose the cluster with --cluster: {', '.join(known)}")

    def _write(self, entry: Entry) -> None:
        self._directory.mkdir(mode=0o700, exist_ok=True)
        replace_file(self._path(entry, "json"), json.dumps(asdict(entry)).encode())

    def _path(self, entry: Entry, suffix: str) -> Path:
        return self._directory / f"{entry.cluster}.{entry.name}.{suffix}"


def peer_key(peers: list[Entry]) -> str:
    """Derive the key that the notifiers of a cluster share. It changes whenever one of them is revoked."""
    digest = hashlib.sha256("\n".join(("peers", *sorted(one.key for one in peers))).encode()).digest()
    return base64.urlsafe_b64encode(digest).decode()
