"""The configuration with which keepalived starts on a node whose addresses are in use.

It is the user's configuration with a placeholder instead of each instance's addresses, and without notify scripts,
routes and the instances that other nodes hold. keepalived can then become MASTER without any effect on the service.
When it reloads the user's configuration, it stays MASTER, finds the addresses present, and runs no script.
"""

import ipaddress
from collections.abc import Collection, Iterator, Sequence

from hasys.features.migration.adoption.keepalived.installation import addresses_of, failover_units
from hasys.features.migration.importing.keepalived.addresses import ADDRESS_BLOCKS
from hasys.features.migration.importing.keepalived.parser import ConfigEntry

PLACEHOLDER_NETWORKS = ipaddress.ip_network("169.254.255.0/24"), ipaddress.ip_network("fe80::6861:7379:0/112")
"""Link-local addresses that hosts never choose by themselves. RFC 3927 reserves the IPv4 block."""
_OMITTED_PREFIXES = ("notify", "vrrp_notify", "smtp_alert", "virtual_routes", "virtual_rules", "startup_script")
_HEADER = (
    "# Written by 'hasys protect --from keepalived --undo'. You can delete this file after keepalived's next restart.\n"
)


def is_placeholder(address: str) -> bool:
    """Return whether an address is one that :func:`render` may assign."""
    return any(ipaddress.ip_address(address) in network for network in PLACEHOLDER_NETWORKS)


def render(entries: Sequence[ConfigEntry], held: Collection[str]) -> tuple[str, list[str]]:
    """Return the configuration for a node that holds these addresses, and the placeholders that it assigns."""
    units = [unit for unit in failover_units(entries) if set(addresses_of(unit.instances)) & set(held)]
    kept = {id(entry) for unit in units for entry in (*unit.instances, unit.sync_group)}
    lines: list[str] = []
    placeholders: list[str] = []
    for entry in entries:
        if entry.name in ("vrrp_instance", "vrrp_sync_group") and id(entry) not in kept:
            continue
        block = list(_render_entry(entry))
        if entry.name == "vrrp_instance" and (addresses := addresses_of([entry])):
            placeholders.append(str(PLACEHOLDER_NETWORKS[":" in addresses[0]][len(placeholders) + 1]))
            block[-1:-1] = "virtual_ipaddress {", placeholders[-1], "}"
        lines += block
    return _HEADER + "".join(f"{line}\n" for line in lines), placeholders


def render_redirect(config: str) -> str:
    """Return the content that makes keepalived read the user's configuration, now and at every later reload."""
    return f"{_HEADER}include {config}\n"


def _render_entry(entry: ConfigEntry) -> Iterator[str]:
    if entry.name in ADDRESS_BLOCKS or entry.name.startswith(_OMITTED_PREFIXES):
        return
    text = entry.text.replace("#", "\\#").replace("!", "\\!") if '"' not in entry.text else entry.text
    if entry.block is None:
        yield text
        return
    yield f"{text} {{"
    for child in entry.block:
        yield from _render_entry(child)
    yield "}"
