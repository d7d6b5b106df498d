"""What the features add to the work on one machine. See :mod:`hasys.util.features`."""

from collections.abc import Callable, Mapping, Sequence
from typing import TYPE_CHECKING

from hasys.util.features import Hook, find_all

if TYPE_CHECKING:
    from hasys.api.schema.node_steps.base import Handlers
    from hasys.config import NodeConfig

FEATURE_STEPS: Mapping[str, Sequence[Hook[Callable[[NodeConfig], Handlers]]]] = {
    "service": (
        Hook("hasys.features.protect.steps.services.step_command:get_handlers"),
        Hook("hasys.features.protect.steps.preparation.job:get_handlers"),
        Hook("hasys.features.backups.steps.kit.handlers:get_handlers"),
        Hook("hasys.manager.steps.manager_steps:get_handlers"),
        Hook("hasys.manager.steps.notifier_service:get_handlers"),
    ),
    "backup-setup": (Hook("hasys.features.backups.steps.setup.steps:get_handlers"),),
}
"""For each subcommand of ``hasys node``, the functions with which the features handle its steps."""
REMOVE_NOTIFIER: Hook[Callable[[NodeConfig], None]] = Hook("hasys.manager.steps.notifier_service:remove_notifier")
BEGIN_MANAGER_HANDBACK: Hook[Callable[[str], None]] = Hook("hasys.manager.steps.manager_steps:begin_handback")
"""Prepares the named node, which is this machine, for a web manager that belongs to no group."""
REMOVE_MANAGER_UNIT: Hook[Callable[[], None]] = Hook("hasys.manager.steps.manager_steps:remove_unused_manager_unit")


def get_feature_handlers(subcommand: str, config: NodeConfig) -> Handlers:
    return {step: handler for get in find_all(FEATURE_STEPS[subcommand]) for step, handler in get(config).items()}
