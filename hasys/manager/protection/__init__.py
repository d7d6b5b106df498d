"""The parts of a web manager that runs as a group. docs/development/architecture/access.md explains the design.

- ``hasys/manager/protection/active.py`` adapts the manager that runs at the virtual IP.
- ``hasys/manager/protection/standby.py`` runs on every node, and redirects the node's own address to the virtual IP.
- ``hasys/manager/protection/emergency.py`` takes the place of the standby while the virtual IP does not respond.
- ``hasys/manager/protection/snapshot.py`` copies the node's replica for those two.
"""
