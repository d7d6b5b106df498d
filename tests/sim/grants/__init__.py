"""Simulate the lease protocol: the real ``Grantor`` and ``LeaseHolder`` with modeled stores, kernels, clocks and
networks.

``python -m tests.sim.grants --seconds 60 --seed 1`` runs random histories. The same seed always replays exactly.
"""
