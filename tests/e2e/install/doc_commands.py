"""Extract the commands that a documentation page asks its reader to run.

In a ``console`` block, each command starts with the machine name and the root prompt: ``n1# hasys status``. Output
follows without a prompt and is not compared. ``TOKEN`` stands for the join token that an earlier command printed for
that machine.
"""

import re
from dataclasses import dataclass

from tests import ROOT

_COMMAND_PATTERN = re.compile(r"^(\w+)# +(.+)$", re.MULTILINE)
_BLOCK_PATTERN = re.compile(r"^```console\n(.*?)^```$", re.MULTILINE | re.DOTALL)


@dataclass(frozen=True, slots=True)
class DocCommand:
    """A documented command and the machine on which to run it."""

    machine: str
    text: str


def read_commands(page: str, heading: str = "") -> list[DocCommand]:
    """Return the commands in the first ``console`` block of a page in this repository, or the first after a heading."""
    text = (ROOT / page).read_text("utf-8")
    block = _BLOCK_PATTERN.search(text, text.index(f"# {heading}\n") if heading else 0)
    assert block, f"{page} has no block of console"
    return [DocCommand(*line) for line in _COMMAND_PATTERN.findall(block[1])]


def read_setup_with_witness() -> list[DocCommand]:
    """Return the commands that take three bare machines to a cluster that runs the example web server."""
    (install,) = read_commands("docs/guides/install.md", "Debian and Ubuntu")
    return [
        *(DocCommand(machine, install.text) for machine in ("n1", "n2", "w")),
        *read_commands("docs/guides/install.md", "Create a cluster with a witness"),
        *(DocCommand(machine, "hasys join TOKEN") for machine in ("n2", "w")),
        DocCommand("n1", "hasys apply -f /usr/share/doc/hasys/examples/web.yaml --wait"),
    ]


def substitute_token(command: DocCommand, output: str) -> str:
    """Return the command with ``TOKEN`` replaced by the join token that ``output`` shows for its machine.

    The token is printed in a line such as ``on n2:  hasys join 192.0.2.11-...``.
    """
    if "TOKEN" not in command.text:
        return command.text
    printed = re.search(rf"\b{command.machine}\b.*hasys join (\S+)", output)
    assert printed, f"no token for {command.machine} in:\n{output}"
    return command.text.replace("TOKEN", printed[1])
