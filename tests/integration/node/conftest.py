"""Use the fixtures of the CLI tests."""

from tests.support.cli.fixtures import *  # noqa: F403
