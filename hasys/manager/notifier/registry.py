"""The notifiers that a manager has invited: one file for each, so that the command line can add them at any time."""

import base64
import fnmatch
import hashlib
import json
import time
from contextlib import suppress
from dataclasses import asdict, dataclass, replace
from pathlib import Path

from cryptography.fernet import Fernet

from hasys.config import DNS_LABEL
from hasys.config.state import records
from hasys.manager.data_directory import DataDirectory
from hasys.manager.notifier.protocol import Invitation, ca_digest
from hasys.manager.v1 import manager_pb2 as pb
from hasys.model.coded_messages import msg
from hasys.model.errors import NotFound, Refused

_CONNECTED_SECONDS = 60.0


@dataclass(frozen=True, slots=True)
class NotifierEntry:
    """One invited notifier. The field names are the keys of its JSON file."""

    name: str
    cluster: str
    key: str
    port: int
    revoked: bool = False
    """The entry of a revoked notifier stays, so that the manager can order it to delete its contacts."""


class NotifierRegistry:
    """The invited notifiers, stored in the subdirectory ``notifiers`` of the manager's data directory."""

    def __init__(self, data_dir: DataDirectory) -> None:
        self._data_dir = data_dir
        self._directory = data_dir.path / "notifiers"

    def entries(self) -> list[NotifierEntry]:
        entries = []
        for name in fnmatch.filter(records.list_names(self._directory), "*.json"):
            with suppress(OSError, records.Damaged):  # one damaged file must not lock out the other notifiers
                if entry := records.read(self._directory / name, _parse_entry, records.IfRemoved.ACCEPT):
                    entries.append(entry)
        return entries

    def invite(self, name: str, cluster: str, url: str, port: int) -> Invitation:
        """Add a notifier, or give it a new key. Empty values select the only cluster and the manager's own URL."""
        if not DNS_LABEL.fullmatch(name):
            raise Refused(
                msg(
                    "fallback_notifier.name_invalid",
                    t"{name!r} is not a valid member name; use the name that 'hasys status' shows",
                )
            )
        cluster = self._resolve_cluster(cluster)
        url = url or self._data_dir.url_file.read_text("utf-8").strip()
        entry = NotifierEntry(name, cluster, Fernet.generate_key().decode(), port)
        self._write_entry(entry)
        digest = ca_digest(self._data_dir.clusters_dir / cluster / "ca.crt")
        return Invitation(name, cluster, digest, url.rstrip("/"), entry.key, port)

    def revoke(self, name: str, cluster: str) -> None:
        matches = [
            entry
            for entry in self.entries()
            if entry.name == name and cluster in ("", entry.cluster) and not entry.revoked
        ]
        if not matches:
            raise NotFound(
                msg(
                    "fallback_notifier.not_found",
                    t"notifier {name!r} does not exist; see 'hasys manager notifier list'",
                )
            )
        if len(matches) > 1:
            raise Refused(
                msg(
                    "fallback_notifier.ambiguous",
                    t"several clusters have a notifier {name!r}; choose one with --cluster",
                )
            )
        self._write_entry(replace(matches[0], revoked=True))

    def record_last_seen(self, entry: NotifierEntry) -> None:
        with suppress(OSError):  # the time is only displayed
            self._path(entry, "seen").touch()

    def last_seen_at(self, entry: NotifierEntry) -> float | None:
        """Return when the notifier last fetched its settings, in seconds since 1970."""
        try:
            return self._path(entry, "seen").stat().st_mtime
        except FileNotFoundError:
            return None

    def statuses(self) -> list[pb.NotifierStatus]:
        cutoff = time.time() - _CONNECTED_SECONDS
        return [
            pb.NotifierStatus(
                cluster=entry.cluster, name=entry.name, connected=(self.last_seen_at(entry) or 0) > cutoff
            )
            for entry in self.entries()
            if not entry.revoked
        ]

    def _resolve_cluster(self, requested: str) -> str:
        cluster_ids = sorted(path.parent.name for path in self._data_dir.clusters_dir.glob("[!.]*/client.yaml"))
        if not cluster_ids or not self._data_dir.url_file.exists():
            raise Refused(
                msg(
                    "fallback_notifier.no_cluster",
                    "this web manager has no cluster yet; start it and add the cluster first",
                )
            )
        if requested in cluster_ids or (not requested and len(cluster_ids) == 1):
            return requested or cluster_ids[0]
        raise Refused(
            msg(
                "fallback_notifier.cluster_required",
                "choose the cluster with --cluster: {names}",
                names=", ".join(cluster_ids),
            )
        )

    def _write_entry(self, entry: NotifierEntry) -> None:
        self._directory.mkdir(mode=0o700, exist_ok=True)
        records.write(self._path(entry, "json"), json.dumps(asdict(entry)).encode())

    def _path(self, entry: NotifierEntry, suffix: str) -> Path:
        return self._directory / f"{entry.cluster}.{entry.name}.{suffix}"


def _parse_entry(content: bytes) -> NotifierEntry:
    return NotifierEntry(**json.loads(content))


def derive_peer_key(peers: list[NotifierEntry]) -> str:
    """Derive the key that the notifiers of a cluster share. It changes whenever one of them is revoked."""
    digest = hashlib.sha256("\n".join(("peers", *sorted(entry.key for entry in peers))).encode()).digest()
    return base64.urlsafe_b64encode(digest).decode()
