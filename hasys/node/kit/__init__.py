"""Former name of :mod:`hasys.features.backups.steps.kit`.

It contains only names that must keep working.
"""
