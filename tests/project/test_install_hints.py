"""Keep commands of one package manager out of the product's messages."""

import re
from pathlib import Path

import hasys

PRODUCT = Path(hasys.__file__).parent
_COMMAND = re.compile(r"(?<!`)\b(apt|apt-get|dnf|yum|zypper)( -\S+)* install\b")
"""Matches an installation command, unless a docstring quotes it in backticks."""


def test_install_commands_come_from_the_table() -> None:
    files = [path for pattern in ("*.py", "*.yaml", "*.sh", "ko.po") for path in PRODUCT.rglob(pattern)]
    found = [
        f"{path.relative_to(PRODUCT)}:{number}"
        for path in files
        for number, line in enumerate(path.read_text().splitlines(), 1)
        if " install" in line and _COMMAND.search(line)
    ]
    assert not found, "use hasys.util.install_hints, or 'install' in the needs of a module"
