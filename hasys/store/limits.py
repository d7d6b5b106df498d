"""Size limits of the store. They are listed in docs/development/architecture."""

MAX_OBJECT_BYTES = 256 * 1024
"""Maximum size of one object."""
MAX_EVENT_BYTES = 8 * 1024
"""Maximum size of one event."""
MAX_REPORTED_EVENT_BYTES = MAX_EVENT_BYTES // 2
"""Size above which an event that an agent reports loses its codes. It leaves space for fields that are added later."""
MAX_STATE_BYTES = 64 * 1024 * 1024
"""Maximum size of the whole state. Above it, new objects are refused, but deletions and status updates still work.

A snapshot of this size takes a few tenths of a second in the process that must also send heartbeats. A typical state is
1 % of the limit.
"""
MAX_GROUP_MEMBERS = 1_000
"""Maximum number of resources and monitors in one group. Every decision about a group examines all of them."""
MAX_MUTATIONS = 10_000
"""Maximum number of mutations in one command."""
