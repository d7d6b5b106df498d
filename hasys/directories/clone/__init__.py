"""Crash-consistent clones of replicated directories. See docs/development/decisions/0093-consistent-clones.md."""
