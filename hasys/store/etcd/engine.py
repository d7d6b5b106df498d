"""The engine: one member's part in a log that etcd keeps, and in leading."""

from __future__ import annotations

import asyncio
import logging
import secrets
from collections.abc import Callable, Mapping, Sequence, Set
from contextlib import suppress

from hasys.config import Member, NodeConfig
from hasys.model.errors import HasysError, Refused, Unavailable, Unknown
from hasys.model.records import JUMP
from hasys.model.timing import Timing, show
from hasys.store.etcd import snapshots
from hasys.store.etcd.appending import Appender
from hasys.store.etcd.client import Etcd, Full, Tls
from hasys.store.etcd.company import Company, needed, troubles
from hasys.store.etcd.former import leave
from hasys.store.etcd.keys import Names, at, claimed, get, has, put, put_back, request
from hasys.store.etcd.leading import Ask, Kind, Leader, Leadership
from hasys.store.etcd.log import PATIENCE, Callbacks, Log
from hasys.store.etcd.roster import Roster
from hasys.store.etcd.upkeep import Upkeep
from hasys.store.etcd.v3 import rpc_pb2 as pb
from hasys.store.hearing import joined
from hasys.store.listeners import Listeners
from hasys.store.port import Applied, Authority, EngineStatus, StateMachine
from hasys.store.raft.membership import Membership
from hasys.store.raft.proposals import Proposals

log = logging.getLogger(__name__)


class EtcdEngine:
    """See ``hasys.store.port.Engine``. Use within one event loop; :meth:`run` serves until it is cancelled."""

    def __init__(self, config: NodeConfig, timing: Timing, machine: StateMachine) -> None:
        assert config.etcd is not None, "node.yaml names an etcd"
        where, self.name, self._config, self._machine = config.etcd, config.name, config, machine
        self._etcd = Etcd(where.servers, Tls(where.ca, where.certificate, where.key))
        self._names = Names(where.space)
        self._leadership = Leadership(config.name, timing, lambda: secrets.token_hex(8))
        told = Callbacks(lambda name, answers: self._appender.applied(name, answers), self._saw_members, self._moved_on)
        self._log = Log(self._etcd, self._names, machine, self._leadership, told)
        self.replay = self._log.replay
        self._appender: Appender = Appender(self._log, self._leadership)
        self._proposed = asyncio.Event()
        self._proposals = Proposals(self._proposed.set)
        self._upkeep = Upkeep(self._etcd, self._names.leader, where.certificate, lambda: self.replay.revision)
        self._on_change: Listeners[[]] = Listeners()
        self._on_applied: Listeners[[int]] = Listeners()
        self._seen: tuple[object, ...] = ()
        self._seen_applied = 0
        self._begun = 0.0
        self._woken = asyncio.Event()
        self._wiped = False
        self._moved = asyncio.Event()
        """Set and replaced whenever something was applied, or the leader changed."""
        self.took: Callable[[float], None] = lambda seconds: None
        """Is told how long each write took."""
        self.broken: Callable[[], Mapping[str, Sequence[str]]] = dict
        """Member -> where else it is not reached."""
        self.tells: Callable[[], bytes] = lambda: b""
        """What other parts of this process say to the leader."""
        self.handed_over: Callable[[], bool] = lambda: False
        """It is of one site, and never does."""
        self._company = Company(config, lambda: self.tells(), self._on_change)
        self.roster = Roster(config.name, config.stores)
        self._on_members: Listeners[[]] = Listeners()
        self._leadership.gone = lambda name: name not in self.living()
        self._leadership.cut_off = self._is_cut_off
        self.stranded: Callable[[str, Set[str]], bool] = lambda leader, unheard: False
        """Is that leader worse off than this member, and without those who are not heard here?"""

    # ------------------------------------------------------------ the port
    async def run(self) -> None:
        self._begun = asyncio.get_running_loop().time()
        try:
            await leave(self._config.data_dir, self._etcd, self._names)
            async with asyncio.TaskGroup() as tasks:
                tasks.create_task(self._log.follow())
                tasks.create_task(self._lead(tasks))
                tasks.create_task(self._append(tasks))
                tasks.create_task(self._upkeep.run())
                tasks.create_task(self._company.run(lambda: self._leadership.timing))
        finally:
            self._appender.stop()
            self._proposals.fail()
            await self._etcd.close()

    async def propose(self, command: bytes, *, timeout: float) -> Applied:
        begun = asyncio.get_running_loop().time()
        applied = await self._proposals.wait(command, timeout)
        self.took(asyncio.get_running_loop().time() - begun)
        return applied

    async def _append(self, tasks: asyncio.TaskGroup) -> None:
        """It wakes in the next turn of the loop: what is proposed until then goes along."""
        while True:
            await self._proposed.wait()
            self._proposed.clear()
            self._proposals.hand_in(self._appender, asyncio.get_running_loop().time())
            for entry in self._appender.take():
                tasks.create_task(self._appender.write(entry))

    async def confirm(self, *, timeout: float) -> None:
        mine = self._leadership.leader
        if not self._leadership.leading:
            raise Unavailable("this member does not lead")
        names = self._names
        look = pb.TxnRequest(compare=[has(names.leader, mine.encode())], success=[get(names.last, keys_only=True)])
        try:
            async with asyncio.timeout(timeout):
                answer = await self._log.txn(look, timeout=timeout)
                if not answer.succeeded:
                    raise Unavailable("this member does not lead any more")
                last = max((kv.mod_revision for kv in answer.responses[0].response_range.kvs), default=0)
                while self.replay.revision < last:
                    await self._next_move()
        except (TimeoutError, Unknown):
            raise Unavailable(f"etcd did not confirm within {show(timeout)} that this member still leads") from None

    def authority(self) -> Authority | None:
        leadership, now = self._leadership, asyncio.get_running_loop().time()
        if not leadership.proves(now, self.replay.revision):
            return None
        return Authority(leadership.term, self.replay.applied, leadership.t_q, leadership.silent_since)

    def status(self) -> EngineStatus:
        leadership, now = self._leadership, asyncio.get_running_loop().time()
        led, company = leadership.hears(now), self._company
        leads = leadership.leading and led
        transport, broken = company.transport, self.broken()
        cut = transport.cut() if transport is not None else {}
        return EngineStatus(
            role="Leader" if leads else "Follower",
            leader=leadership.leader.name if led else None,
            term=leadership.term,
            committed=self.replay.applied,
            applied=self.replay.applied,
            voters=self.roster.current.voters,
            connected=tuple(p.name for p in transport.peers.values() if p.reachable) if transport is not None else (),
            quorum=led,
            message=self._trouble(),
            cut={name: joined(places, broken.get(name, ())) for name, places in cut.items()},
            levels=transport.levels() if transport is not None else {},
            answering=company.answering(leadership.timing.leader_fallback) if leads else None,
            reached={peer: frozenset(sight.reached) for peer, (_, sight) in company.sights.items()},
            told={peer: (at, sight.told) for peer, (at, sight) in company.sights.items()},
            dates={p.name: p.dates for p in transport.peers.values() if p.dates} if transport is not None else {},
            silent=0.0 if led else max(0.0, now - max(leadership.seen, leadership.t_q, self._begun)),
            needed=needed(self._etcd.places, self._etcd.troubles, self.roster.current.members),
            member=self.roster.includes_me,
            full=leadership.full,
        )

    def elsewhere(self) -> tuple[str, ...]:
        """There is one site."""
        return ()

    def on_change(self, callback: Callable[[], None]) -> None:
        self._on_change.add(callback)

    def on_applied(self, callback: Callable[[int], None]) -> None:
        self._on_applied.add(callback)

    def members(self) -> tuple[Member, ...] | None:
        return self.roster.named

    def on_members(self, callback: Callable[[], None]) -> None:
        self._on_members.add(callback)

    async def written(self) -> None:
        """All that is applied is on the disks of a majority."""

    async def hand_over(self, to: str = "") -> None:
        loop = asyncio.get_running_loop()
        ask = self._leadership.let_go(loop.time(), to)
        if ask is None:
            return
        await self._carry_out(ask)
        with suppress(TimeoutError):
            async with asyncio.timeout(2 * self._leadership.timing.election_max):
                while self._leadership.leader.name in ("", self.name):
                    await self._next_move()

    # ------------------------------------------------------------ members: see ChangingEngine
    def learners(self) -> frozenset[str]:
        """Nobody copies the log: etcd has it."""
        return frozenset()

    def living(self) -> frozenset[str]:
        return self._company.answering(self._leadership.timing.leader_fallback) | {self.name}

    def settled(self) -> bool:
        return True

    def vouch(self) -> tuple[str, ...]:
        raise Refused("a cluster that keeps its state in etcd is of one site")

    def end(self) -> str:
        raise Refused("a cluster that keeps its state in etcd is of one site")

    def check_removal(self, name: str) -> None:
        self.roster.check_leads(self._leadership.leading)
        self.roster.without(name, self.living())

    async def add_member(self, member: Member, *, timeout: float) -> None:
        self.roster.check_leads(self._leadership.leading)
        wanted = self.roster.with_member(member)
        if wanted is not None:
            await self._change_members(wanted, timeout)

    async def remove_member(self, name: str, *, timeout: float) -> None:
        self.check_removal(name)
        if name == self.name:
            raise Unavailable(f"{name} leads: it hands over first")
        await self._change_members(self.roster.without(name, self.living()), timeout)

    async def _change_members(self, wanted: Membership, timeout: float) -> None:
        """While we lead, and if nobody has changed them meanwhile."""
        names, known = self._names, self.roster.revision
        compare = [has(names.leader, self._leadership.leader.encode()), at(names.members, known)]
        change = pb.TxnRequest(compare=compare, success=[put(names.members, wanted.encode())])
        if not (await self._log.txn(change, timeout=timeout)).succeeded:
            raise Unavailable("another change of the members came first, or another leader: ask again")
        try:
            async with asyncio.timeout(timeout):
                while self.roster.revision == known:
                    await self._next_move()
        except TimeoutError:
            raise Unknown(f"not seen within {show(timeout)}: the members have changed, ask for them") from None

    def _saw_members(self, kv: pb.KeyValue) -> None:
        if self.roster.saw(kv.mod_revision, kv.value):
            if not self.roster.includes_me:
                log.warning("%s is no member any more", self.name)
            self._company.set_members(self.roster.current.members if self.roster.includes_me else ())
            self._on_members()

    # ------------------------------------------------------------ beyond the port
    @property
    def yields(self) -> Callable[[], bool]:
        """Shall others lead rather than this member?"""
        return self._leadership.yields

    @yields.setter
    def yields(self, say: Callable[[], bool]) -> None:
        self._leadership.yields = say

    def set_timing(self, timing: Timing) -> None:
        self._leadership.retime(asyncio.get_running_loop().time(), timing)
        self._woken.set()

    async def read_once(self) -> int:
        """Only read what there is; returns the term of its last leader. Raises ``HasysError``."""
        try:
            await self._log.load()
            return self._leadership.term
        finally:
            await self._etcd.close()

    def _moved_on(self) -> None:
        """Something was seen: tell whom it concerns."""
        if self.replay.applied != self._seen_applied:
            self._seen_applied = self.replay.applied
            self._on_applied(self.replay.applied)
        self._woken.set()
        self._tell()

    # ------------------------------------------------------------ leading
    async def _lead(self, tasks: asyncio.TaskGroup) -> None:
        loop = asyncio.get_running_loop()
        saving: asyncio.Task[None] | None = None
        while True:
            self._woken.clear()
            now = loop.time()
            for ask in self._leadership.due(now) if self.roster.includes_me else ():
                tasks.create_task(self._carry_out(ask))
            self._log.look_for_lag(now)
            self._tell()
            if self._leadership.leading and snapshots.is_due(self._log) and (saving is None or saving.done()):
                saving = tasks.create_task(self._save())
            wait = max(0.001, self._leadership.next_due(now) - now) if self._leadership.revision >= 0 else PATIENCE
            with suppress(TimeoutError):
                async with asyncio.timeout(wait):
                    await self._woken.wait()

    def _is_cut_off(self, leader: str) -> bool:
        """From most of the members; or from this one, while it has nobody else and has lost a link."""
        ours = self._company.apart_from(leader, self._leadership.timing.election_min)
        everybody = {member.name for member in self.roster.current.members}
        if not ours or self._leadership.yields():
            return False
        return 2 * len(ours) > len(everybody) or self.stranded(leader, everybody - ours - {leader})

    async def _carry_out(self, ask: Ask) -> None:
        """Send one transaction of the leadership, and tell it what became of it."""
        loop, leadership = asyncio.get_running_loop(), self._leadership
        wanted = request(self._names, ask)
        often = ask.kind is not Kind.LET_GO  # that goes to a server that answers
        timeout = leadership.timing.ttl if often else leadership.timing.leader_fallback
        try:
            answer = await self._log.txn(wanted, timeout=timeout, place=self._etcd.next_place() if often else "")
        except HasysError as e:
            leadership.lost(loop.time(), ask, full=isinstance(e, Full))
            self._woken.set()
            return
        now, done, revision, marked = loop.time(), answer.succeeded, answer.header.revision, True
        if ask.kind is Kind.CLAIM and (found := claimed(ask, answer)) is not None:
            done, (revision, marked) = True, found
        deleted = False
        if not done or ask.kind is Kind.LOOK:
            keys = answer.responses[0].response_range.kvs
            deleted = not keys and leadership.revision > 0
            for kv in keys:
                leadership.saw(now, kv.mod_revision, Leader.decode(kv.value))
        if done:
            leadership.done(now, ask, revision, marked=marked)
        else:
            leadership.lost(now, ask)
        self._woken.set()
        if deleted:
            await self._put_key_back()

    async def _put_key_back(self) -> None:
        """Terms jump as after a restore: this member may not have seen the last ones."""
        nobody = Leader(self._leadership.term + JUMP, "", secrets.token_hex(8))
        with suppress(HasysError):  # the next look finds it missing again
            answer = await self._log.txn(put_back(self._names, nobody), timeout=PATIENCE)
            self._wiped = not answer.succeeded and not answer.responses[0].response_range.kvs
            if answer.succeeded:
                log.warning("somebody had deleted the key of the leader in etcd: it is there again")

    async def _save(self) -> None:
        try:
            await snapshots.save(self._log, self._machine, self._leadership.leader)
        except HasysError as e:
            log.warning("no snapshot: %s", e)
            await asyncio.sleep(PATIENCE)

    # ------------------------------------------------------------ telling
    def _trouble(self) -> str:
        """In one line; empty: all is well."""
        if not self.roster.includes_me:
            return "is no member any more"
        if self._wiped:
            return "somebody has deleted this cluster's keys in etcd: begin anew from a backup, with 'hasys restore'"
        if self._leadership.full:
            return (
                "etcd is full: what runs goes on, and nothing can change; compact and defragment etcd, then disarm its"
                " alarm"
            )
        failing = self._etcd.owing(self._leadership.timing.leader_fallback) | self._etcd.troubles
        silent = "; ".join(troubles(self._etcd.places, failing, self.roster.current.members))
        return silent or (self._upkeep.message if self._log.loaded else "reads its state from etcd")

    async def _next_move(self) -> None:
        await self._moved.wait()

    def _tell(self) -> None:
        self._moved.set()
        self._moved = asyncio.Event()
        leadership = self._leadership
        leader = leadership.leader.name if leadership.hears(asyncio.get_running_loop().time()) else None
        if leader is not None and self._proposals.waiting:
            self._proposed.set()
        seen = (self.authority() is not None, leadership.leading, leader, leadership.term)
        if seen != self._seen:
            log.info("%s in term %d, leader %s", self.status().role, leadership.term, leader or "unknown")
            self._seen = seen
            self._on_change()
