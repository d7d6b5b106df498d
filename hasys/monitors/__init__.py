"""Monitors: health checks in addition to those of a group's resources, and the reactions to their failures.

- ``hasys/monitors/base.py`` defines the check interface, its context and its result.
- ``hasys/monitors/monitor_state_machine.py`` turns check results into states and actions, without I/O.
- ``hasys/monitors/task.py`` runs one monitor's check periodically, with a timeout and without overlap.
- ``hasys/monitors/check_factory.py`` creates the check for a monitor spec.
- Each type of check has its own module. A check runs once per call and returns a result.

A check may hang. It is then cancelled at its timeout and counts as failed. Only checks that cannot block run in the
event loop. The others run in threads that can be abandoned, or in processes that can be killed.
"""
