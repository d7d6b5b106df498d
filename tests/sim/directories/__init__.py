"""Simulate a small cluster with replicated directories in virtual time.

The simulation models disks, connections and the store, and injects faults into all of them.
"""
