"""What the features add to the workflows of the base. See :mod:`hasys.util.features`."""

from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING

from hasys.util.features import Hook

if TYPE_CHECKING:
    from hasys.api.client import Client
    from hasys.workflows.progress import ProgressCallback

# These prepare a new server of a group. Their first arguments are the client, the node and the group.
INSTALL_SOFTWARE: Hook[
    Callable[[Client, str, str, Callable[[], bool], ProgressCallback, ProgressCallback], Awaitable[None]]
] = Hook("hasys.features.protect.workflow.new_server:install_software")
INSTALL_JOBS: Hook[Callable[[Client, str, str], Awaitable[None]]] = Hook(
    "hasys.features.protect.workflow.new_server:install_jobs"
)
TAKE_OVER: Hook[Callable[[Client, str, str], Awaitable[None]]] = Hook(
    "hasys.features.protect.workflow.protect:take_over_on"
)
