"""Former name of :mod:`hasys.features.backups.restore`.

It contains only names that must keep working.
"""
