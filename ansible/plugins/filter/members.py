"""A filter that builds the member list of a cluster from inventory variables."""

from __future__ import annotations

import ipaddress
from typing import TYPE_CHECKING, Any

from ansible.errors import AnsibleFilterError

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping

DOCUMENTATION = r"""
name: members
short_description: Build the member list of a hasys cluster from host variables
version_added: 0.1.0
description:
  - The filter needs no facts, so it also works for hosts that are excluded from the run.
options:
  _input:
    description: The variables of each host.
    type: list
    elements: dict
    required: true
"""
EXAMPLES = r"""
members: "{{ groups['hasys'] | map('extract', hostvars) | hasys.cluster.members }}"
"""
RETURN = r"""
_value:
  description: The list to pass to M(hasys.cluster.cluster) as O(hasys.cluster.cluster#module:members).
  type: list
  elements: dict
"""


def members(hosts: Iterable[Mapping[str, Any]]) -> list[dict[str, Any]]:
    """Return the name, role, site and addresses of each host."""
    return [_build_member(host) for host in hosts]


def _build_member(host: Mapping[str, Any]) -> dict[str, Any]:
    name = host["inventory_hostname"]
    addresses = host.get("hasys_addresses") or [host.get("ansible_host") or name]
    for address in addresses:
        try:
            ipaddress.ip_address(address)
        except ValueError:
            raise AnsibleFilterError(
                f"{name}: {address} is not an IP address, and hasys does not rely on DNS; "
                "set hasys_addresses to one IP address for each network"
            ) from None
    return {
        "name": host.get("hasys_name") or name.partition(".")[0],
        "role": host.get("hasys_role") or "Voter",
        "site": host.get("hasys_site") or "",
        "addresses": list(addresses),
    }


class FilterModule:
    """The entry point through which Ansible finds the filter."""

    def filters(self) -> dict[str, Callable[..., Any]]:
        return {"members": members}
