"""The backups of groups in restic repositories. No other package runs restic.

See docs/development/architecture/backups.md.
"""
