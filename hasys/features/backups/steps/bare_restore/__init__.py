"""Restore groups from a repository onto a cluster that does not have them, after the loss of every server."""
