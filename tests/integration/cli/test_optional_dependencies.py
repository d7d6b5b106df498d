"""Tests that a command whose optional libraries are missing prints one line on how to install them.

Everything else must work without these libraries.
"""

import subprocess
import sys
import tomllib

import pytest

from hasys.cli.optional_dependencies import MODULES_BY_EXTRA
from tests import ROOT
from tests.support.messages import english

_SCRIPT_WITHOUT_EXTRAS = """\
import sys
for name in {names!r}: sys.modules[name] = None
from hasys.cli.main import app
import hasys.cli.top.command as top
top.sys = type("TerminalSys", (), dict(stdin=type("In", (), dict(isatty=bool)), stdout=None))
top.sys.stdin.isatty = lambda: True
top.sys.stdout = top.sys.stdin
app({args!r}, prog_name="hasys")
"""


@pytest.mark.slow
@pytest.mark.parametrize(("extra", "args"), [("top", ["top"]), ("telemetry", ["telemetry", "run", "--config", "none"])])
def test_missing_library_error_names_the_extra_to_install(extra: str, args: list[str]) -> None:
    program = _SCRIPT_WITHOUT_EXTRAS.format(
        names=[name for names in MODULES_BY_EXTRA.values() for name in names], args=args
    )
    result = subprocess.run(
        [sys.executable, "-c", program], capture_output=True, text=True, env={"TERM": "xterm"}, check=False
    )
    command = f"{sys.executable} -m pip install 'hasys[{extra}]'"
    assert (result.returncode, result.stderr) == (
        1,
        f"hasys: {english('cli.extra_not_installed', extra=extra, command=command)}\n",
    )


def test_extras_match_pyproject() -> None:
    project = tomllib.loads((ROOT / "pyproject.toml").read_text("utf-8"))["project"]
    assert set(project["optional-dependencies"]) == set(MODULES_BY_EXTRA)
