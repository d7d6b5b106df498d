"""The node services that take backups and carry out restores."""
