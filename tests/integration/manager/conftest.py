"""Use the fixtures of the manager tests."""

from tests.support.manager.fixtures import *  # noqa: F403
