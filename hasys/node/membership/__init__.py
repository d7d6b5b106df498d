"""Invite a machine, join a cluster, leave it, and replace a lost peer."""
