"""Which of the other members are there, and what they hear. Nothing here decides who leads: etcd does.

The members' stores keep the same connections as with the embedded engine, and tell each other at every heartbeat.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Container, Iterable, Mapping, Sequence

from hasys.config import Member, NodeConfig
from hasys.model.timing import Timing
from hasys.store.raft.links import TlsContexts
from hasys.store.raft.state import Outgoing
from hasys.store.raft.transport import Callbacks, Transport
from hasys.v1 import raft_pb2 as pb


def needed(places: Iterable[str], failing: Container[str], members: Iterable[Member]) -> frozenset[str]:
    """Members on whose machines a server of etcd runs without which etcd would have no majority. ``places``: all of
    etcd's servers, as ``host:port``; several of one machine are one server."""
    owners = _owners(members)
    answers: dict[str, bool] = {}
    for place in places:
        owner = owners.get(_host(place), place)
        answers[owner] = answers.get(owner, False) or place not in failing
    there = {owner for owner, answer in answers.items() if answer}
    return frozenset(there & {*owners.values()}) if 2 * (len(there) - 1) <= len(answers) else frozenset()


def troubles(places: Sequence[str], failing: Mapping[str, str], members: Iterable[Member]) -> list[str]:
    """What to say of servers that fail. One that answers at another address is well: its member tells of the lost
    network."""
    owners = _owners(members)
    well = {owners.get(_host(place), place) for place in places if place not in failing}
    return [failing[place] for place in sorted(failing) if owners.get(_host(place), place) not in well]


def _owners(members: Iterable[Member]) -> dict[str, str]:
    return {address: member.name for member in members for address in member.addresses}


def _host(place: str) -> str:
    return place.rpartition(":")[0].strip("[]")


class Company:
    """The other members with a store, as this one sees them."""

    def __init__(self, config: NodeConfig, tells: Callable[[], bytes], changed: Callable[[], None]) -> None:
        self._config, self._tells, self._changed = config, tells, changed
        self._members = config.stores
        self.transport: Transport | None = None
        self.sights: dict[str, tuple[float, pb.Sight]] = {}
        """What each said last, and when it came."""
        self._rounds: dict[str, int] = {}
        """The newest round of each that was heard here: milliseconds of its clock."""
        self._echoed: dict[str, int] = {}
        """Our newest round that each has heard."""
        self._begun = _milliseconds()

    async def run(self, timing: Callable[[], Timing]) -> None:
        """Serve until cancelled. Raises :class:`CannotListen`, ``ConfigRefused``."""
        contexts = await asyncio.to_thread(TlsContexts.load, self._config)
        failure: asyncio.Future[None] = asyncio.get_running_loop().create_future()

        def failed(error: BaseException) -> None:
            if not failure.done():
                failure.set_exception(error)

        callbacks = Callbacks(
            message=self.heard,
            connected=lambda peer: self._changed(),
            disconnected=lambda peer: self._changed(),
            closed=lambda peer: None,
            failed=failed,
            networks=self._changed,
        )
        self.transport = transport = Transport(self._config, contexts, callbacks)
        transport.set_members(self._members)
        try:
            await transport.start()
            while not failure.done():
                self._tell(transport)
                await asyncio.wait([failure], timeout=timing().heartbeat)
            await failure
        finally:
            self.transport = None
            await transport.stop()

    def set_members(self, members: tuple[Member, ...]) -> None:
        """Who has a store, from now on."""
        self._members = members
        if self.transport is not None:
            self.transport.set_members(members)
        for name in self._echoed.keys() - {member.name for member in members}:
            del self._echoed[name]
            self.sights.pop(name, None)

    def _tell(self, transport: Transport) -> None:
        sight = pb.Sight(reached=transport.reached(), told=self._tells())
        for name in transport.peers:
            transport.send(Outgoing(name, self.word(name, sight)))

    def word(self, peer: str, sight: pb.Sight) -> pb.Message:
        """What that member is told now."""
        answer = pb.HeartbeatAnswer(round=_milliseconds(), match=self._rounds.get(peer, 0), sight=sight)
        return pb.Message(heartbeat_answer=answer)

    def heard(self, peer: str, message: pb.Message, network: int = 0) -> None:
        if message.HasField("heartbeat_answer"):
            said = message.heartbeat_answer
            self.sights[peer] = asyncio.get_running_loop().time(), said.sight
            self._rounds[peer], self._echoed[peer] = said.round, said.match

    def answering(self, within: float) -> frozenset[str]:
        """Who has heard what we said in the last so many seconds, and is heard."""
        since = _milliseconds() - 1000 * within
        return frozenset(name for name, echoed in self._echoed.items() if echoed >= since)

    def apart_from(self, leader: str, within: float) -> frozenset[str]:
        """This member and those that answer it, if none of them is in touch with that leader; else nobody."""
        near = self.answering(within)
        if self._begun > _milliseconds() - 1000 * within:
            return frozenset()  # its connections are only being made
        if leader in near or any(leader in self.sights[name][1].reached for name in near):
            return frozenset()
        return near | {self._config.name}


def _milliseconds() -> int:
    return int(1000 * asyncio.get_running_loop().time())
