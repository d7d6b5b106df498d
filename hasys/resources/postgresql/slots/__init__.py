"""Keep replication slots across switchovers and failovers, and retain WAL for the group's replicas.

PostgreSQL does not replicate slots through the WAL. Each standby therefore holds a *copy* of every slot of the primary,
which becomes the real slot when that standby is promoted. Read the modules in this order:

- :mod:`.slot`: one row of ``pg_replication_slots``, and the names of the member slots that hasys owns.
- :mod:`.inventory`: the list of the user's slots, which does reach the standbys through the WAL.
- :mod:`.primary` and :mod:`.member_slots`: the periodic work on the primary.
- :mod:`.standby` and :mod:`.copy_plan`: how a standby creates, advances and drops its copies.
- :mod:`.files` and :mod:`.state_file`: how a slot is installed in the data directory of a stopped server.
- :mod:`.takeover`: the steps during a promotion.
- :func:`.primary.locate_consumer` and :mod:`.former_primary`: whether a consumer was ahead of the promoted standby.

docs/development/architecture/postgresql-slots.md explains why a copy is safe to use.
"""
