"""Former name of :mod:`hasys.workflows.sites.switchover`, which the manual of 0.3 showed to programs."""

from hasys.workflows.sites.switchover import *  # noqa: F403
