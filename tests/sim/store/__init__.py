"""Simulate the whole store with 3 or 5 nodes: the real Raft core, journal, state machine, watch hub and lease protocol.

Everything runs in one process in virtual time. The network, disks, processes and clocks fail according to the seed's
plan, and every step is checked. ``python -m tests.sim.store --minutes 10 --seed 1`` runs random histories. The same
seed always replays exactly (see ``__main__``).
"""
