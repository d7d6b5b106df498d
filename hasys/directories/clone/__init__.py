"""Crash-consistent clones of replicated directories. See docs/development/architecture/backups.md."""
