"""Conformance tests for every engine behind ``hasys.store.interfaces``.

docs/development.md explains how to add an engine.
"""
