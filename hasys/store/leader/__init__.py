"""Services that run while this member leads: controllers, the lease server and the cluster status."""
