"""Former name of :mod:`hasys.workflows.sites.recovery`, which the manual of 0.3 showed to programs."""

from hasys.workflows.sites.recovery import *  # noqa: F403
