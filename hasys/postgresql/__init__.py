"""One node's copy of a PostgreSQL cluster: a primary, or a standby of it, by PostgreSQL's own streaming.

Read in this order: :mod:`port` (what it needs of the store and what it says of itself), :mod:`copy` (what the agent
calls), :mod:`leading` (how a copy becomes the primary), :mod:`pairing` (how another becomes its partner, and leaves),
:mod:`following` (how a copy follows, is rewound or made anew), :mod:`decisions` (who may do what, as functions).

Before a rewind or a clone, :mod:`preservation` quarantines the data that the primary lacks, and :mod:`archive` archives
the WAL that a former primary still owes to the archive.

The library that speaks to PostgreSQL is imported when the first copy runs.
"""
