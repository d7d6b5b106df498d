"""The network interfaces of this machine, by pyroute2. The guard, which must stay small, reads its few facts itself
(hasys/netlink.py).

pyroute2 is imported on first use: it costs 10 MB and 0.1 s.
"""

from __future__ import annotations

import errno
import os
from typing import Any

from hasys.netlink import IFF_LOWER_UP, IFF_UP, NLM_F_DUMP_INTR, READINGS, Link

MASTERS = ("bridge", "bond", "team")


def load() -> None:
    """Import what :func:`interfaces` needs: where the disk is slow that takes longer than the kernel may."""
    import pyroute2  # noqa: F401


def interfaces() -> list[Link]:
    """Every interface, as they were at one moment: pyroute2 does not look whether the kernel says that they changed
    while they were read. Raises ``OSError``."""
    from pyroute2 import IPRoute
    from pyroute2.netlink.exceptions import NetlinkError

    try:
        with IPRoute() as kernel:
            for _ in range(READINGS):
                found = list(kernel.get_links())
                if not any(m["header"]["flags"] & NLM_F_DUMP_INTR for m in found):
                    names = {m["index"]: m.get_attr("IFLA_IFNAME") for m in found}
                    return [_link(m, names) for m in found]
    except NetlinkError as e:
        raise OSError(e.code, os.strerror(e.code)) from None
    raise OSError(errno.EAGAIN, "the interfaces change all the time")


def _link(m: Any, names: dict[int, str]) -> Link:
    master, info = m.get_attr("IFLA_MASTER"), m.get_attr("IFLA_LINKINFO")
    properties = m.get_attr("IFLA_PROP_LIST")
    port = master and info is not None and info.get_attr("IFLA_INFO_SLAVE_KIND") in MASTERS
    return Link(
        name=m.get_attr("IFLA_IFNAME"),
        index=m["index"],
        mac=_packed(m.get_attr("IFLA_ADDRESS")),
        up=bool(m["flags"] & IFF_UP),
        carrier=bool(m["flags"] & IFF_LOWER_UP),
        enslaved=master is not None,
        hardware=m["ifi_type"],
        broadcast=_packed(m.get_attr("IFLA_BROADCAST")),
        port_of=names.get(master, "") if port else "",
        alternative_names=tuple(properties.get_attrs("IFLA_ALT_IFNAME")) if properties else (),
    )


def alternative_name_fault(name: str, link: Link) -> str:
    """Return why ``name`` cannot carry a virtual IP if it is only an alternative name of the link, and else ""."""
    if name not in link.alternative_names:
        return ""
    return f"{name} is an alternative name of interface {link.name}; write interface: {link.name}"


def _packed(address: str | None) -> bytes:
    return bytes.fromhex((address or "").replace(":", ""))
