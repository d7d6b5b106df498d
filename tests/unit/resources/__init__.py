"""Unit tests of the resource drivers.

Pure logic runs in virtual time. Processes and cgroups are real where the machine allows it.
"""
