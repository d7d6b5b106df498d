"""Find what an application has outside its group: data, users and services."""

import stat
from collections import deque
from collections.abc import Collection, Mapping, Sequence
from dataclasses import field

from hasys.comparison import owner_search, processes
from hasys.comparison.data_paths import DataScope, is_backup, list_foreign_spools
from hasys.comparison.discovery import Discovery
from hasys.comparison.examination import Examiner, Fact
from hasys.comparison.group_records import GroupRecord
from hasys.comparison.later_accounts import AccountTracker
from hasys.comparison.local_servers import MANAGED_DATABASE
from hasys.comparison.machine import Machine, is_below
from hasys.comparison.requirements import Requirements
from hasys.comparison.used_services import ServiceTracker
from hasys.comparison.written_data import MAX_PATHS, WrittenDataTracker
from hasys.model.value_class import value_class

MAX_LISTED_ENTRIES = 200
"""The number of entries from which the digest of a directory is computed."""


@value_class
class GroupState:
    """What the cluster knows about a group."""

    uid: str
    node: str
    """The name of this node."""
    epoch: int = 0
    is_running: bool = False
    """Whether the group has started on this node. What it writes during its start, it writes on every node."""
    local_paths: tuple[str, ...] = ()
    local_units: tuple[str, ...] = ()
    """The services outside the group that it may use."""
    unit_groups: Mapping[str, str] = field(default_factory=dict)
    """The group of each unit that another group runs."""
    job_cgroups: tuple[str, ...] = ()
    """The cgroups of the group's timers, whose writes count too."""
    linked_units: tuple[str, ...] = ()
    """The services that count as used even if no connection to them is seen."""


class Coverage:
    """The findings for one group on this node."""

    def __init__(self, machine: Machine, record: GroupRecord, state: GroupState, own_paths: Sequence[str]) -> None:
        """``own_paths`` are the directories of hasys."""
        self.state = state
        self.cgroups: tuple[str, ...] = ()
        """The cgroups whose writes must be watched now."""
        self._machine, self._record, self._own_paths = machine, record, own_paths
        self._data, self._accounts = WrittenDataTracker(record), AccountTracker(machine, record)
        self._services = ServiceTracker(machine, record)
        self._used: set[str] = set()
        self._is_stateless = True
        self._ignored: tuple[str, ...] = ()
        self._uids: set[int] = set()

    def begin_pass(self, state: GroupState) -> None:
        """Take the current state of the group. Nothing is watched unless :meth:`discover` follows."""
        self.state, self.cgroups = state, ()

    def receive_writes(self, own: Mapping[str, float], unknown: Collection[str], has_lost: bool, now: float) -> bool:
        """Take in the results of the watch, and return whether there is a new finding."""
        self._data.has_lost_events |= has_lost
        unknown = unknown if self.cgroups else ()
        if not (own or unknown or self._data.has_pending_files):
            return False
        scope = self._create_scope()
        self._data.note_writes(scope, own)
        self._data.note_unknown_writes(scope, unknown, now)
        return self._data.settle(scope, now)

    def discover(self, discovery: Discovery, requirements: Requirements, pids: Sequence[int], now: float) -> None:
        """Update the findings, and add their keys."""
        state, record = self.state, self._record
        if not state.is_running:
            record.running_since = 0.0
        elif record.epoch != state.epoch or not 0 < record.running_since <= now:
            record.epoch, record.running_since = state.epoch, now
        self._ignored = (*state.local_paths, *self._own_paths, *list_foreign_spools(requirements.units))
        self.cgroups = (*discovery.cgroups, *state.job_cgroups) if state.is_running and requirements.keeps_data else ()
        self._accounts.update(now)
        if self.cgroups:
            self._inspect(discovery, requirements, pids, now)
        if record.written:
            self._data.forget_resolved(self._scope)
        for path, data in record.written.items():
            discovery.keys[f"data:{path}"] = not is_backup(data.file)
        for path in record.named:
            if not is_below(path, *record.written):
                discovery.keys[f"data:{path}"] = True
        for name in self._accounts.list_users(has_logins=discovery.has_logins):
            discovery.add_account(name)
        self._is_stateless = all(is_below(path, "/etc") for path in requirements.managed_paths)
        if state.is_running and pids and requirements.units:
            self._services.update(pids, frozenset(discovery.endpoint_lines), now)
        record.services = tuple(
            unit
            for unit in record.services
            if self._is_outside(unit, requirements)
            if unit != MANAGED_DATABASE or unit in state.unit_groups or self._services.is_running(unit)
        )
        self._used = {*record.services, *(unit for unit in state.linked_units if self._is_outside(unit, requirements))}
        discovery.keys |= {f"service:{unit}": True for unit in sorted(self._used)}

    def _is_outside(self, unit: str, requirements: Requirements) -> bool:
        if requirements.replicating_users and unit.startswith("postgresql"):
            return False  # hasys runs the group's database without its unit.
        return unit not in (*requirements.units, *self.state.local_units)

    def _inspect(self, discovery: Discovery, requirements: Requirements, pids: Sequence[int], now: float) -> None:
        machine, record, data, scope = self._machine, self._record, self._data, self._scope
        files, running = processes.inspect_writers(machine, pids)
        data.ignored_uids = {user.uid for user in map(machine.user, requirements.replicating_users) if user}
        uids = (self._uids | running | discovery.unit_uids).difference(data.ignored_uids)
        if uids != self._uids or data.is_search_due(now):
            users = owner_search.select_exclusive_users(uids, self.cgroups)
            self._uids, data.exclusive_uids = uids, {user.pw_uid for user in users if not owner_search.has_shell(user)}
        if data.is_search_due(now):
            data.shared_uids = uids.difference(data.exclusive_uids)
            data.memory_cgroups = processes.list_memory_cgroups(self.cgroups)
            data.search(scope, now)
        data.note_open_files(scope, files, now)
        self._accounts.find_owners(requirements.managed_paths, running, now, has_logins=discovery.has_logins)
        named = {
            path
            for path, uid in discovery.named_directories.items()
            if uid not in data.ignored_uids and not is_backup(f"{path}/")
            if scope.contains_directory(path) and scope.can_replicate(path)
        }
        outermost = sorted(path for path in named if not is_below(path, *named - {path}))
        if record.first_named is None:
            record.first_named = tuple(outermost)
        record.named = tuple(sorted(outermost, key=record.first_named.__contains__)[:MAX_PATHS])

    def examine(self, key: str, examiner: Examiner) -> Fact | None:
        """Return the fact of a key that depends on the findings, or None for any other key."""
        kind, _, name = key.partition(":")
        if kind == "data":
            return Fact(self._describe_data(name, examiner))
        if kind == "service":
            return Fact(self._describe_service(name))
        account = (self._record.accounts or {}).get(name)
        if kind == "password" and account and account.changed and (fact := examiner.examine(key, is_running=False)):
            return Fact({**fact.attributes, "changed": str(account.changed)})
        return None

    def _describe_service(self, unit: str) -> dict[str, str]:
        attributes = {}
        if unit in self._used:
            attributes = {"used": self.state.node, "group": self.state.unit_groups.get(unit, "")}
        if self._is_stateless and self._services.is_running(unit):  # A proxy can have a backend on every node.
            attributes["available"] = "yes"
        return attributes

    def _describe_data(self, path: str, examiner: Examiner) -> dict[str, str]:
        record = self._record
        if data := record.written.get(path):
            return {"written": self.state.node} | ({"type": "file"} if data.file == path else {})
        location = self._machine.locate(path)
        if not location.is_directory or not (listing := _list_tree(self._scope, location.path)):
            return {}
        named = {"named": "first" if path in (record.first_named or ()) else "later"} if path in record.named else {}
        return {"files": examiner.digester.digest(path, *listing)} | named

    @property
    def _scope(self) -> DataScope:
        return self._machine.memoize(("scope", self._ignored), self._create_scope)

    def _create_scope(self) -> DataScope:
        ignored = {*self._ignored, *(self._machine.locate(path).path for path in self._ignored)}
        return DataScope(self._machine.managed_paths, ignored, self._machine.root)


def _list_tree(scope: DataScope, root: str) -> list[str]:
    """Return the names and sizes of the files near the top of a tree, in an order that is the same on every node."""
    listing, pending, visited = list[str](), deque([root]), 0
    while pending and visited < MAX_LISTED_ENTRIES:
        directory = pending.popleft()
        entries = sorted(scope.list_entries(directory, 2 * MAX_LISTED_ENTRIES))
        visited += len(entries)
        if len(entries) >= MAX_LISTED_ENTRIES:  # Each node would list another part of it.
            return [*listing, directory.removeprefix(root)]
        pending += (path for path, info in entries if stat.S_ISDIR(info.st_mode))
        listing += (f"{path.removeprefix(root)} {info.st_size}" for path, info in entries if stat.S_ISREG(info.st_mode))
    return listing
