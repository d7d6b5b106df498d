"""The other copies, from the writer's side: who takes part, who is needed, who has to leave the set or may enter it."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from functools import partial

from hasys.model.copyset import Add, Drop, Settle
from hasys.replication import messages as said
from hasys.replication.afar import Afar
from hasys.replication.agreement import Agreement
from hasys.replication.checkpoints import Checkpoints
from hasys.replication.ids import Ids
from hasys.replication.join import Join
from hasys.replication.look import SAME, Look
from hasys.replication.outside import Copy, Link, Mark, Record
from hasys.replication.peer import Limits, Peer, State
from hasys.replication.pending import Pending
from hasys.replication.rounds import UNKNOWN, Rounds
from hasys.replication.stream import Stream
from hasys.replication.tired import Tired
from hasys.replication.work import FEW, NAMES

SLOW = "its disk kept the application waiting; it joins again after a rest"


class Company:
    """All links of one writer."""

    def __init__(
        self,
        copy: Copy,
        agreement: Agreement,
        stream: Stream,
        pending: Pending,
        limits: Limits,
        told: Callable[[str], None],
        waits: Callable[[], bool],
        settled: Callable[[], None],
    ) -> None:
        """``waits``: does the application wait for anything? ``settled``: look again who is needed."""
        self.peers: dict[str, Peer] = {}
        self.missing: frozenset[str] = frozenset()
        """Needed nodes from which nothing can come."""
        self.checkpoints: Checkpoints
        self.ids: Ids
        self.now = 0.0
        self.rounds: dict[str, Rounds] = {}
        """Of copies at another site: they are never in the set."""
        self._afar = Afar(self.rounds, copy.lists, stream)
        self._copy = copy
        self._agreement = agreement
        self._stream = stream
        self._pending = pending
        self.limits = limits
        self._told = told
        self._waits = waits
        self._settled = settled
        self._gone: dict[str, float] = {}
        """Since when nothing was heard of a node."""
        self._tired = Tired(limits.pause)
        self._why: dict[str, str] = {}
        """Why a copy got out of step, until it takes part again."""
        self._differences: dict[str, dict[Record, None]] = {}
        """What comparisons have found, by node, until a resync has repaired it. A checkpoint does not clear it."""

    # ---- links ----

    def connected(self, node: str, link: Link) -> None:
        """A new link, in place of an earlier one."""
        if node in self.peers:
            self.broken(node, self.peers[node].link)
        self._gone.setdefault(node, self.now)
        peer = self.peers[node] = Peer(node, link, self.now, rounds=self.rounds.get(node))
        marks = tuple(reversed(self._copy.lists.marks()))
        self._stream.tell(peer, said.Hello(self._copy.keeper.notes.identity, self._agreement.copies, marks))

    def broken(self, node: str, link: Link) -> None:
        """Nothing comes from there any more, and nothing arrives."""
        peer = self.peers.get(node)
        if peer is not None and peer.link is link:
            del self.peers[node]
            if peer.join is not None:
                peer.join.close()
            if isinstance(peer.join, Look):
                self._remember(peer, peer.join)
            if peer.rounds is not None:
                peer.rounds.lost()
            if peer.state >= State.JOINING:  # a link alone is no sign of life
                self._gone[node] = peer.seen
            self.look_around()

    def absent(self, node: str) -> None:
        """It is known to be dead."""
        self._gone[node] = -self.limits.silent
        self.decide()

    def close(self, why: str) -> None:
        """This node writes no more."""
        for peer in self.peers.values():
            peer.link.close(why)
        self.peers.clear()
        self._stream.receivers = self._pending.needed = self._pending.followed = ()

    def tick(self, now: float) -> None:
        """Who has been silent for too long, or slow? Such a link is closed; whether the copy is given up is another
        question."""
        passed, self.now = now - self.now, now
        for peer in list(self.peers.values()):
            if peer.heard:
                peer.seen, peer.heard = now, False
            elif now - peer.seen >= peer.may_be_silent(self.limits):
                self.part(peer, "no sign of life")
                continue
            peer.stalls.sample(self._pending.oldest_waiting_for(peer) if peer.followed else None, passed)
            stutters = peer.stalls.seconds >= 2 * self.limits.slow
            if peer.followed and (stutters or self._pending.is_slow(peer, now, self.limits)):
                self._tired.tire(peer.node, now)
                self._lose(peer, SLOW)
                self._gone[peer.node] = now - self.limits.silent  # it was waited for long enough
                continue
            if peer.state == State.MET:
                self._admit(peer)
            elif peer.state == State.ROUNDS and peer.rounds is not None:
                peer.rounds.tick(now, self.limits)
            peer.allow(passed, self.limits)
            if now - peer.pinged >= self.limits.silent / 4:
                peer.pinged = now
                self._stream.tell(peer, said.Ping())

    def why(self, node: str) -> str:
        """Why it does not take part, if that was decided here."""
        return self._why.get(node, "")

    def part(self, peer: Peer, why: str) -> None:
        """End a link."""
        peer.link.close(why)
        self.broken(peer.node, peer.link)

    def _lose(self, peer: Peer, why: str) -> None:
        self._why[peer.node] = why
        self._told(f"the copy on {peer.node} is out of step: {why}")
        self.part(peer, why)

    # ---- what receivers say ----

    def heard(self, peer: Peer, number: int, message: said.ToWriter) -> None:
        """All but ``Applied`` and ``Flushed``."""
        match message:
            case said.Listed(records):
                peer.records += records
            case said.Here():
                self._met(peer, message)
            case said.TooOld(floor):
                self.part(peer, "it served a newer writer")
                if self._agreement.copies.generation < floor:
                    self._agreement.ask(Settle(above=floor))
            case said.Noted(generation):
                peer.noted = max(peer.noted, generation)
                self.look_around()
            case said.Good(name):
                if peer.rounds is not None:
                    peer.rounds.good(name)
                self.checkpoints.good(peer.node, name)
                if peer.state == State.LAST and name == peer.last:
                    peer.state = State.READY
                    self._differences.pop(peer.node, None)
                    self._afar.name(peer)
                    self.decide()
            case said.Unable():
                self._unable(peer, message)
            case said.Same() if peer.state == State.ROUNDS and peer.rounds is not None:
                peer.rounds.compared(message)
            case said.Wanted() | said.Same() if peer.join is not None:
                peer.join.answered(message)
            case said.Collected() if peer.rounds is not None:
                peer.rounds.collected(message)
            case said.Lost(why):
                self._lose(peer, why)

    def _unable(self, peer: Peer, message: said.Unable) -> None:
        peer.unable += 1
        if peer.state == State.ROUNDS and peer.rounds is not None and not message.records:
            return peer.rounds.refused(message.why)
        joins = peer.state in (State.JOINING, State.LAST) and peer.node not in self._agreement.needed()
        if joins and peer.join is not None:
            peer.state, peer.since = State.JOINING, 0
            peer.join.unable(message.records, message.why)
            self.look_around()
        else:
            self._lose(peer, message.why)
        return None

    # ---- taking part ----

    def _met(self, peer: Peer, here: said.Here) -> None:
        """A receiver has said how its copy is: is it equal, or what may differ?"""
        peer.life, peer.line, peer.common, peer.joins = here.life, here.line, here.common, here.joining
        common, records = self._differ(peer)
        peer.equal = common is not None and not records and not here.joining
        peer.state = State.MET
        self._admit(peer)

    def _differ(self, peer: Peer) -> tuple[Mark | None, list[Record]]:
        common, records = peer.differs(self._copy.lists)
        return common, [*records, *self._differences.get(peer.node, ())] if common else []

    def _remember(self, peer: Peer, look: Look) -> None:
        """Remember what a comparison has found. A replica of an earlier release does not record that itself."""
        if look.found:
            self._differences.setdefault(peer.node, {}).update(look.found)

    def _admit(self, peer: Peer) -> None:
        """Let it take part: as a member, if it is whole and equal, else by a join, which needs that it is no member."""
        copies = self._agreement.copies
        if self._tired.rests(peer.node, self.now):
            return self.decide()
        if peer.rounds is not None and not peer.joins and not peer.records:
            common, _ = self._differ(peer)
            if common is not None or peer.line == copies.line:
                return self._go_round(peer, common or UNKNOWN)
        if peer.equal and peer.rounds is None and copies.members.get(peer.node) == peer.life:
            peer.state, peer.since, peer.done = State.MEMBER, self._stream.number + 1, self._stream.number
        elif (peer.equal and peer.rounds is None) or peer.node not in self._agreement.needed():
            common, records = self._differ(peer)
            self._stream.tell(peer, said.Join(common is None, peer.line != copies.line))
            send, located = partial(self._stream.tell, peer), self._stream.located
            strange = common is None and not peer.line
            peer.join = Join(self._copy.objects, send, located, common, records, self.ids.mark(), strange)
            peer.state, peer.records = State.JOINING, []
        else:
            return self.decide()
        self._gone.pop(peer.node, None)
        self._why.pop(peer.node, None)
        self._stream.located.clear()  # it has to hear of all places
        peer.agreed = copies.generation
        self._stream.tell(peer, said.Agreed(copies))
        return self.look_around()

    def _go_round(self, peer: Peer, common: Mark) -> None:
        """It has a whole state, and goes on to the next one."""
        assert peer.rounds is not None
        peer.state, copies = State.ROUNDS, self._agreement.copies
        peer.agreed = copies.generation
        self._stream.tell(peer, said.Agreed(copies))
        self._stream.watch(peer.rounds)
        peer.rounds.met(peer, common)
        self._why.pop(peer.node, None)
        return self.decide()

    def _end_first(self, peer: Peer, rounds: Rounds) -> None:
        """It has everything that it was sent. When it has said so, the rest comes in rounds."""
        if not peer.since:
            self._stream.number += 1
            peer.since = self._stream.number
            return self._stream.tell(peer, said.Agreed(self._agreement.copies))
        if peer.done >= peer.since:
            assert peer.join is not None
            peer.join.close()
            peer.join, peer.state, peer.since = None, State.ROUNDS, 0
            self._stream.located.clear()
            self._stream.watch(rounds)
            rounds.joined(peer, self.ids.mark())
            self.look_around()
        return None

    def work(self, gently: bool) -> bool:
        """Do one piece of each join; False: nothing can be done before something arrives, or the next tick."""
        busy = False
        for peer in self.peers.values():
            if peer.state == State.ROUNDS and peer.rounds is not None:
                busy = bool(peer.rounds.step(self.limits)) or busy
        for peer in self._stream.receivers:
            if peer.join is None or peer.state not in (State.JOINING, State.MEMBER) or not peer.may_send(self.limits):
                continue
            peer.join.names = FEW if gently else NAMES
            followed, sent = peer.followed, peer.join.step()
            if sent is None and isinstance(peer.join, Look):
                self._end_look(peer, peer.join)
            elif sent is None and peer.rounds is not None:
                self._end_first(peer, peer.rounds)
            elif sent is None:
                self._end_join(peer)
            elif sent:
                peer.allowance -= sent
                busy = True
            if peer.followed != followed:
                self.look_around()
        return busy

    def _end_join(self, peer: Peer) -> None:
        """Nothing is left to do: from now on it is needed, and what it still has to confirm is this checkpoint."""
        self._stream.located.clear()
        peer.since, peer.state = self._stream.number + 1, State.LAST
        self._afar.tell(peer)
        self.look_around()
        peer.last = self.checkpoint(peer)

    def look(self) -> None:
        """Compare everything with all copies of the set."""
        for peer in self._pending.needed:
            if peer.state == State.MEMBER and peer.join is None:
                send = partial(self._stream.tell, peer)
                peer.join = Look(self._copy.objects, send, self._stream.located, self.ids.mark())

    def _end_look(self, peer: Peer, look: Look) -> None:
        """A copy that differs leaves, and what differs is on the list of what its join has to do."""
        peer.join = None
        look.close()
        if not look.found:
            return self._told(f"the copy on {peer.node} {SAME}")
        self._remember(peer, look)
        self.checkpoints.listed = True
        count = len(look.found)
        lose = partial(self._lose, peer, f"it differs in {count} place{'s' if count > 1 else ''}")
        return self._copy.lists.add(tuple(look.found), lose)

    def checkpoint(self, joiner: Peer | None = None) -> bytes:
        """At this point of the order, on all copies that are equal to this one."""

        def order(message: said.Checkpoint) -> None:
            for peer in self._pending.needed:
                self._stream.tell(peer, replace(message, joined=peer.unable) if peer is joiner else message)

        self._stream.number += 1
        return self.checkpoints.open(self.ids.mark(), order)

    def checkpoint_for_round(self) -> Mark:
        """The same for copies at another site, which have it later than all others."""
        self.checkpoint()
        return self.checkpoints.last

    def checkpoint_again(self) -> None:
        """A copy of the set was not there at the last one."""
        if not self.checkpoints.syncs:
            self.checkpoint()

    def kept(self) -> frozenset[bytes]:
        """See :attr:`Checkpoints.kept`."""
        return self._afar.kept()

    def is_good(self, name: bytes) -> bool:
        """Is that list good on all copies of the set?"""
        nodes = {self._copy.node, *self._agreement.needed()}
        return not self._pending.blocked and all(self.checkpoints.has(node, name) for node in nodes)

    # ---- the set ----

    def set_changed(self) -> None:
        """The store has answered."""
        copies = self._agreement.copies
        for node in copies.members:
            self._gone.setdefault(node, self.now)
        for peer in list(self.peers.values()):
            if peer.state >= State.JOINING and peer.agreed != copies.generation:
                peer.agreed = copies.generation
                self._stream.tell(peer, said.Agreed(copies))
            inside = copies.members.get(peer.node) == peer.life
            if peer.state == State.MET:
                self._admit(peer)
            elif peer.state == State.MEMBER and not inside:
                if peer.join is not None:
                    peer.join.close()
                    peer.join = None
                peer.state = State.READY  # it came back equal while it was being dropped: it still has everything
            elif peer.state == State.READY and inside:
                if peer.join is not None:
                    peer.join.close()
                peer.state, peer.join = State.MEMBER, None
                self._told(f"the copy on {peer.node} has everything")
        self.look_around()

    def look_around(self) -> None:
        """Who is needed, and can anything be confirmed?"""
        copies, pending = self._agreement.copies, self._pending
        self._stream.receivers = tuple(peer for peer in self.peers.values() if peer.state >= State.JOINING)
        pending.needed = tuple(peer for peer in self._stream.receivers if peer.needed)
        pending.followed = tuple(peer for peer in self._stream.receivers if peer.followed)
        self.missing = frozenset(self._agreement.needed() - {peer.node for peer in pending.needed})
        noted = min([self._agreement.noted, *(peer.noted for peer in pending.needed)])
        pending.blocked = bool(self.missing) or noted < copies.generation
        self._settled()

    def decide(self) -> None:
        """Ask for another set when that is what something waits for."""
        agreement = self._agreement
        if agreement.busy or not agreement.begun:
            return None
        lost = tuple(sorted(node for node in agreement.needed() if self._is_lost(node)))
        if lost:
            self._told(f"goes on without the copy on {', '.join(lost)}")
            return agreement.ask(Drop(lost))
        ready = next((peer for peer in self.peers.values() if peer.state == State.READY), None)
        if ready is not None:
            return agreement.ask(Add(ready.node, ready.life))
        if agreement.unsure:
            return agreement.ask(Settle())
        return None

    def _is_lost(self, node: str) -> bool:
        peer = self.peers.get(node)
        if peer is not None and peer.state == State.MET:
            return True  # it is there and not equal: it has to join, and until then nobody may start there
        if node not in self.checkpoints.nodes:
            return True  # it has left the group
        if node in self.rounds:
            return True  # it is at another site
        if not self._waits():
            return False
        if peer is not None and peer.state >= State.JOINING:
            return False
        return self.checkpoints.listed or self.now - self._gone.get(node, self.now) >= self.limits.silent
