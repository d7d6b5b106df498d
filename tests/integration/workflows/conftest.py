"""Fixtures for the tests of the workflows."""

from tests.support.workflows.cluster import *  # noqa: F403
