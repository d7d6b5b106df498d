"""What one node observes by itself, for the status and the events while there is no leader (decision 0108).

Nothing that places a group, grants a lease or records a replica may read this.
"""
