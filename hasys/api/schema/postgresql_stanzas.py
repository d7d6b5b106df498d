"""Remember the stanzas that a database only reads, so that production's manifest cannot make a copy write to one."""

from __future__ import annotations

from hasys.v1 import objects_pb2 as pb


def stanza_key(backup: pb.PostgreSQLBackup) -> str:
    """Return the entry of ``spec.readOnlyStanzas`` for these settings. It is stored, so its form must not change."""
    place = backup.repository or backup.config
    return f"{place}:{backup.stanza}" if place else backup.stanza


def complete_read_only(spec: pb.PostgreSQLSpec, stored: pb.PostgreSQLSpec) -> None:
    """Fill in ``backup.readOnly`` and ``readOnlyStanzas`` of an applied spec."""
    # The applied list may come from another cluster, and must never stop the backups of this one.
    stanzas = set(stored.read_only_stanzas)
    if spec.HasField("backup"):
        backup, key = spec.backup, stanza_key(spec.backup)
        if not backup.HasField("read_only"):
            backup.read_only = stored.backup.read_only or key in stanzas
        if backup.read_only:
            stanzas.add(key)
        else:
            stanzas.discard(key)
            backup.ClearField("read_only")  # In an exported manifest, false would make a copy take the stanza over.
    spec.read_only_stanzas[:] = sorted(stanzas)
