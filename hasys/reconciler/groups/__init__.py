"""Bring each group to the role that it has on this node."""
