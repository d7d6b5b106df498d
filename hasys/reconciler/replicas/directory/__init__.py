"""Supervision of the worker processes of replicated directories."""
