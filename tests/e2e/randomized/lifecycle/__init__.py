"""The randomized life-cycle test: faults and operator commands in random order, checked from a client's view.

``topologies`` and ``workloads`` describe the system under test, ``steps`` the faults and commands, and ``checks`` the
invariants that must hold after each step. In ``episodes``, lasting ``faults`` also hit an unclustered ``control``, and
``availability`` compares the two. The ``administrator`` follows the ``advice`` of hasys, and a ``ledger`` checks what
leaves the service. ``python -m tests.e2e.randomized.lifecycle`` runs the test.
"""
