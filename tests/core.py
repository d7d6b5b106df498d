"""Read core.toml, and rewrite its record of the processes' imports: ``python -m tests.core``.

The command also removes the names in ``[outside]`` that no longer exist. It adds none, because only a person can decide
whether a promise depends on a module.
"""

import re
import sys
import tempfile
import textwrap
import tomllib
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from pathlib import Path

from tests import ROOT
from tests.support.process_imports import AT_WORK, WITH_KINDS, create_members, modules_at_start, modules_of_worker

FILE = ROOT / "core.toml"
PROMISES = ("never-two-holders", "no-lost-write", "both")
_PACKAGE = ROOT / "hasys"
_LINE_LENGTH = 120


@dataclass(frozen=True, slots=True)
class Core:
    """The content of core.toml. All names are dotted, and relative to the package hasys."""

    reasons: Mapping[str, str]
    """The reason of each part."""
    inside: list[str]
    outside: list[str]
    imports: Mapping[str, list[str]]

    @classmethod
    def parse(cls, text: str) -> Core:
        tables = tomllib.loads(text)
        parts = {f"{promise}.{name}": part for promise in PROMISES for name, part in tables.pop(promise).items()}
        outside = [_join(package, name) for package, names in tables.pop("outside").items() for name in names]
        imports = tables.pop("imports")
        assert not tables, f"unknown tables: {list(tables)}"
        inside = [name for part in parts.values() for name in part["modules"]]
        return cls({name: part["reason"] for name, part in parts.items()}, inside, outside, imports)

    def contains(self, module: str) -> bool:
        """Return whether the module is in the core. The entry that is nearest to it decides."""
        return next((name in self.inside for name in _lineage(module) if name in (*self.inside, *self.outside)), False)

    @property
    def enclosing_packages(self) -> set[str]:
        """The packages that have a part of the core below them. That of hasys itself is ""."""
        return {package for name in self.inside for package in _lineage(name)[1:]}

    def list_undecided(self) -> list[str]:
        """Return the neighbors of the core's modules that are neither in the core nor listed as outside."""
        enclosing = self.enclosing_packages
        neighbors = {name for package in enclosing for name in _list_children(package)} - enclosing
        return sorted(name for name in neighbors if name not in self.outside and not self.contains(name))


def exists(name: str) -> bool:
    return _is_package(name) or _path(name).with_suffix(".py").is_file()


def load_processes(members: Path) -> dict[str, set[str]]:
    """Return the modules of hasys that each process imports, given the result of ``create_members``."""
    processes = {
        "guard": modules_at_start("guard", members / "n1", AT_WORK),
        "store": modules_at_start("store", members / "n1", AT_WORK),
        "agent": modules_at_start("agent", members / "n1", AT_WORK),
        "agent-on-demand": modules_at_start("agent", members / "n1", WITH_KINDS),
        "directory-worker": modules_of_worker(),
        "witness": modules_at_start("witness", members / "w"),
    }
    # Only source files count, because a machine may lack the compiled extension.
    return {
        process: set(filter(exists, (name.removeprefix("hasys.") for name in modules if name.startswith("hasys."))))
        for process, modules in processes.items()
    }


def list_imports(processes: Mapping[str, Iterable[str]]) -> dict[str, list[str]]:
    """Return the content of the table ``[imports]`` for the result of :func:`load_processes`."""
    packages = {
        process: {name if _is_package(name) else name.rpartition(".")[0] for name in modules} - {""}
        for process, modules in processes.items()
    }
    packages["agent-on-demand"] -= packages["agent"]
    return {process: sorted(names) for process, names in packages.items()}


def _path(name: str) -> Path:
    return _PACKAGE.joinpath(*name.split("."))


def _is_package(name: str) -> bool:
    return (_path(name) / "__init__.py").is_file()


def _join(package: str, name: str) -> str:
    return f"{package}.{name}".removeprefix("hasys.").removeprefix(".")


def _lineage(name: str) -> list[str]:
    parts = name.split(".")
    return [".".join(parts[:length]) for length in range(len(parts), -1, -1)]


def _list_children(package: str) -> list[str]:
    modules = [path.stem for path in _path(package).glob("*.py") if path.stem != "__init__"]
    packages = [path.parent.name for path in _path(package).glob("*/__init__.py")]
    return [_join(package, name) for name in modules + packages]


def _format_names(package: str, names: Iterable[str]) -> str:
    key, items = f'"{package}"' if "." in package else package, ", ".join(f'"{name}"' for name in names)
    if len(line := f"{key} = [{items}]") <= _LINE_LENGTH:
        return f"{line}\n"
    wrapped = textwrap.fill(f"{items},", _LINE_LENGTH, initial_indent="  ", subsequent_indent="  ")
    return f"{key} = [\n{wrapped}\n]\n"


def _replace_table(text: str, table: str, body: str) -> str:
    return re.sub(rf"(?m)^\[{table}\]\n(?:.+\n)*", f"[{table}]\n{body}", text)


def main() -> int:
    text = FILE.read_text("utf-8")
    outside: dict[str, list[str]] = {}
    for package, _, name in sorted(name.rpartition(".") for name in Core.parse(text).outside if exists(name)):
        outside.setdefault(package or "hasys", []).append(name)
    text = _replace_table(text, "outside", "".join(_format_names(*entry) for entry in outside.items()))
    with tempfile.TemporaryDirectory(prefix="hasys-core-") as directory:
        processes = load_processes(create_members(Path(directory)))
    # With one package in each line, a diff shows exactly what a process has gained.
    record = (
        f"{process} = [\n" + "".join(f'  "{package}",\n' for package in packages) + "]\n"
        for process, packages in list_imports(processes).items()
    )
    FILE.write_text(text := _replace_table(text, "imports", "".join(record)), "utf-8")
    core = Core.parse(text)
    problems = [f"{name} does not exist" for name in core.inside if not exists(name)]
    problems += [f"add {name} to a part of the core, or to [outside]" for name in core.list_undecided()]
    for problem in problems:
        print(f"{FILE.name}: {problem}", file=sys.stderr)
    return 1 if problems else 0


if __name__ == "__main__":
    sys.exit(main())
