"""Conformance tests for every engine behind ``hasys.store.interfaces``.

docs/development/README.md explains how to add an engine.
"""
