"""Limits of unfinished commands, which both the server and its clients check."""

MAX_RECORDS_BYTES = 128 * 1024
"""Maximum size of all their records: half of an object, which leaves room for the rest of the cluster's status."""
