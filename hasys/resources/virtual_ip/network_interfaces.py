"""List the network interfaces of this machine, and check the names by which users refer to them."""

from contextlib import closing

from hasys.linux.netlink import Link, RouteNetlink
from hasys.model.coded_messages import msg


def list_interfaces() -> list[Link]:
    """Return a consistent snapshot of all interfaces. Raise ``OSError`` on failure."""
    with closing(RouteNetlink()) as kernel:
        return kernel.links()


def alternative_name_fault(name: str, link: Link) -> str:
    """Return why ``name`` cannot carry a virtual IP if it is only an alternative name of the link, and else ""."""
    if name not in link.alternative_names:
        return ""
    return msg(
        "virtual_ip.alternative_name",
        "{name} is an alternative name of interface {interface}; set interface: {interface}",
        name=name,
        interface=link.name,
    )
