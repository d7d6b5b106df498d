"""Use the fixtures of the CLI tests, and the simulated cluster."""

from tests.support.cli.fixtures import *  # noqa: F403
from tests.support.workflows.cluster import *  # noqa: F403
