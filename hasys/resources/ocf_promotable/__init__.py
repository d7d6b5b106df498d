"""Promotable OCF resources: an instance runs on every node of the group, and the one on the Active is promoted.

:mod:`.instance` keeps a node's instance running, and :mod:`.driver` promotes and demotes it. The nodes coordinate
through :mod:`.shared_state`. :mod:`.commands` implements the Pacemaker commands that resource agents call.
:mod:`.follower` decides when an unpromoted instance has the data, with the help of :mod:`.mysql`.
docs/development/architecture/replicas.md explains the design.
"""
