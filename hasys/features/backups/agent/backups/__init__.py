"""The scheduled and requested backups of groups on this node."""
