"""The agent, which brings this node's resources to their desired state and reports what it observes.

Reconciliation is level-triggered. A reconciler receives the name of a group, never an event. It reads the current
state, takes the next step, and returns when it wants to run again. The agent has no authority of its own: the guard
decides whether an action is permitted.
"""
