"""Former name of :mod:`hasys.workflows.membership.replacement`, which the manual of 0.3 showed to programs."""

from hasys.workflows.membership.replacement import *  # noqa: F403
