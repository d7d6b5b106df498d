"""Reduce the cost of imports, which take most of the CPU time of a short command.

The settings apply to the whole interpreter, so only the entry point of a process may make them.
"""

import atexit
import gc
import re
import sys
from collections.abc import Sequence

FIRST_COLLECTION_OBJECTS = 100_000
"""More than the imports of a command allocate. They leave little garbage, so a collection would only visit them."""
_ANNOTATION_MODULES = ("typing", "dataclasses")
"""``dataclass`` looks up ``ClassVar`` and ``InitVar`` in a module's dictionary, which resolves no lazy import."""
_WATCH_OPTION = re.compile(r"--watch|-[^-]*w")
"""This also matches a value that is attached to a short option, which only costs time."""


def reduce_import_cost(arguments: Sequence[str]) -> None:
    """Prepare the interpreter for the command with these arguments."""
    _defer_garbage_collection()
    if hasattr(sys, "set_lazy_imports") and is_single_status(arguments):  # The tests under Wine have only Python 3.14.
        sys.set_lazy_imports_filter(_may_import_lazily)
        sys.set_lazy_imports("all")


def is_single_status(arguments: Sequence[str]) -> bool:
    """Return whether the command prints the status once. Scripts and monitoring systems run it all the time.

    Other commands import eagerly, because a missing library must stop them before they change anything.
    """
    command = arguments[2:] if arguments and arguments[0] == "--context" else arguments
    return bool(command) and command[0] == "status" and not any(map(_WATCH_OPTION.match, command[1:]))


def _may_import_lazily(importer: str | None, imported: str, names: object) -> bool:
    """Other libraries and generated protobuf modules may import each other for a side effect, so they stay eager."""
    if imported in _ANNOTATION_MODULES:
        return False
    package = (importer or "").partition(".")[0]
    if package == "hasys":
        return not str(importer).endswith("_pb2")
    return package in sys.stdlib_module_names or imported.partition(".")[0] in sys.stdlib_module_names


def _defer_garbage_collection() -> None:
    """Postpone the first collection, and skip those at the exit. A command that keeps running collects as usual."""
    usual = gc.get_threshold()

    def restore_threshold(phase: str, collection: object) -> None:
        if gc.get_threshold()[0] == FIRST_COLLECTION_OBJECTS:  # Otherwise, the command has set its own.
            gc.set_threshold(*usual)

    gc.set_threshold(FIRST_COLLECTION_OBJECTS)
    gc.callbacks.append(restore_threshold)
    atexit.register(gc.freeze)
