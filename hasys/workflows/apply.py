"""Former name of :mod:`hasys.workflows.manifests.apply`, which the manual of 0.3 showed to programs."""

from hasys.workflows.manifests.apply import *  # noqa: F403
