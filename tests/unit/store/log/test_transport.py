"""Test which addresses a member reports as unreachable.

It reports only paths that have been down for a while, and only for members that it still reaches on another path.
"""

import asyncio
from pathlib import Path
from typing import Any, cast

import pytest

from hasys.api.schema.max_supported_cluster_level import LEVEL
from hasys.config import Member, NodeConfig
from hasys.model.cluster_level import BASE_LEVEL
from hasys.store.log.connections import PROTOCOL_VERSION, NotAMember, PeerRejected, Receiver, Sender
from hasys.store.log.transport import PATH_STABLE_SECONDS, Transport, TransportCallbacks
from hasys.store.log.transport import PeerPath as NetworkPath
from hasys.store.raft.state import OutgoingMessage
from hasys.v1 import raft_pb2
from tests.proofs import proves
from tests.support.asyncio_backend import *  # noqa: F403
from tests.support.messages import has_message, pattern

pytestmark = [pytest.mark.anyio, proves("row-3")]

STABLE_AGE_SECONDS = 2 * PATH_STABLE_SECONDS


class ManualTransport:
    """The transport of n1, with connection states that the test sets directly."""

    def __init__(self, **callbacks: Any) -> None:
        members = [Member(f"n{i}", "Voter", (f"10.77.0.{i}", f"10.78.0.{i}")) for i in (1, 2, 3)]
        nowhere = Path("/nonexistent")
        config = NodeConfig(
            path=nowhere, cluster="c", cluster_id="c", name="n1", members=tuple(members), profile="default",
            ca=nowhere, certificate=nowhere, key=nowhere, lease_secret=nowhere, node_secret=nowhere,
            data_dir=nowhere, run_dir=nowhere,
        )  # fmt: skip
        ignore = cast(Any, lambda *_: None)
        ignored = ("on_message", "on_connected", "on_disconnected", "on_peer_closed", "on_failure")
        self.transport = Transport(
            config, cast(Any, None), TransportCallbacks(**dict.fromkeys(ignored, ignore), **callbacks)
        )
        self.transport.set_members(members)
        for name in ("n2", "n3"):
            for network in (0, 1):
                self.set_path(name, network, True)

    def path(self, name: str, network: int) -> NetworkPath:
        return self.transport.peers[name].paths[network]

    def set_path(self, name: str, network: int, is_open: bool, ago: float = STABLE_AGE_SECONDS) -> None:
        path = self.path(name, network)
        path.is_open, path.changed_at = is_open, asyncio.get_running_loop().time() - ago


async def test_no_address_is_unreachable_while_all_paths_are_open() -> None:
    assert ManualTransport().transport.unreachable_addresses() == {"n1": (), "n2": (), "n3": ()}


async def test_failed_path_to_one_member_is_attributed_to_that_member() -> None:
    manual = ManualTransport()
    manual.set_path("n2", 1, False)
    assert manual.transport.unreachable_addresses() == {"n1": (), "n2": ("10.78.0.2",), "n3": ()}


async def test_own_address_is_reported_when_no_peer_is_reachable_on_network() -> None:
    manual = ManualTransport()
    manual.set_path("n2", 1, False)
    manual.set_path("n3", 1, False)
    assert manual.transport.unreachable_addresses() == {
        "n1": ("10.78.0.1",),
        "n2": ("10.78.0.2",),
        "n3": ("10.78.0.3",),
    }


@pytest.mark.parametrize("is_open", [True, False])
async def test_member_is_omitted_while_its_paths_have_recently_changed(is_open: bool) -> None:
    manual = ManualTransport()
    manual.set_path("n2", 1, is_open, ago=PATH_STABLE_SECONDS / 2)
    assert manual.transport.unreachable_addresses() == {"n1": (), "n3": ()}


async def test_member_is_omitted_when_all_its_paths_are_down() -> None:
    manual = ManualTransport()
    manual.set_path("n2", 0, False)
    manual.set_path("n2", 1, False)
    assert manual.transport.unreachable_addresses() == {"n1": (), "n3": ()}


class AcceptingSender:
    """A sender that accepts all data."""

    def send(self, data: bytes, *, bulk: bool) -> bool:
        return True

    def abort(self) -> None:
        raise ConnectionAbortedError


@pytest.mark.parametrize(("allowed", "redialed_at"), [(0.43, 2.0), (14.0, 14.5)])
async def test_silent_path_stays_open_for_as_long_as_the_timing_allows(allowed: float, redialed_at: float) -> None:
    """A follower takes the closed connection for the exit of the leader, and starts an election at once."""
    manual = ManualTransport(get_allowed_silence=lambda: allowed)
    path = manual.path("n2", 0)
    path.sender, path.unanswered_since = cast(Any, AcceptingSender()), 0.1
    with pytest.raises(ConnectionAbortedError):
        await asyncio.wait_for(manual.transport._monitor_paths(), 60)
    assert asyncio.get_running_loop().time() == redialed_at


@pytest.mark.parametrize("quiet", [True, False])
async def test_only_message_that_expects_reply_marks_path_as_unanswered(quiet: bool) -> None:
    """A member that answers only one heartbeat per second, as an observer does, would be redialed constantly."""
    manual = ManualTransport()
    path = manual.path("n2", 0)
    path.sender = cast(Any, AcceptingSender())
    await asyncio.sleep(1)  # The virtual clock starts at zero, which stands for no time.
    heartbeat = raft_pb2.Message(heartbeat=raft_pb2.Heartbeat(round=7, quiet=quiet))
    manual.transport.send(OutgoingMessage("n2", heartbeat, network=0))
    assert bool(path.unanswered_since) is not quiet


async def test_own_addresses_are_omitted_when_no_peer_is_reachable() -> None:
    manual = ManualTransport()
    for name in ("n2", "n3"):
        for network in (0, 1):
            manual.set_path(name, network, False)
    assert manual.transport.unreachable_addresses() == {}


class FakeReceiver:
    """An incoming connection from another member."""

    network = 0

    def __init__(self, name: str) -> None:
        self.name = name


async def test_feature_level_of_peer_is_known_while_it_is_connected() -> None:
    transport = ManualTransport().transport
    assert transport.levels() == {"n1": LEVEL}
    newer, older = (cast(Receiver, FakeReceiver(name)) for name in ("n2", "n3"))
    for receiver, level in ((newer, LEVEL + 1), (older, BASE_LEVEL)):
        transport.on_hello(receiver, hello(receiver.name, level))
    assert transport.levels() == {"n1": LEVEL, "n2": LEVEL + 1, "n3": BASE_LEVEL}
    transport.on_closed(older)
    assert transport.levels() == {"n1": LEVEL, "n2": LEVEL + 1}


@pytest.mark.parametrize("level", [0, BASE_LEVEL - 1])
async def test_peer_before_the_oldest_release_is_refused_until_it_is_upgraded(level: int) -> None:
    transport, receiver = ManualTransport().transport, cast(Receiver, FakeReceiver("n2"))
    peer = transport.peers["n2"]
    for path in peer.paths:
        path.is_open = False
    with pytest.raises(PeerRejected, match=pattern("cluster_level.too_old", node="n2", release="0.6.0")):
        transport.on_hello(receiver, hello("n2", level))
    assert (transport.levels(), peer.certificate_error) == ({"n1": LEVEL}, "")
    peer.paths[0].is_open = True  # It accepts the connections of this member.
    assert has_message(peer.certificate_error, "cluster_level.too_old")
    transport.on_hello(receiver, hello("n2", BASE_LEVEL))
    assert (transport.levels()["n2"], peer.certificate_error) == (BASE_LEVEL, "")


def hello(name: str, level: int) -> raft_pb2.Hello:
    return raft_pb2.Hello(cluster_id="c", name=name, protocol=PROTOCOL_VERSION, blank=True, level=level)


async def test_peer_that_is_no_longer_dialed_does_not_count_as_running(monkeypatch: pytest.MonkeyPatch) -> None:
    transport, has_dialed = ManualTransport().transport, asyncio.Event()

    async def dial(path: NetworkPath, sender: Sender) -> bool:
        sender.closed.set_result(NotAMember("n1 was removed"))
        has_dialed.set()
        return True

    monkeypatch.setattr(transport, "_dial", dial)
    transport._start_dialing(transport.peers["n2"])
    await has_dialed.wait()
    await transport.stop()
    assert (transport.rejected_by, transport.peers["n2"].certificate_error) == ({"n2"}, "")
