"""Former name of :mod:`hasys.features.protect.steps.services.generated`.

It contains only names that must keep working.
"""
