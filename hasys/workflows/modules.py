"""Former name of :mod:`hasys.workflows.installation.modules`, which the manual of 0.3 showed to programs."""

from hasys.workflows.installation.modules import *  # noqa: F403
