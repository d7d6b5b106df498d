"""Check on Linux that the SDK, the command line, the witness and the manager use nothing that Windows lacks.

If one of these tests fails, use :mod:`hasys.portable`, or move the code into a module that only nodes import. A new
command that acts on the local node belongs in ``LINUX_COMMANDS``. ``make wine`` runs the same code with a real Windows
build of Python. That is 3.14, so this code must not use what 3.15 has added.
"""

import ast
import re
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from functools import cache
from pathlib import Path

import click
import pytest

from hasys.cli import feature_table
from hasys.cli.command_table import CONFIG_COMMANDS
from hasys.cli.lazy_group import CommandWithForms, PartlyLazyGroup, TableGroup
from hasys.cli.main import COMMANDS
from hasys.cli.platform_support import LINUX_COMMANDS, POSIX_MODULES, WINDOWS_MODULES
from hasys.workflows.feature_table import INSTALL_JOBS, INSTALL_SOFTWARE, TAKE_OVER
from tests import ROOT
from tests.proofs import proves

PROGRAMS = (
    "hasys.api.client",
    "hasys.store.main",
    "hasys.cli.witness",
    "hasys.node.process_entry",
    "hasys.manager.server",
    "hasys.cli.main",
    *(COMMANDS[name].module for name in ("status", "apply", "switchover")),
    *(CONFIG_COMMANDS[name].module for name in ("edit", "get")),
    *(hook.module for hook in (*feature_table.GROUP_NOTES, *feature_table.GROUP_PROBLEMS)),
)
"""The modules that must work completely on Windows, with everything that they import."""
IMPORTED_LATER = (
    "hasys.node.witness_job_step",
    "hasys.manager.protection.active",
    "hasys.manager.auth.login_links",
    feature_table.FIX_DIFFERENCES.module,
    *(hook.module for hook in (INSTALL_SOFTWARE, INSTALL_JOBS, TAKE_OVER)),
)
"""The modules that these programs start as a process, or import inside a function."""
LINUX_FUNCTIONS = {
    "hasys.linux": "callers reach these functions through hasys.portable, or only under systemd",
    "hasys.config.state.rolling_plan": "there is a lock file only on a machine that runs 'hasys cluster patch'",
}
"""The packages and modules in whose functions POSIX names are allowed."""
POSIX_NAME = re.compile(
    r"""os\.(O_(?!(RDONLY|WRONLY|RDWR|CREAT|EXCL|TRUNC|APPEND|NOINHERIT)$)\w+|F_\w*(LOCK|TEST)|P_PID\w*|W[A-Z]{4,}
        |[gs]ete?[ugs]id|getgroups|[fl]?chown|fchmod|fdatasync|p(read|write)v?|(read|write)v|f?statvfs|fork|killpg|lockf
        |uname|getloadavg|sysconf|nice|[gs]etpriority|wait(id|3|4)?|pipe2|mkfifo|sync|(sched|pidfd|posix|memfd)_\w+)
      |signal\.(SIG(?!(INT|TERM|BREAK|ABRT|_DFL|_IGN)$)\w+|alarm|setitimer|p(thread|idfd)_\w+)
      |socket\.(AF_(UNIX|NETLINK|PACKET)|SOCK_(NONBLOCK|CLOEXEC)|MSG_DONTWAIT|SO_(REUSEPORT|REUSEADDR|PEERCRED|BINDTO\w+)
        |TCP_(INFO|MAXSEG|USER_TIMEOUT))
      |errno\.E(UCLEAN|NOTBLK|MULTIHOP|BAD(E|R|RQC|SLT|FD)|NO(NET|PKG|KEY|MEDIUM|TUNIQ)|RE(START|MOTEIO|MCHG)|COMM
        |MEDIUMTYPE|(KEY|LIB)\w+)
      |select\.(e?poll|E?POLL\w+)|time\.(clock_\w+|CLOCK_\w+|tzset)|\w+\.(add_signal_handler|sendmsg|recvmsg)""",
    re.VERBOSE,
)
"""The names that Windows lacks, and ``SO_REUSEADDR``, which has another meaning there."""
_VALUE_ON_WINDOWS = {"sys.platform == 'win32'": True, "sys.platform != 'win32'": False, "TYPE_CHECKING": False}


@dataclass
class Uses:
    """What the source of one module uses on Windows."""

    imports: set[str] = field(default_factory=set)
    on_import: list[str] = field(default_factory=list)
    in_functions: list[str] = field(default_factory=list)

    def visit(self, nodes: Iterable[ast.AST], in_function: bool = False) -> None:
        found = self.in_functions if in_function else self.on_import
        for node in nodes:
            match node:
                case ast.If(test=test) if (value := _VALUE_ON_WINDOWS.get(ast.unparse(test))) is not None:
                    self.visit(node.body if value else node.orelse, in_function)
                    if value and isinstance(node.body[-1], ast.Return):
                        return
                    continue
                case ast.FunctionDef() | ast.AsyncFunctionDef():
                    self.visit([*node.args.defaults, *node.decorator_list], in_function)
                    self.visit(node.body, True)
                    continue
                case ast.Import(names=names):
                    found += [f"import {alias.name}" for alias in names if alias.name in POSIX_MODULES]
                case ast.ImportFrom(module=str(module), names=names):
                    imported = [f"{module}.{alias.name}" for alias in names]
                    found += [name for name in imported if module in POSIX_MODULES or POSIX_NAME.fullmatch(name)]
                    if not in_function:
                        self.imports.update((module, *imported))
                case ast.Attribute(value=ast.Name(id=owner)) if POSIX_NAME.fullmatch(f"{owner}.{node.attr}"):
                    found.append(f"{owner}.{node.attr}")
                case ast.Call(func=ast.Attribute(attr="CDLL")):
                    found.append("ctypes.CDLL")
            self.visit(ast.iter_child_nodes(node), in_function)


def _source_of(module: str) -> Path | None:
    base = ROOT / module.replace(".", "/")
    return next((path for path in (base / "__init__.py", base.with_suffix(".py")) if path.is_file()), None)


def _uses_in(source: str) -> Uses:
    uses = Uses()
    uses.visit(ast.parse(source).body)
    return uses


@cache
def _uses_of(module: str) -> Uses:
    source = _source_of(module)
    return _uses_in(source.read_text("utf-8")) if source and "_pb2" not in module else Uses()


def _import_chains(roots: Iterable[str]) -> Iterator[tuple[str, str]]:
    """Yield each module that Windows imports with ``roots``, and one chain of imports that leads to it."""
    chains = {root: root for root in roots}
    queue = list(chains)
    for module in queue:
        yield module, chains[module]
        for name in sorted({*_uses_of(module).imports, module.rpartition(".")[0]}):
            if name.startswith("hasys") and name not in chains and _source_of(name):
                chains[name] = f"{chains[module]} > {name}"
                queue.append(name)


def _command_modules() -> Iterator[str]:
    for name, entry in COMMANDS.items():
        if name not in LINUX_COMMANDS:
            yield WINDOWS_MODULES.get(name, entry.module)
            if isinstance(group := entry.load(), PartlyLazyGroup):
                yield from (module for sub, (module, _) in group.table.items() if f"{name} {sub}" not in LINUX_COMMANDS)
            elif isinstance(group, TableGroup):
                yield from (each.module for sub, each in group.table.items() if f"{name} {sub}" not in LINUX_COMMANDS)


def _loaded_on_windows() -> Iterator[tuple[str, str]]:
    own = (f"hasys.portable.windows.{path.stem}" for path in sorted(ROOT.glob("hasys/portable/windows/[!_]*.py")))
    return _import_chains((*PROGRAMS, *IMPORTED_LATER, *_command_modules(), *own))


def _additions_of_python_3_15(source: str) -> list[str]:
    found = []
    for node in ast.walk(ast.parse(source)):
        match node:
            case ast.Import(is_lazy=1) | ast.ImportFrom(is_lazy=1):
                found.append("lazy import")
            case ast.Name(id="frozendict" | "sentinel"):
                found.append(node.id)
            case ast.ListComp(elt=ast.Starred()) | ast.SetComp(elt=ast.Starred()) | ast.GeneratorExp(elt=ast.Starred()):
                found.append("unpacking in a comprehension")
            case ast.DictComp(value=None):
                found.append("unpacking in a comprehension")
    return found


def test_everything_that_runs_on_windows_can_be_imported_there() -> None:
    assert not {chain: names for module, chain in _loaded_on_windows() if (names := _uses_of(module).on_import)}


def test_everything_that_runs_on_windows_is_valid_on_python_3_14() -> None:
    sources = {chain: _source_of(module).read_text("utf-8") for module, chain in _loaded_on_windows()}
    assert not {chain: names for chain, source in sources.items() if (names := _additions_of_python_3_15(source))}


@pytest.mark.parametrize(
    "source",
    ["lazy import os", "lazy from os import path", "A = frozendict()", "A = sentinel('A')", "[*a for a in b]",
     "{*a for a in b}", "f(*a for a in b)", "{**a for a in b}"],
)  # fmt: skip
def test_scanner_finds_additions_of_python_3_15(source: str) -> None:
    assert len(_additions_of_python_3_15(source)) == 1


@proves("K7")
def test_sdk_witness_manager_and_main_commands_call_nothing_that_windows_lacks() -> None:
    modules = [entry for entry in _import_chains(PROGRAMS) if not entry[0].startswith(tuple(LINUX_FUNCTIONS))]
    assert not {chain: names for module, chain in modules if (names := _uses_of(module).in_functions)}


@pytest.mark.parametrize(
    ("source", "on_import", "in_functions"),
    [
        ("import fcntl", ["import fcntl"], []),
        ("CODES = errno.EIO, errno.EUCLEAN", ["errno.EUCLEAN"], []),
        ("def f(flags=os.O_CLOEXEC):\n    os.geteuid()", ["os.O_CLOEXEC"], ["os.geteuid"]),
        ("if sys.platform == 'win32':\n    pass\nelse:\n    import pwd", [], []),
        ("def f():\n    if sys.platform == 'win32':\n        return\n    os.fork()", [], []),
    ],
)
def test_scanner_finds_posix_names(source: str, on_import: list[str], in_functions: list[str]) -> None:
    uses = _uses_in(source)
    assert (uses.on_import, uses.in_functions) == (on_import, in_functions)


def test_every_linux_command_exists() -> None:
    for path in LINUX_COMMANDS:
        name, _, subcommand = path.partition(" ")
        assert name in COMMANDS
        if subcommand:
            group = COMMANDS[name].load()
            assert isinstance(group, click.Group | CommandWithForms)
            names = group.forms if isinstance(group, CommandWithForms) else group.list_commands(click.Context(group))
            assert subcommand in names
