"""Keep a copy of a database from writing to the stanza of its original.

pgBackRest cannot tell the two apart, because they have the same system identifier. A file in the data directory, which
every kind of copy inherits, therefore names the owner of each stanza. Unlike the repository, it can be read before the
server starts without delaying a failover. A missing or damaged file never stops the archiving.
"""

from __future__ import annotations

import hashlib
import json
import logging
import socket
import threading

from hasys.api.schema.postgresql_stanzas import stanza_key
from hasys.resources.postgresql.atomic_file_io import read_file, write_file
from hasys.resources.postgresql.backup.pgbackrest import PgBackRest
from hasys.resources.postgresql.backup.repository import Stanza
from hasys.resources.postgresql.backup.state import BackupState
from hasys.resources.postgresql.local_instance_discovery import PostgresCluster
from hasys.v1 import objects_pb2 as pb

log = logging.getLogger(__name__)

FILE_NAME = "hasys.stanzas"
"""A JSON object with the fingerprints of the owner for each :func:`stanza_key`."""


class StanzaOwnership:
    """The owners of the stanzas to which the data of one replica was archived. Every method blocks on the disk."""

    def __init__(self, cluster: PostgresCluster, password: str, state: BackupState) -> None:
        """``password`` is the replication password, a 256-bit key that is unique to the cluster and the group."""
        self._cluster, self._password, self._state = cluster, password, state
        self._lock = threading.RLock()

    def is_withheld(self, spec: pb.PostgreSQLBackup) -> bool:
        """Return whether ``spec`` asks to write to a stanza that belongs to the group from which the data came."""
        # The reports also cover a file from before a take-over, which a standby or a restored backup can have.
        if spec.read_only or self._state.has_used_stanza(spec):
            return False
        owners, own = self._read(), self._own_fingerprints()
        if (key := stanza_key(spec)) in owners:
            return owners[key].isdisjoint({*own, self._reader_fingerprint()})
        # The same repository may be mounted at another path.
        return any(other.rpartition(":")[2] == spec.stanza and own.isdisjoint(owners[other]) for other in owners)

    def prepare_archive_command(self, spec: pb.PostgreSQLBackup, *, may_record: bool = True) -> str:
        """Record the use of the stanza and return ``archive_command``. With an empty one, PostgreSQL keeps its WAL."""
        if not spec.stanza or self.is_withheld(spec):
            return ""
        try:
            if may_record:  # An earlier version would take the file for one of the user's.
                self.claim(spec)
        except OSError as e:  # The next refresh of the settings retries.
            log.warning("cannot record the owner of stanza %s: %s", spec.stanza, e)
        return PgBackRest(self._cluster, spec).archive_command()

    def claim(self, spec: pb.PostgreSQLBackup) -> None:
        """Record this group as the owner of the stanza, or as its reader. Raise ``OSError`` on failure."""
        with self._lock:
            before, own, key = self._read(), self._own_fingerprints(), stanza_key(spec)
            after = {other: owner if own.isdisjoint(owner) else own for other, owner in before.items()}
            after[key] = {*after.get(key, ()), self._reader_fingerprint()} if spec.read_only else own
            if after != before:
                write_file(self._cluster.data / FILE_NAME, json.dumps(after, default=sorted), self._cluster.user)

    def claim_if_unused(self, spec: pb.PostgreSQLBackup, stanza: Stanza) -> bool:
        """Claim an empty stanza that has only its name in common with the original's, and return whether it is one.

        At the original's own path, an empty repository may be a share that is not mounted yet.
        """
        if is_unused := not (stanza.backups or stanza.last_segment or stanza_key(spec) in self._read()):
            self.claim(spec)
        return is_unused

    def _own_fingerprints(self) -> set[str]:
        """Identify the group, and also the server, which stays the owner if its cluster or group is created anew."""
        server = (socket.gethostname(), self._state.get_address(), str(self._cluster.data))
        return {_fingerprint("group", self._password), _fingerprint("server", *server)}

    def _reader_fingerprint(self) -> str:
        """Identify the resource. As long as it exists, only a take-over ends its ``spec.backup.readOnly``."""
        return _fingerprint("reader", self._password, self._state.resource_uid)

    def _read(self) -> dict[str, set[str]]:
        try:
            return {key: set(owner) for key, owner in json.loads(read_file(self._cluster.data / FILE_NAME)).items()}
        except (OSError, ValueError, TypeError, AttributeError):
            return {}


def _fingerprint(*parts: str) -> str:
    return hashlib.sha256(json.dumps(parts).encode()).hexdigest()[:16]
