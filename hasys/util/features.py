"""Reach a feature from the base, which must work without :mod:`hasys.features` and :mod:`hasys.manager`.

Only these tables name the code of a feature:

- :mod:`hasys.cli.command_table` has the commands.
- :mod:`hasys.cli.feature_table` has the status lines, the checks, and the parts of other commands.
- :mod:`hasys.node.feature_table` has the handlers of the node steps, and the parts of other work on a machine.
- :mod:`hasys.reconciler.kind_loader` has the services of the agent.
- :mod:`hasys.workflows.feature_table` has the parts of other workflows.
"""

from collections.abc import Iterable, Iterator
from importlib import import_module
from typing import cast

from hasys.model.coded_messages import msg
from hasys.model.errors import Refused

_PACKAGE_DEPTHS = {"hasys.features": 3, "hasys.manager": 2}


def package_of(module: str) -> str:
    """Return the package of the feature to which a module belongs, or "" if the module is in the base."""
    names = module.split(".")
    return ".".join(names[: _PACKAGE_DEPTHS.get(".".join(names[:2]), 0)])


class Hook[Target]:
    """An entry of a table: the location ``module:attribute`` of something that is imported on use."""

    def __init__(self, location: str) -> None:
        self.module, _, self.attribute = location.partition(":")

    def find(self) -> Target | None:
        """Return the target, or None if its whole feature is missing. Any other ``ImportError`` is raised."""
        try:
            module = import_module(self.module)
        except ModuleNotFoundError as error:
            if (package := package_of(self.module)) and error.name in (package, package.rpartition(".")[0]):
                return None
            raise
        return cast(Target, getattr(module, self.attribute))

    def require(self) -> Target:
        """Return the target. Raises ``Refused`` if its feature is missing."""
        if (target := self.find()) is None:
            raise missing_feature(package_of(self.module).rpartition(".")[2])
        return target


def find_all[Target](hooks: Iterable[Hook[Target]]) -> Iterator[Target]:
    """Yield the targets of the features that are installed."""
    return (target for hook in hooks if (target := hook.find()) is not None)


def missing_feature(name: str) -> Refused:
    return Refused(msg("features.missing", t"this installation of hasys lacks the feature '{name}'"))
