"""How much the store takes; docs/architecture has the table."""

MAX_OBJECT_BYTES = 256 * 1024
"""Largest single object."""
MAX_EVENT_BYTES = 8 * 1024
"""Largest event."""
MAX_STATE_BYTES = 64 * 1024 * 1024
"""Largest state; beyond it nothing new is stored, while deletion and status still work. A snapshot of it takes a few
tenths of a second of the process that must also send heartbeats; usual states are 1 % of it."""
MAX_GROUP_MEMBERS = 1_000
"""Most resources and monitors of one group: each decision about a group looks at all of them."""
MAX_MUTATIONS = 10_000
"""Most mutations of one command."""
