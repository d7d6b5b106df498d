"""Former name of :mod:`hasys.features.protect.steps.services`.

It contains only names that must keep working.
"""
