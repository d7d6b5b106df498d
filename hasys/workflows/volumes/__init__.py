"""Workflows for replicated volumes."""
