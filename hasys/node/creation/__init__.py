"""Create a cluster on this machine, as ``hasys init`` does."""
