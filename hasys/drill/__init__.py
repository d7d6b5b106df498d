"""Former name of :mod:`hasys.features.drills.sandbox`.

It contains only names that must keep working.
"""
