"""Move the cluster to another site, or recover it there."""
