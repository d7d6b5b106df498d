"""Former name of :mod:`hasys.features.protect.workflow`.

It contains only names that must keep working.
"""
