"""Keep a copy of a database from writing to the stanza of its original.

pgBackRest cannot tell the two apart, because they have the same system identifier. A file in the data directory, which
every kind of copy inherits, therefore names the owner of each stanza. Unlike the repository, it can be read before the
server starts without delaying a failover. A file beyond repair never stops the archiving.

A clone of the whole cluster has the same group and the same servers, and differs only in its hardware. The file
therefore also names the machine on which this replica has used each stanza.
"""

import hashlib
import json
import logging
import socket
import threading
from collections.abc import Iterable, Mapping
from pathlib import Path

from hasys.api.schema.kinds.postgresql import stanza_key
from hasys.config.state import records
from hasys.linux import procfs
from hasys.resources.postgresql.atomic_file_io import write_record
from hasys.resources.postgresql.backup.pgbackrest import PgBackRest
from hasys.resources.postgresql.backup.repository import Stanza
from hasys.resources.postgresql.backup.state import BackupState
from hasys.resources.postgresql.local_instance_discovery import PostgresCluster
from hasys.v1 import objects_pb2 as pb

log = logging.getLogger(__name__)

FILE_NAME = "hasys.stanzas"
"""A JSON object with the fingerprints of the owner for each :func:`stanza_key`."""
_MACHINE = "#machine"
"""The suffix of the key whose entries are "NODE FINGERPRINT" for each identifier of the machine."""
_CLONED = "cloned"
"""The entry of such a key that tells a replica which is copied from this one that the machine has changed."""


class StanzaOwnership:
    """The owners of the stanzas to which the data of one replica was archived. Every method blocks on the disk."""

    def __init__(self, cluster: PostgresCluster, password: str, state: BackupState) -> None:
        """``password`` is the replication password, a 256-bit key that is unique to the cluster and the group."""
        self._cluster, self._password, self._state = cluster, password, state
        self._lock = threading.RLock()

    def is_withheld(self, spec: pb.PostgreSQLBackup) -> bool:
        """Return whether ``spec`` asks to write to a stanza that belongs to the group from which the data came."""
        if spec.read_only:
            return False
        if self.has_changed_machine(spec):
            return True
        # The reports also cover a file from before a take-over, which a standby or a restored backup can have.
        if self._state.has_used_stanza(spec):
            return False
        owners, own = self._read(), self._own_fingerprints()
        if (key := stanza_key(spec)) in owners:
            return owners[key].isdisjoint({*own, self._reader_fingerprint()})
        # The same repository may be mounted at another path.
        return any(_stanza_of(other) == spec.stanza and own.isdisjoint(owners[other]) for other in owners)

    def has_changed_machine(self, spec: pb.PostgreSQLBackup) -> bool:
        """Return whether this replica has used the stanza on other hardware, or comes from one that has."""
        machines, key = _select_machines(self._read()), stanza_key(spec)
        # The same repository may be mounted at another path.
        keys = [key] if key in machines else [other for other in machines if _stanza_of(other) == spec.stanza]
        return any(self._is_other_machine(machines[other]) for other in keys)

    def list_foreign_stanzas(self, read_only_keys: Iterable[str]) -> set[str]:
        """Return the names of the stanzas that belong to the database from which this one was copied."""
        entries, own = self._read(), self._own_fingerprints()
        keys = [key for key, owner in entries.items() if not key.endswith(_MACHINE) and own.isdisjoint(owner)]
        keys += (key for key, machine in _select_machines(entries).items() if self._is_other_machine(machine))
        return set(map(_stanza_of, (*keys, *read_only_keys)))

    def prepare_archive_command(self, spec: pb.PostgreSQLBackup) -> str:
        """Record the use of the stanza and return ``archive_command``. With an empty one, PostgreSQL keeps its WAL."""
        if not spec.stanza:
            return ""
        with self._lock:
            is_withheld = self.is_withheld(spec)
            try:
                if not is_withheld:
                    self.claim(spec)
                elif self.has_changed_machine(spec):
                    self._write(self._read() | {stanza_key(spec) + _MACHINE: {_CLONED}})
            except OSError as e:  # The next refresh of the settings retries.
                log.warning("cannot record the owner of stanza %s: %s", spec.stanza, e)
        return "" if is_withheld else PgBackRest(self._cluster, spec).archive_command()

    def claim(self, spec: pb.PostgreSQLBackup) -> None:
        """Record this group as the owner of the stanza, or as its reader. Raise ``OSError`` on failure."""
        with self._lock:
            before, own, key = self._read(), self._own_fingerprints(), stanza_key(spec)
            after = {other: owner if own.isdisjoint(owner) else own for other, owner in before.items()}
            after[key] = {*after.get(key, ()), self._reader_fingerprint()} if spec.read_only else own
            if not spec.read_only:
                after[key + _MACHINE] = self._identify_machine()
            self._write(after)

    def forget_machines(self, data: Path) -> None:
        """Let a restored data directory be used here, whichever hardware took the backup. Raise ``OSError``."""
        self._write({key: owner for key, owner in self._read(data).items() if not key.endswith(_MACHINE)}, data)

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

    def _identify_machine(self) -> set[str]:
        return {f"{self._state.node} {_fingerprint('machine', value)}" for value in read_hardware_ids()}

    def _is_other_machine(self, entries: set[str]) -> bool:
        """A repair replaces some of the identifiers, and a clone has none of them."""
        own, recorded = self._identify_machine(), {e for e in entries if e.startswith(f"{self._state.node} ")}
        return _CLONED in entries or bool(own and recorded and own.isdisjoint(recorded))

    def _read(self, data: Path | None = None) -> dict[str, set[str]]:
        try:
            return records.read((data or self._cluster.data) / FILE_NAME, _parse) or {}
        except OSError, records.Damaged:
            return {}

    def _write(self, entries: dict[str, set[str]], data: Path | None = None) -> None:
        if entries != self._read(data):
            content = {key: sorted(owner) for key, owner in entries.items()}
            write_record((data or self._cluster.data) / FILE_NAME, content, self._cluster.user)


def _parse(content: bytes) -> dict[str, set[str]]:
    return {key: set(map(str, owner)) for key, owner in json.loads(content).items()}


def read_hardware_ids() -> set[str]:
    """Return the UUID of this machine and the addresses of its network cards. A hypervisor gives a clone new ones."""
    cards = (device.with_name("address") for device in Path("/sys/class/net").glob("*/device"))
    return {procfs.read_value(path).lower() for path in (Path("/sys/class/dmi/id/product_uuid"), *cards)} - {""}


def _select_machines(entries: Mapping[str, set[str]]) -> dict[str, set[str]]:
    return {key.removesuffix(_MACHINE): value for key, value in entries.items() if key.endswith(_MACHINE)}


def _stanza_of(key: str) -> str:
    return key.rpartition(":")[2]


def _fingerprint(*parts: str) -> str:
    return hashlib.sha256(json.dumps(parts).encode()).hexdigest()[:16]
