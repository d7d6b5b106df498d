"""The output of ``hasys node inventory``, which lists the hardware, services and users of a machine."""

from collections.abc import Sequence

import click
from rich.text import Text

from hasys.api.schema.json_output import inventory_json
from hasys.api.schema.prose_fields import get_prose
from hasys.cli.cluster_connection import run_with_client
from hasys.cli.output.printing import print_json, print_renderables, print_table
from hasys.cli.output_translation import translate, warn
from hasys.model.coded_messages import msg
from hasys.v1 import api_pb2 as api


def print_inventory(node: str, paths: Sequence[str], output: str) -> None:
    """Fetch and print a node's inventory. If ``paths`` are given, the table shows only what exists at those paths."""
    inventory = run_with_client(lambda cluster: cluster.inventory(node, paths))
    if output == "json":
        print_json(inventory_json(inventory))
        return
    if paths:
        print_table(("PATH", "KIND"), [[entry.path, _describe_path(entry)] for entry in inventory.paths])
        return
    for heading, rows in _build_tables(inventory):
        print_table(heading, rows)
        click.echo()
    units = [unit.name.removesuffix(".service") for unit in inventory.units]
    for label, names in (("services", units), ("users", inventory.users), ("DRBD", inventory.drbd)):
        if names:
            print_renderables([Text(f"{translate(label)}: {', '.join(names)}")])
    for line in get_prose(inventory, "missing"):
        warn(msg("cli_inventory.not_determined", "could not determine: {message}", message=line))


def _describe_path(entry: api.PathFacts) -> str:
    return f"{translate(entry.kind) or '-'}{', ' + translate('executable') if entry.executable else ''}"


def _build_tables(inventory: api.InventoryResponse) -> list[tuple[tuple[str, ...], list[list[str]]]]:
    interfaces = [
        [
            entry.name,
            "up" if entry.link else "down",
            f"{entry.speed} Mbit/s" if entry.speed else "-",
            ", ".join(entry.addresses),
        ]
        for entry in inventory.interfaces
    ]
    disks = [
        [
            entry.path,
            entry.kind,
            format_size(entry.size),
            entry.file_system or "-",
            entry.mounted or "-",
            entry.model or "-",
            entry.stable,
        ]
        for entry in inventory.disks
    ]
    file_systems = [
        [
            entry.point,
            entry.type,
            format_size(entry.size),
            f"{100 * (1 - entry.free / entry.size):.0f}%" if entry.size else "-",
        ]
        for entry in inventory.file_systems
    ]
    return [
        (("INTERFACE", "LINK", "SPEED", "ADDRESSES"), interfaces),
        (("DISK", "KIND", "SIZE", "FILE SYSTEM", "MOUNTED", "MODEL", "STABLE NAME"), disks),
        (("MOUNTED", "TYPE", "SIZE", "USED"), file_systems),
    ]


def format_size(size: int) -> str:
    """Return a size in binary units, such as ``931.5 GiB``, or ``-`` for zero."""
    amount, units = float(size), ["B", "KiB", "MiB", "GiB", "TiB"]
    while amount >= 1024 and len(units) > 1:
        amount, units = amount / 1024, units[1:]
    return f"{amount:.1f} {units[0]}" if size else "-"
