"""The ``hasys data volume`` commands."""
