"""What one node observes by itself, for the status and the events while there is no leader.

Nothing that places a group, grants a lease or records a replica may read this.

See docs/development/architecture/recovery.md.
"""
