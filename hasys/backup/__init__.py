"""Former name of :mod:`hasys.features.backups.restic`.

It contains only names that must keep working.
"""
