"""Let a process import code of hasys long after its start, and still get the version that it started with.

A package upgrade replaces files under a running process. An ordinary late import would mix new modules with the old
ones that are already loaded, or fail because a module has moved.
"""

import os
import sys
from collections.abc import Iterable
from contextlib import suppress
from importlib.machinery import ModuleSpec, SourceFileLoader
from importlib.util import spec_from_file_location
from types import CodeType, ModuleType


class SourceSnapshot:
    """An entry for ``sys.meta_path`` that keeps the source of modules in memory."""

    def __init__(self, root: ModuleType, packages: Iterable[str]) -> None:
        """Read the modules that are not loaded yet, in the ``packages`` below ``root`` and in their subpackages.

        A package can also be a single module, and is left out if it is not installed. Of the packages above it, only
        ``__init__.py`` is read.
        """
        self._loaders: dict[str, _KeptSourceLoader] = {}
        for package in packages:
            name, path = root.__name__, root.__path__[0]
            for part in package.split("."):
                name, path = f"{name}.{part}", os.path.join(path, part)
                for file in filter(os.path.isfile, (f"{path}.py", os.path.join(path, "__init__.py"))):
                    self._read_module(name, file)
            if os.path.isdir(path):
                self._read_package(name, path)

    def _read_module(self, name: str, path: str) -> None:
        if name not in sys.modules and name not in self._loaders:
            self._loaders[name] = _KeptSourceLoader(name, path)

    def _read_package(self, package: str, directory: str) -> None:
        for entry in os.scandir(directory):
            if entry.name.endswith(".py"):
                name = package if entry.name == "__init__.py" else f"{package}.{entry.name.removesuffix('.py')}"
                self._read_module(name, entry.path)
            elif entry.name != "__pycache__" and entry.is_dir():
                self._read_package(f"{package}.{entry.name}", entry.path)

    def find_spec(self, name: str, path: object = None, target: object = None) -> ModuleSpec | None:
        loader = self._loaders.get(name)
        return None if loader is None else spec_from_file_location(name, loader.path, loader=loader)  # type: ignore[arg-type]


class _KeptSourceLoader(SourceFileLoader):
    def __init__(self, name: str, path: str) -> None:
        super().__init__(name, path)
        with open(path, "rb", buffering=0) as file:
            self._source = file.readall()

    def get_code(self, fullname: str) -> CodeType | None:
        """Return the bytecode on disk if it still belongs to the kept source, because compiling is much slower."""
        with suppress(OSError, EOFError, SyntaxError, ValueError):
            code = super().get_code(fullname)
            if self.get_data(self.path) == self._source:  # This comes last, as the file may be replaced at any time.
                return code
        return self.source_to_code(self._source, self.path)
