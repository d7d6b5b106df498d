"""Standalone mode, in which systemd runs the groups of a node and no hasys process is running."""
