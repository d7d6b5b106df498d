"""Outages that a cluster cannot report itself, because it has no majority or cannot be reached.

``probe`` queries every server while the status stream shows no majority. ``tracker`` turns the responses into the
current state and into periods of downtime, and ``log`` stores those periods. Alerts and the availability report build
on both.
"""
