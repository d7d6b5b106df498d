"""Bring the MariaDB in a restored snapshot to a point in time, by replaying its binary logs in a sandbox.

:mod:`.instances` finds the databases and their settings, :mod:`.log_file` reads one log, :mod:`.log_chain` collects the
transactions up to the target, and :mod:`.server` applies them. :mod:`hasys.features.backups.restic.mariadb_replay`
starts the process that does this work, for a drill or for a restore.
"""
