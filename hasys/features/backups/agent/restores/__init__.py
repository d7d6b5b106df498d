"""The part of the agent in ``hasys data restore``. See docs/development/architecture/backups.md."""
