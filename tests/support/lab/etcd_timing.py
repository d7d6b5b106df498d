"""Time bounds for a cluster that stores its state in etcd."""

LEASE_EXPIRY_SECONDS = 5.2
"""The lease duration of the ``wan`` profile, measured by the slowest clock."""
MAX_OUTAGE_SECONDS = LEASE_EXPIRY_SECONDS + 3.0
"""The bound for a failover, in which etcd may have to elect a leader before hasys can."""
