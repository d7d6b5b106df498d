"""The modules that ship with this version of hasys, and the parts that any module can include."""

from collections.abc import Mapping
from functools import cache
from pathlib import Path

from hasys.api.schema.string_formats import check_label
from hasys.modules import signed_archive
from hasys.modules.definition import Module, parse_module

LIBRARY_DIR = Path(__file__).parent / "library"


@cache
def builtin_modules() -> Mapping[str, Module]:
    """Return the built-in modules by name."""
    directories = sorted(path for path in LIBRARY_DIR.iterdir() if (path / "module.yaml").exists())
    return {path.name: parse_with_parts(signed_archive.read_module_files(path), path.name) for path in directories}


@cache
def find_shared_part(name: str) -> Module | None:
    """Return the part called ``name``, or None. A part holds parameters and objects that several modules share."""
    directory = LIBRARY_DIR / "parts" / name
    return (
        parse_module(signed_archive.read_module_files(directory), name, is_part=True)
        if check_label(name) == "" and directory.is_dir()
        else None
    )


def parse_with_parts(files: Mapping[str, str], source: str) -> Module:
    """Parse a module from the texts of its files, including the parts that it names. Raises ``Refused``."""
    return parse_module(files, source, find_shared_part)
