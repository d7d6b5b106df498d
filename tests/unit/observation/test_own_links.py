"""A server whose own links are down cannot be told that the others are off, unless the link is a pair's own cable."""

from dataclasses import replace
from types import SimpleNamespace
from typing import Any

import pytest

from hasys.api.server.lone_leader import require_connected_leader
from hasys.config import Member
from hasys.linux.netlink import Link
from hasys.model.errors import Refused
from hasys.observation import own_links
from hasys.observation.own_links import OwnLinks
from hasys.v1 import objects_pb2 as pb
from tests.support.messages import has_message, pattern

PUBLIC, PRIVATE = "192.0.2.1", "198.51.100.1"
PEER, WITNESS = Member("n2", "Voter", ()), Member("w", "Witness", ())


def machine(eth0: str, eth1: str, uplinks: tuple[str, ...] = ()) -> OwnLinks:
    """Each link is ``ok``, ``unplugged``, ``down``, or ``bare``: unplugged and without its address."""
    states = {"lo": "ok", "eth0": eth0, "eth1": eth1}
    links = {name: Link(name, 0, b"", state != "down", state == "ok") for name, state in states.items()}
    addresses = {"127.0.0.1": "lo", PUBLIC: "eth0", PRIVATE: "eth1"}
    return OwnLinks(links, {address: name for address, name in addresses.items() if states[name] != "bare"}, uplinks)


def vip(interface: str) -> pb.Object:
    return pb.Object(virtual_ip={"metadata": {"group": "web"}, "spec": {"interface": {"name": interface}}})


@pytest.mark.parametrize(
    ("links", "addresses", "others", "objects", "is_isolated"),
    [
        (machine("ok", "unplugged"), (PUBLIC, PRIVATE), [PEER, WITNESS], [vip("eth0")], False),
        (machine("unplugged", "unplugged"), (PUBLIC, PRIVATE), [PEER, WITNESS], [vip("eth0")], True),
        (machine("bare", "ok"), (PUBLIC,), [PEER, WITNESS], [vip("eth0")], True),
        (machine("ok", "unplugged"), (PRIVATE,), [PEER, WITNESS], [vip("eth0")], True),
        (machine("unplugged", "unplugged"), (PUBLIC,), [], [], False),
        # A pair's direct cable
        (machine("ok", "unplugged"), (PRIVATE,), [PEER], [vip("eth0")], False),
        (machine("ok", "bare"), (PRIVATE,), [PEER], [vip("eth0")], False),
        (machine("ok", "unplugged", ("eth0",)), (PRIVATE,), [PEER], [vip("lo")], False),
        (machine("ok", "unplugged"), (PRIVATE,), [PEER], [], False),
        # A pair whose link cannot be one
        (machine("ok", "down"), (PRIVATE,), [PEER], [vip("eth0")], True),
        (machine("ok", "unplugged"), (PRIVATE,), [replace(PEER, site="busan")], [vip("eth0")], True),
        (machine("unplugged", "ok", ("eth1",)), (PUBLIC,), [PEER], [vip("eth0")], True),
        (machine("unplugged", "ok", ("eth0",)), (PUBLIC,), [PEER], [], True),
        (machine("bare", "bare"), (PRIVATE,), [PEER], [], True),
    ],
)
def test_isolation(links: OwnLinks, addresses, others, objects, is_isolated: bool) -> None:
    me = Member("n1", "Voter", addresses)
    assert has_message(links.explain_isolation(me, [me, *others], objects), "own_links.isolated") == is_isolated


@pytest.mark.parametrize(
    ("rule", "interfaces", "is_lost"),
    [("Any", "eth0 eth1", True), ("All", "eth0 eth1", False), ("All", "eth0", True), ("Never", "eth0", False),
     ("Any", "eth1", False), ("Any", "", False)],
)  # fmt: skip
def test_group_needs_the_links_of_its_addresses(rule: str, interfaces: str, is_lost: bool) -> None:
    group = pb.Object(group={"metadata": {"name": "web"}, "spec": {"network": {"lost": rule}}})
    lost = machine("unplugged", "ok").find_lost_networks("n1", [group, *map(vip, interfaces.split())])
    assert ("web" in lost) == is_lost


def test_loopback_of_this_machine_is_read_as_a_working_link() -> None:
    links = own_links.read_links()
    assert links.links[links.addresses["127.0.0.1"]].carrier


@pytest.mark.anyio
async def test_only_voter_accepts_no_confirmation_while_it_is_unplugged(monkeypatch: pytest.MonkeyPatch) -> None:
    nodes = [pb.Object(node={"metadata": {"name": name}}) for name in ("n1", "n2", "w")]
    config: Any = SimpleNamespace(me=Member("n1", "Voter", (PUBLIC,)))
    state: Any = SimpleNamespace(list=lambda kind: nodes if kind == "Node" else [])
    engine: Any = SimpleNamespace(status=lambda: SimpleNamespace(voters=("n1",)))
    monkeypatch.setattr(own_links, "read_links", lambda uplinks: machine("ok", "ok"))
    await require_connected_leader(config, state, engine)
    monkeypatch.setattr(own_links, "read_links", lambda uplinks: machine("unplugged", "ok"))
    with pytest.raises(Refused, match=pattern("own_links.isolated")):
        await require_connected_leader(config, state, engine)
