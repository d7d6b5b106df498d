"""List the network interfaces of this machine with pyroute2.

The guard must stay small, so it reads the few facts that it needs through hasys/linux/netlink.py instead. pyroute2 is
imported on first use, because it costs 10 MB and 0.1 s.
"""

from __future__ import annotations

import errno
import os
from typing import Any

from hasys.linux.netlink import IFF_LOWER_UP, IFF_UP, MAX_DUMP_ATTEMPTS, NLM_F_DUMP_INTR, Link
from hasys.model.coded_messages import msg

MASTER_KINDS = ("bridge", "bond", "team")


def preload_pyroute2() -> None:
    """Import pyroute2 in advance. On a slow disk the import takes longer than the timeout of a netlink call."""
    import pyroute2  # noqa: F401


def list_interfaces() -> list[Link]:
    """Return a consistent snapshot of all interfaces. Raise ``OSError`` on failure.

    pyroute2 does not check whether a change interrupted the dump, so this function checks and retries.
    """
    from pyroute2 import IPRoute
    from pyroute2.netlink.exceptions import NetlinkError

    try:
        with IPRoute() as kernel:
            for _ in range(MAX_DUMP_ATTEMPTS):
                messages = list(kernel.get_links())
                if not any(message["header"]["flags"] & NLM_F_DUMP_INTR for message in messages):
                    names = {message["index"]: message.get_attr("IFLA_IFNAME") for message in messages}
                    return [_parse_link(message, names) for message in messages]
    except NetlinkError as e:
        raise OSError(e.code, os.strerror(e.code)) from None
    raise OSError(errno.EAGAIN, msg("virtual_ip.interfaces_keep_changing", "the interface list keeps changing"))


def _parse_link(message: Any, names: dict[int, str]) -> Link:
    master, info = message.get_attr("IFLA_MASTER"), message.get_attr("IFLA_LINKINFO")
    properties = message.get_attr("IFLA_PROP_LIST")
    is_port = master and info is not None and info.get_attr("IFLA_INFO_SLAVE_KIND") in MASTER_KINDS
    return Link(
        name=message.get_attr("IFLA_IFNAME"),
        index=message["index"],
        mac=_parse_mac(message.get_attr("IFLA_ADDRESS")),
        up=bool(message["flags"] & IFF_UP),
        carrier=bool(message["flags"] & IFF_LOWER_UP),
        enslaved=master is not None,
        hardware=message["ifi_type"],
        broadcast=_parse_mac(message.get_attr("IFLA_BROADCAST")),
        port_of=names.get(master, "") if is_port else "",
        alternative_names=tuple(properties.get_attrs("IFLA_ALT_IFNAME")) if properties else (),
    )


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


def _parse_mac(address: str | None) -> bytes:
    return bytes.fromhex((address or "").replace(":", ""))
