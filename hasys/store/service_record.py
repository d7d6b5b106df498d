"""Record what this node has done with its replicated data, for the day on which it meets a survivor.

No clock proves whether this node served before or after an operator confirmed it to be off. But a node that was off has
started its store since. It is therefore enough to know the servers that it has not heard between a start and a time at
which it served. The times in the record are shown to the operator, and can reveal that the confirmation was wrong.
"""

import asyncio
import logging
import math
import threading
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import closing
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import NamedTuple, Protocol

from hasys.api.schema.protobuf_time_conversion import now
from hasys.config import Member, NodeConfig
from hasys.config.state import records
from hasys.conversion.placement_input import group_of
from hasys.lease.assignments import Assignments
from hasys.lease.wire import KeepAlive
from hasys.model.farm_names import is_instance
from hasys.model.placement_records import Phase
from hasys.placement.replicated_data import data_of, is_in_sync
from hasys.store.interfaces import ServiceClaim
from hasys.store.raft.awaited_survivor_file import identify_boot
from hasys.store.raft.competing_survivors import list_held_groups
from hasys.store.state_machine import ClusterStateMachine, ObjectChange
from hasys.util import dataclass_json, group_state_files
from hasys.util.group_state_files import GroupState
from hasys.util.waiting import Attempts

log = logging.getLogger(__name__)

FILE_NAME = "history.served"
POLL_SECONDS = 0.5
SAVE_SECONDS = 30.0
"""The longest time for which a change of the times alone is not written."""
RECENT_SECONDS = 10.0
"""How long a group counts as running after its right has ended. A witness that joins a survivor ends that right."""
SETTLE_SECONDS = 3.0
"""The time after an election in which the replica records may still be those from before a reboot."""
SAME_AGE_SECONDS = 5
MAX_OLDER_GROUPS = 8
"""The number of groups with a date of their own. A greeting must fit into a refusal."""


@dataclass(frozen=True, slots=True)
class ServiceRecord:
    """The content of the file. The field names are stored."""

    generation_id: int = 0
    has_served: bool = False
    served_without: tuple[str, ...] = ()
    """The servers that had not been heard since the store's start when this node served."""
    may_serve_without: tuple[str, ...] = ()
    """The same for a time when it was about to serve. After a power loss, nobody knows whether it did."""
    boot: str = ""
    data_times: Mapping[str, int] = field(default_factory=dict)
    """For each group, the last time at which its data here was known to be current, in Unix seconds."""
    generation_time: int = 0
    """When this node entered the generation, in Unix seconds, or 0."""
    shared_times: Mapping[str, int] = field(default_factory=dict)
    """Like ``data_times``, but the last time at which all servers of the group were in sync."""


def _parse(content: bytes) -> ServiceRecord:
    record: ServiceRecord = dataclass_json.decode(ServiceRecord, content)
    return record


def read(data_dir: Path) -> ServiceRecord | None:
    """Return the record, or None if it is missing or unusable."""
    try:
        return records.read(data_dir / FILE_NAME, _parse)
    except records.Damaged, OSError:
        return None


def write(data_dir: Path, record: ServiceRecord) -> None:
    """Save the record. Raises ``OSError``."""
    records.write(data_dir / FILE_NAME, dataclass_json.encode(record))


def fall_back_to_shared_times(data_dir: Path) -> None:
    """Date each replica back to before the split, because this node gives up its side. Raises ``OSError``.

    Until it is replaced, the replica lacks what the other side has written since, however recent its own writes are.
    """
    if (record := read(data_dir)) is not None:
        write(data_dir, replace(record, data_times=record.shared_times))


def _with_service(record: ServiceRecord, groups: Collection[str]) -> ServiceRecord:
    """Return the record of a node on which the groups are serving now."""
    return replace(record, has_served=True, data_times={**record.data_times, **dict.fromkeys(groups, now().seconds)})


def list_started_groups(run_dir: Path) -> set[str]:
    """Return the groups that may accept writes. In a failed group, the other resources can still be serving."""
    return {*group_state_files.read(run_dir, GroupState.SERVING), *group_state_files.read(run_dir, GroupState.FAILED)}


class Engine(Protocol):
    def generation_id(self) -> int | None: ...

    def joined_members(self) -> frozenset[str]: ...

    def has_leader(self) -> bool: ...


class _Replica(NamedTuple):
    """What the applied log says about this node's replica of a group."""

    is_in_sync: bool
    follows_active: bool
    lagging: frozenset[str]
    """The nodes of the group that are not in sync."""


class ServiceRecorder:
    """Keeps the record of one node up to date."""

    def __init__(self, config: NodeConfig, machine: ClusterStateMachine, clock: Callable[[], float]) -> None:
        self._config, self._machine, self._clock = config, machine, clock
        self._record = self._saved = read(config.data_dir) if config.me.runs_groups else ServiceRecord()
        self._boot = identify_boot()
        if (record := self._record) is not None and record.boot != self._boot:
            without = tuple(sorted({*record.served_without, *record.may_serve_without}))
            self._record = replace(record, served_without=without, may_serve_without=(), boot=self._boot)
        self._heard: set[str] = set()
        self._keepalive: KeepAlive | None = None
        self._held: Mapping[str, int] = {}
        self._keepalive_at = self._held_at = self._saved_at = self._sampled_at = -math.inf
        self._leaderless_at = clock()
        self._serving: set[str] = set()
        self._starting: Mapping[str, int] = {}
        self._current: set[str] = set()
        self._write_lock = threading.Lock()
        self._replicas: dict[str, _Replica] = {}
        """The groups of which this node has a replica."""
        self._stale: set[str] | None = None
        """The groups that must be read again. None means all."""
        machine.subscribe(self._on_change)

    def on_keepalive(self, keepalive: KeepAlive) -> None:
        """Note a guard's report. Without a leader, the local guard sends it to this store too."""
        if keepalive.node == self._config.name:
            self._keepalive, self._keepalive_at = keepalive, self._clock()

    def on_heard(self, members: Collection[str]) -> None:
        """Note the members whose stores belong to this cluster generation."""
        self._heard.update(members)

    def has_data(self, group: str) -> bool:
        """Return whether the group has a replica here. A store that has restarted without a leader may not know it."""
        self._refresh_replicas()
        return group in self._replicas or (self._machine.group(group) is None and not is_instance(group))

    def claim_against(self, peer: str, generation_id: int | None) -> ServiceClaim:
        """Return what this node has served in the generation. Without a record, it may have served anything."""
        if generation_id is None or not self._config.me.runs_groups:
            return ServiceClaim()
        record, held = self._record_of(generation_id, [peer]), self._held
        held = held if self._clock() - self._held_at < RECENT_SECONDS else {}
        if started := self._find_recent_starts():
            record, held = _with_service(record, started), {**held, **started}
        self._refresh_replicas()
        times = dict.fromkeys(self._replicas, 0) | dict(record.data_times)
        newest = max(times.values(), default=0)
        older = sorted((at, name) for name, at in times.items() if at < newest - SAME_AGE_SECONDS)
        return ServiceClaim(
            has_served=record.has_served,
            served_without_peer=peer in record.served_without,
            holds_data=any(map(self.has_data, held)),
            is_unused=not record.has_served and any(replica.is_in_sync for replica in self._replicas.values()),
            held=held,
            data_time=newest,
            older_data_times={name: at for at, name in older[:MAX_OLDER_GROUPS]},
            generation_time=record.generation_time,
        )

    async def run(
        self, engine: Engine, get_assignments: Callable[[], Assignments], get_members: Callable[[], Sequence[Member]]
    ) -> None:
        """Update the record until cancelled."""
        with closing(self):
            async for _ in Attempts(math.inf, POLL_SECONDS):
                self.on_heard(engine.joined_members())
                if (generation_id := engine.generation_id()) is not None and not (
                    engine.has_leader() and self._is_idle()
                ):
                    servers = [
                        m.name for m in get_members() if m.is_voter and m.runs_groups and m.name != self._config.name
                    ]
                    assignments = get_assignments() if engine.has_leader() else None
                    await self.update(generation_id, servers, assignments)

    async def update(self, generation_id: int, servers: Collection[str], assignments: Assignments | None) -> None:
        """Observe this node once, and save what has changed. There are ``assignments`` only with a leader."""
        record, unheard = self._record_of(generation_id, servers), {*servers} - self._heard
        held, retained = self._observe_rights(assignments)
        without = {*record.served_without} - self._heard
        pending = unheard if retained else {*record.may_serve_without} - self._heard
        is_due = self._clock() - self._sampled_at >= SAVE_SECONDS
        serving = started = held & self._serving
        if held - serving or (held and is_due):
            self._sampled_at, run_dir = self._clock(), self._config.run_dir
            serving = held & (await asyncio.to_thread(group_state_files.read, run_dir, GroupState.SERVING)).keys()
            started = serving or held & await asyncio.to_thread(list_started_groups, run_dir)
        self._serving, current = serving, serving | self._list_current_standbys()
        self._starting = {name: self._held[name] for name in held - serving}
        is_settled = self._clock() - self._leaderless_at >= SETTLE_SECONDS
        replicas = {
            name: self._replicas[name] for name in current & self._replicas.keys() if is_settled and not unheard
        }
        shared = [name for name, replica in replicas.items() if replica.lagging.isdisjoint(servers)]
        times = self._list_known_times(record) | dict.fromkeys(current, now().seconds)
        self._record = record = replace(
            record,
            has_served=record.has_served or bool(serving),
            served_without=tuple(sorted(without | unheard if started else without)),
            may_serve_without=tuple(sorted(pending)),
            data_times=times,
            shared_times={n: at for n, at in record.shared_times.items() if n in times} | {n: times[n] for n in shared},
        )
        is_urgent, self._current = current != self._current, current
        saved = self._saved and replace(self._saved, data_times=times, shared_times=record.shared_times)
        is_urgent |= saved != record or (self._saved or record).shared_times.keys() != record.shared_times.keys()
        if record != self._saved and (is_urgent or self._clock() - self._saved_at >= SAVE_SECONDS):
            self._saved, self._saved_at = record, self._clock()
            await asyncio.to_thread(self._write, record)

    def close(self) -> None:
        """Record whether groups have started since the last update.

        The next store shows their dates to a competitor at once, and the next boot need not assume a start.
        """
        record, at = self._saved, self._clock()
        if record and (started := self._find_recent_starts()):
            self._write(_with_service(record, started))
            return
        is_idle = self._keepalive is not None and not list_held_groups(self._keepalive)
        if record and record.may_serve_without and is_idle and self._held_at < at - RECENT_SECONDS < self._keepalive_at:
            self._write(replace(record, may_serve_without=()))

    def _find_recent_starts(self) -> dict[str, int]:
        """Return the epoch of each group with data that has begun to serve since the last update."""
        rights = dict(self._starting)
        if self._keepalive is not None and self._clock() - self._keepalive_at < RECENT_SECONDS:
            reported = list_held_groups(self._keepalive)
            rights |= {name: epoch for name, epoch in reported.items() if epoch > rights.get(name, 0)}
        rights = {name: epoch for name, epoch in rights.items() if name not in self._serving and self.has_data(name)}
        serving = group_state_files.read(self._config.run_dir, GroupState.SERVING) if rights else {}
        return {name: epoch for name, epoch in rights.items() if name in serving}

    def _write(self, record: ServiceRecord) -> None:
        try:
            with self._write_lock:  # A cancelled update may still be writing.
                write(self._config.data_dir, record)
        except OSError as e:
            log.warning("cannot write %s: %s", self._config.data_dir / FILE_NAME, e.strerror)

    def _is_idle(self) -> bool:
        """Return whether there is no replica to observe, and nothing to correct in the record."""
        self._refresh_replicas()
        if self._replicas or (record := self._record) is None:
            return False
        return not (record.served_without or record.may_serve_without or record.data_times)

    def _record_of(self, generation_id: int, servers: Collection[str]) -> ServiceRecord:
        if (record := self._record) is None:
            return ServiceRecord(generation_id, True, tuple(servers), boot=self._boot)
        if record.generation_id != generation_id:
            new = ServiceRecord(generation_id, boot=self._boot, generation_time=now().seconds)
            return replace(new, data_times=record.data_times, shared_times=record.shared_times)
        return record

    def _observe_rights(self, assignments: Assignments | None) -> tuple[set[str], bool]:
        """Return the groups with data that this node may run now, and whether it may run one soon."""
        held, retained = dict[str, int](), dict[str, int]()
        if assignments is not None:
            held = {name: entry.epoch for name, entry in assignments.groups.items() if entry.node == self._config.name}
        else:
            self._leaderless_at = self._clock()
            if self._keepalive is not None and self._clock() - self._keepalive_at < RECENT_SECONDS:
                held, retained = list_held_groups(self._keepalive), dict(self._keepalive.retained or ())
        if held:
            self._held, self._held_at = held, self._clock()
        return {*filter(self.has_data, held)}, any(map(self.has_data, (*held, *retained)))

    def _list_current_standbys(self) -> set[str]:
        self._refresh_replicas()
        is_settled = self._clock() - self._leaderless_at >= SETTLE_SECONDS
        return {name for name, replica in self._replicas.items() if is_settled and replica.follows_active}

    def _list_known_times(self, record: ServiceRecord) -> dict[str, int]:
        """Return the times without those of deleted groups, which only a store with a leader can tell."""
        is_settled = self._clock() - self._leaderless_at >= SETTLE_SECONDS
        return {name: at for name, at in record.data_times.items() if name in self._replicas or not is_settled}

    # ------------------------------------------------------------ the applied log
    def _on_change(self, index: int, changes: Sequence[ObjectChange]) -> None:
        if not changes:  # a snapshot replaced the whole state
            self._stale = None
        elif self._stale is not None and self._config.me.runs_groups:
            self._stale |= {c.ref.name if c.ref.kind == "Group" else c.ref.group for c in changes} - {""}

    def _refresh_replicas(self) -> None:
        if self._stale is not None and not self._stale:
            return
        stale, self._stale, node = self._stale, set(), self._config.name
        if stale is None:
            stale = self._replicas.keys() | {obj.group.metadata.name for obj in self._machine.list("Group")}
        for name in stale:
            stored = self._machine.group(name)
            group = stored and group_of(stored, self._machine.members_of(name))
            if group and group.find_candidate(node) and data_of(group):
                in_sync = is_in_sync(group, node)
                is_served = group.record.phase in (Phase.RUNNING, Phase.DEGRADED) and group.assignment.node != node
                lagging = frozenset(entry.node for entry in group.candidates if not is_in_sync(group, entry.node))
                self._replicas[name] = _Replica(in_sync, in_sync and is_served, lagging)
            else:
                self._replicas.pop(name, None)
