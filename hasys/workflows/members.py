"""Former name of :mod:`hasys.workflows.membership.members`, which the manual of 0.3 showed to programs."""

from hasys.workflows.membership.members import *  # noqa: F403
