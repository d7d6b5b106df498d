"""Former name of :mod:`hasys.features.migration.adoption`.

It contains only names that must keep working.
"""
