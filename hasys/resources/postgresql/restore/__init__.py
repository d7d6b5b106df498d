"""Restore pgBackRest backups: into the cluster, as a new replica, or for a drill.

- :mod:`.wal_inventory` and :mod:`.backup_selection` choose the timeline, the WAL files and the backup. They do no I/O.
- :mod:`.recovery` restores a backup and replays WAL in a :mod:`.staging_area`, with a :mod:`.recovery_server`.
- :mod:`.commit_search` turns a time into a WAL position.
- :mod:`.local_wal` supplies the WAL that is not archived yet, and :mod:`.wal_truncation` removes WAL past the target.
- :mod:`.restorer` and :mod:`.installation` replace the database with the result.
- :mod:`.replica_from_backup` and :mod:`.drill_restore` use the result as a standby and in a drill.
"""
