"""Fixtures for the tests of the workflows."""

from tests.support.cli.fixtures import simulation  # noqa: F401
