"""Run the anyio tests in virtual time."""

from tests.support.trio_backend import *  # noqa: F403
