"""The table of the files that hasys stores. Each module of this package lists those of one component in ``FILES``."""

import importlib
import pkgutil

from tests.support.damage import StoredFile


def list_files() -> list[StoredFile]:
    modules = (importlib.import_module(f"{__name__}.{module.name}") for module in pkgutil.iter_modules(__path__))
    return [file for module in modules for file in module.FILES]
