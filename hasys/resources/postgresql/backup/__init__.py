"""Archive the WAL of a database and back it up with pgBackRest, as ``spec.backup`` describes.

- :mod:`.pgbackrest` builds and runs the command lines.
- :mod:`.repository` reads what a repository contains.
"""
