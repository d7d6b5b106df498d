"""The randomized life-cycle test: faults and operator commands in random order, judged by what a client sees.

``topologies`` and ``workloads`` describe what is tested, ``steps`` what happens to it, and ``checks`` what must hold
after each step. ``python -m tests.lab.lifecycle`` runs it.
"""
