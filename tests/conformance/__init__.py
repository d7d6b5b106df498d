"""Conformance tests for every engine behind ``hasys.store.port``. docs/development.md explains how to add an engine."""
