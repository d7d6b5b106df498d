"""The replication protocol for directories, as state machines without I/O, clocks or threads.

See docs/development/architecture/directories.md for an overview.
"""
