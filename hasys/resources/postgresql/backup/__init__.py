"""Archive the WAL of a database and back it up with pgBackRest, as ``spec.backup`` describes.

Only the primary archives and starts backups. Read the modules in this order:

- :mod:`.pgbackrest` builds and runs the command lines, and :mod:`.repository` reads what a repository contains.
- :mod:`.primary` and :mod:`.standby` are the side tasks of the two roles. :mod:`.state` is what they report.
- :mod:`.archive_slot` makes every replica retain the WAL that is not archived yet, and :mod:`.archive_repair` has a new
  primary archive it.
- :mod:`.schedule` decides when a backup is due, and how many to keep.
- :mod:`.file_server` lets pgBackRest read the files from a standby.
"""
