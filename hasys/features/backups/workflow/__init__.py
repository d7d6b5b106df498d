"""Set up, list and restore backups through the API."""
