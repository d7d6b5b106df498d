"""Change the members of a cluster, and the nodes of its groups."""
