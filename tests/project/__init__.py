"""Checks of the project's documentation, sources, packages and test suites."""
