"""Replicated directories: the worker that keeps a group's directories identical on all of its nodes."""
