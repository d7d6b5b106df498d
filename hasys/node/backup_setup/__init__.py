"""Former name of :mod:`hasys.features.backups.steps.setup`.

It contains only names that must keep working.
"""
