"""Test that the agent, which uses pyroute2, sees the same interfaces as the guard."""

from __future__ import annotations

from contextlib import closing

from hasys.linux.netlink import RouteNetlink
from hasys.resources.virtual_ip.network_interfaces import list_interfaces


def test_agent_and_guard_see_same_interfaces() -> None:
    with closing(RouteNetlink()) as kernel:
        assert list_interfaces() == kernel.links()
    assert "lo" in {link.name for link in list_interfaces()}
