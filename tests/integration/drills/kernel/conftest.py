"""Use the fixtures and hooks of the lab."""

from tests.support.lab.fixtures import *  # noqa: F403
