"""Manage one node's replica of a PostgreSQL cluster, as the primary or as a streaming standby.

Read the modules in this order:

- :mod:`hasys.resources.postgresql.interfaces`: what a replica needs from the store, and the status that it reports.
- :mod:`hasys.resources.postgresql.replica`: the interface that the agent calls.
- :mod:`hasys.resources.postgresql.promotion`: how a replica becomes the primary.
- :mod:`hasys.resources.postgresql.synchronous_replication`: how the synchronous standby is added and dropped.
- :mod:`hasys.resources.postgresql.standby`: how a standby streams, and when it is rewound or cloned.
- :mod:`hasys.resources.postgresql.replication_decisions`: the rules behind these steps, as pure functions.

Before a rewind or a clone, :mod:`hasys.resources.postgresql.divergence_quarantine` quarantines the data that the
primary lacks, and :mod:`hasys.resources.postgresql.former_primary_wal_archiver` archives the WAL that a former primary
still owes to the archive.

:mod:`hasys.resources.postgresql.handover` takes running servers over from Patroni, and hands them back.

The PostgreSQL client library is imported when the first replica runs.
"""
