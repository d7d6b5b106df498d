"""``hasys doctor``: checks this machine and a node's settings; each finding says how to mend it."""

from __future__ import annotations

import os
import shutil
from collections.abc import Iterable
from pathlib import Path

import click
from rich.text import Text

from hasys.cli import context, machine
from hasys.cli.dataports import data_ports
from hasys.cli.farroom import rounds
from hasys.cli.firewall import firewall
from hasys.cli.home import members_here
from hasys.cli.language import told
from hasys.cli.machine import BAD, GOOD, WARN, Finding
from hasys.cli.nameservers import names
from hasys.cli.output import output_option, print_all, print_json, print_table
from hasys.cli.owners import owners
from hasys.cli.savedrules import check_saved_rulesets
from hasys.cli.ways import ways
from hasys.config import NodeConfig
from hasys.config.reading import load
from hasys.guard.arbiter import seat_of
from hasys.lease.rights import LIFE
from hasys.model.errors import ConfigRefused, Refused
from hasys.quarantine import Quarantine

_MARKS = {GOOD: ("ok", "green"), WARN: ("look", "yellow"), BAD: ("BAD", "bold red")}


@click.command()
@click.option(
    "--config",
    "path",
    type=click.Path(path_type=Path),
    metavar="FILE",
    help="node.yaml: checks it as well. Default: this machine's in /etc/hasys.",
)
@output_option("table", "json")
def doctor(path: Path | None, output: str) -> None:
    """Check this machine (and the node of FILE), say how to mend what is found. Changes nothing.

    Fails when something would keep hasys from working; "look" is advice.
    """
    findings = list(examine(path or _own()))
    if output == "json":
        print_json([{"check": f.check, "state": f.state, "found": f.found, "mend": f.mend} for f in findings])
    else:
        rows: list[list[str | Text]] = [[_mark(f), Text(told(f.check)), Text(told(f.found))] for f in findings]
        print_table(("", "CHECK", "FOUND"), rows)
        for finding in findings:
            if finding.mend:
                print_all([Text(f"{_mark(finding)}: {told(finding.check)}: {told(finding.mend)}")])
    bad = [f.check for f in findings if f.state == BAD]
    if bad:
        raise Refused(f"{len(bad)} of {len(findings)} checks failed: {', '.join(bad)}")


def _mark(finding: Finding) -> Text:
    word, colour = _MARKS[finding.state]
    return Text(told(word), colour)


def _own() -> Path | None:
    """The settings of the one member that this machine is."""
    try:
        here = members_here(context.BASE.glob("*/*/node.yaml"))
    except ConfigRefused:  # told of the file that is named
        return None
    return here[0].path if len(here) == 1 else None


def examine(path: Path | None) -> Iterable[Finding]:
    """Every finding, those about the machine first."""
    yield machine.root()
    yield machine.python()
    yield machine.libraries()
    yield machine.kernel()
    yield machine.nftables()
    yield from check_saved_rulesets()
    yield machine.cgroups()
    yield machine.clock()
    yield from machine.network_managers()
    yield machine.binding()
    if path is None:
        yield Finding(WARN, "node settings", "not given", "add --config node.yaml to check a node's settings too")
        return
    try:
        config = load(path)
    except ConfigRefused as fault:
        yield Finding(
            BAD, "node settings", str(fault), "mend the file, or copy the folder that 'hasys init' wrote again"
        )
        return
    yield Finding(GOOD, "node settings", f"{config.name} of {config.cluster}, {len(config.members)} members")
    yield from _node(config)


def _node(config: NodeConfig) -> Iterable[Finding]:
    yield machine.certificate("node certificate", config.certificate)
    yield machine.certificate("authority", config.ca)
    if config.etcd is not None:
        from hasys.cli.etcdcheck import asked, versions

        yield asked(config.etcd)
        if (version := versions(config.etcd)) is not None:
            yield version
    yield machine.addresses(config)
    yield machine.ports(config)
    copies = keeps_copies(config)
    if (wall := firewall(config.me, *data_ports(config))) is not None:
        yield wall
    if config.me.runs_groups:
        yield machine.fuse(needed=copies)
        if copies and (found := owners(config)) is not None:
            yield found
        yield from names(config)
        yield from rounds(config)
        yield from _quarantined(config)
    yield from ways(config)
    if config.me.runs_groups:
        yield machine.watchdog(config.watchdog)
    if (seat := seat_of(config)) is not None:
        yield machine.arbiter(seat, LIFE * config.seed_timing().ttl)
    if config.me.keeps_log:
        yield machine.disk(_existing(config.data_dir), config.seed_timing().fsync)
        yield _space(_existing(config.data_dir))


def keeps_copies(config: NodeConfig) -> bool:
    """Is there a copy of directories, or should there be one? What keeps the first one away is to be found too."""
    return any((folder / "directories").exists() for folder in (config.data_dir, config.run_dir))


def _quarantined(config: NodeConfig) -> Iterable[Finding]:
    if entries := Quarantine(config.quarantine_index).entries():
        found = f"entries: {len(entries)}; disk space in use until they are deleted"
        yield Finding(
            WARN, "quarantine", found, "recover what you need and delete the rest; see 'hasys quarantine list'"
        )


def _space(folder: Path) -> Finding:
    free = shutil.disk_usage(folder).free / 2**20
    state = GOOD if free > 1024 else WARN if free > 100 else BAD
    return Finding(state, "disk space", f"{free:.0f} MiB free at {folder}", "" if state == GOOD else "make room: 1 GiB")


def _existing(folder: Path) -> Path:
    """The folder, or the nearest one above it that is there already."""
    while not folder.exists() and folder != folder.parent:
        folder = folder.parent
    return folder if os.access(folder, os.W_OK) else Path("/tmp")  # noqa: S108  measured elsewhere rather than not at all
