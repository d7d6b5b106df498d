"""keepalived: ``keepalived.conf``. Instances become groups with their addresses, scripts and monitors."""

from __future__ import annotations

from collections.abc import Sequence

from hasys.importing.keepalived import director, lines
from hasys.importing.keepalived.balancing import Balancing
from hasys.importing.keepalived.blocks import parse
from hasys.importing.keepalived.groups import Groups, together
from hasys.importing.keepalived.ledger import Ledger
from hasys.importing.keepalived.shutdown import ScriptReader, read_nothing
from hasys.importing.result import Imported

__all__ = ["translate"]

LONGEST = 160
"""Characters of a line that are repeated when it is named."""


def translate(text: str, nodes: Sequence[str], read_script: ScriptReader = read_nothing) -> Imported:
    """The manifests for this file, which is that of the first node. Never raises for a strange file: each line of it is
    carried over or named."""
    made = Imported()
    names = [node.partition("=")[0] for node in nodes]
    read = lines.read(text, names[0])
    entries, faults = parse(read.counting)
    ledger = Ledger(entries)
    others = {name: Ledger(parse(lines.read(text, name).counting)[0]) for name in names[1:] if read.conditional}
    groups = Groups(made, ledger, others, nodes, read_script)
    units = together(ledger)
    for one in units:
        groups.add(one, [unit.instances[0] for unit in units])
    if ledger.blocks("virtual_server") and not ledger.blocks("vrrp_instance"):
        director.add_group(made, ledger, nodes, groups.interface)
    if ledger.blocks("virtual_server"):
        Balancing(made, ledger, groups.user, read_script).add()
    if made.objects:
        made.note("keepalived must not run beside it: 'systemctl disable --now keepalived' on every node first")

    left = [(number, f"line {number}: {what}") for number, what in faults]
    named = [*ledger.left(), *((line.number, line.text, why) for line, why in read.left)]
    elsewhere = {number for other in others.values() for number in other.lines}
    named += [
        (line.number, line.text, _for(host, names)) for line, host in read.elsewhere if line.number not in elsewhere
    ]
    left += [(number, f"line {number}: {' '.join(what.split())[:LONGEST]}: {why}") for number, what, why in named]
    made.left = [text for _, text in sorted(left, key=lambda one: one[0])]
    return made


def _for(host: str, names: Sequence[str]) -> str:
    if host in names:
        return f"it is for {host} alone, and a group is the same on every node"
    return f"it is for a machine that keepalived calls {host}: write @{names[0]} there if {names[0]} is meant"
