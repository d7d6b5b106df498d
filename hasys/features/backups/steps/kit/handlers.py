"""Dispatch the steps that use a recovery kit."""

from collections.abc import Callable
from importlib import import_module
from typing import Any

from hasys.api.schema.node_steps import kit_steps
from hasys.api.schema.node_steps.base import Handlers
from hasys.config import NodeConfig

_STEPS_MODULE = "hasys.features.backups.steps.kit.steps"


def get_handlers(config: NodeConfig) -> Handlers:
    def late(name: str) -> Callable[..., Any]:
        """Every other step of a service would otherwise load gRPC and all drivers."""
        return lambda *arguments: getattr(import_module(_STEPS_MODULE), name)(config, *arguments)

    return dict(
        (
            kit_steps.repair.handled_by(late("repair")),
            kit_steps.restore_config_files.handled_by(late("restore_config_files")),
            kit_steps.install_setup.handled_by(late("install_setup")),
        )
    )
