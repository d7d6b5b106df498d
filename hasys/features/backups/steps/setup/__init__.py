"""The part of ``hasys data backup`` that runs on each node: programs, secrets and access to the repository."""
