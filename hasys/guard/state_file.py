"""The guard's persistent state: plans, released epochs, filtered addresses and the identity of the agent.

Everything that the guard must be able to undo is saved before it happens. The state is one small file in the run
directory, which is replaced atomically (write, sync, rename). It is valid only while the machine runs: nothing in it
holds after a reboot, and it disappears with ``/run``.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from functools import cached_property
from pathlib import Path
from typing import Any

from hasys.config.state import records
from hasys.guard import json_fields, protocol, undelivered_reports
from hasys.guard.fence_plan_entries import (
    Address,
    AnyAddress,
    CgroupEntry,
    FuseEntry,
    MountEntry,
    PlanEntry,
    parse_address,
)
from hasys.guard.protocol import Plan
from hasys.guard.undelivered_reports import FenceReport, OverrideReport, Report
from hasys.lease.holder_actions import StaleEpoch
from hasys.lease.holder_state import QuorumOverride, with_released_epoch
from hasys.model.cluster_level import BASE_LEVEL
from hasys.model.coded_messages import msg
from hasys.model.value_class import value_class
from hasys.util.files import ensure_private_directory, path_exists

MAX_FILE_BYTES = 16 * 1024 * 1024
"""A larger file counts as corrupt. In practice, even a plan of maximum size for every group needs less."""


@value_class
class StoredPlan:
    """A plan, together with the entries of the group's earlier plans that may still exist."""

    plan: Plan
    leftovers: tuple[PlanEntry, ...] = ()
    permitted: bool = False
    """Whether the agent was ever told that it may start, in which case it may be acting at this moment."""
    untouched: bool = False
    """Whether nothing was permitted since the group was last given up here, so any user of its disks is unrelated."""

    @property
    def entries(self) -> tuple[PlanEntry, ...]:
        entries = self.plan.entries + self.leftovers
        if not self.untouched:
            return entries
        return tuple(replace(e, permitted=False) if isinstance(e, MountEntry) else e for e in entries)

    @property
    def addresses(self) -> frozenset[Address]:
        return frozenset(e.key for e in self.entries if isinstance(e, AnyAddress))

    @property
    def cgroups(self) -> tuple[str, ...]:
        return tuple(e.path for e in self.entries if isinstance(e, CgroupEntry))

    @property
    def fuse_paths(self) -> tuple[str, ...]:
        """The paths at which processes of the group serve FUSE file systems."""
        return tuple(e.path for e in self.entries if isinstance(e, FuseEntry))

    @property
    def mounts(self) -> tuple[MountEntry, ...]:
        return tuple(e for e in self.entries if isinstance(e, MountEntry))


@value_class
class AgentProcess:
    """The process that acts for groups. ``start_time`` distinguishes it from a later process with the same PID."""

    pid: int
    start_time: int
    cgroup: str


@value_class
class StoredOverride(QuorumOverride):
    """The persistent record of a quorum override (docs/development/architecture/leases.md)."""

    leaving: bool = False
    """Whether the operator has ended the override, so that the group is stopping gracefully."""
    by_policy: bool = False
    """Whether the two-node policy started the override instead of an operator (:mod:`hasys.guard.two_node_takeover`).
    """
    since: float = 0.0
    """The wall-clock time at which the override started, for display."""
    reason: str = ""


@dataclass(frozen=True)
class PersistentState:
    """All the state that outlives the guard process."""

    plans: Mapping[str, StoredPlan] = field(default_factory=dict)
    released_epochs: Mapping[str, int] = field(default_factory=dict)
    """The epoch of each group at and below which this node never acts again."""
    candidate_addresses: frozenset[Address] = frozenset()
    agent: AgentProcess | None = None
    overrides: Mapping[str, StoredOverride] = field(default_factory=dict)
    reports: tuple[Report, ...] = ()
    """The reports that the store has not received yet."""
    tokens: Mapping[str, int] = field(default_factory=dict)
    """The epoch at which this node holds each group, or held it last (:mod:`hasys.lease.group_hold_rules`)."""
    up_to_date: bool = False
    """Whether a leader has answered since this machine booted (two-node clusters only).

    The ``arbiter`` policy stores its stricter :attr:`hasys.lease.arbiter_locks.ArbiterLocks.up_to_date` here.
    """
    level: int = BASE_LEVEL
    """The cluster level that every store supports, as the agent last reported it. It never decreases."""
    frozen: frozenset[str] = frozenset()
    """The groups whose cgroups may be frozen (:mod:`hasys.guard.freezer`)."""

    def with_override(
        self, group: str, override: StoredOverride | None, cause: str = "", time: float = 0.0, *, adopted: bool = False
    ) -> PersistentState:
        """Return the state with the group's override replaced, or removed if ``override`` is None.

        The start and the end of an override each add a report with ``cause``.
        """
        old = self.overrides.get(group)
        overrides = {g: other for g, other in self.overrides.items() if g != group}
        if override is not None:
            overrides[group] = override = replace(
                override, since=old.since if old else time, reason=old.reason if old else cause
            )
        state, subject = replace(self, overrides=overrides), override or old
        if subject is None or (override is not None and old is not None):
            return state
        report = OverrideReport(
            0,
            time,
            group,
            subject.epoch,
            override is not None,
            undelivered_reports.normalize_text(cause),
            subject.since,
            subject.reason,
            adopted,
        )
        return replace(state, reports=undelivered_reports.append(self.reports, report))

    def with_reports(self, reports: tuple[Report, ...]) -> PersistentState:
        """Return the state with these undelivered reports."""
        return self if reports == self.reports else replace(self, reports=reports)

    def with_plan(self, plan: Plan, removed: Iterable[PlanEntry] = ()) -> PersistentState:
        """Return the state with ``plan`` in place of the group's previous plan.

        Entries that the new plan drops remain as leftovers unless they are in ``removed``. Raise :class:`StaleEpoch` if
        the plan is out of date.
        """
        released_epoch = self.released_epochs.get(plan.group, -1)
        if plan.epoch <= released_epoch:
            raise StaleEpoch(
                msg(
                    "guard.plan_epoch_released",
                    "group {group}: epoch {epoch} was already released on this node (up to epoch {released})",
                    group=plan.group,
                    epoch=plan.epoch,
                    released=released_epoch,
                )
            )
        old = self.plans.get(plan.group)
        if old is None:
            return replace(self, plans={**self.plans, plan.group: StoredPlan(plan, untouched=True)})
        if (plan.epoch, plan.version) < (old.plan.epoch, old.plan.version):
            current = msg("guard.plan_version", t"epoch {old.plan.epoch}, version {old.plan.version}")
            raise StaleEpoch(
                msg(
                    "guard.plan_outdated",
                    "group {group}: the plan for epoch {epoch}, version {version} is older than the plan for {message}",
                    group=plan.group,
                    epoch=plan.epoch,
                    version=plan.version,
                    message=current,
                )
            )
        leftovers = _leftover_entries(old.entries, plan, removed)
        permitted = old.permitted and (old.plan.epoch == plan.epoch or plan.group in self.overrides)
        stored = StoredPlan(plan, leftovers, permitted or bool(leftovers), old.untouched and not leftovers)
        return replace(self, plans={**self.plans, plan.group: stored})

    def with_permitted(self, group: str) -> PersistentState:
        """Return the state in which the group's plan is marked as possibly started."""
        stored = replace(self.plans[group], permitted=True, untouched=False)
        return replace(self, plans={**self.plans, group: stored})

    def with_released(self, group: str, epoch: int) -> PersistentState:
        """Return the state in which the group is released at ``epoch`` and below."""
        plans = {g: s for g, s in self.plans.items() if g != group or s.plan.epoch > epoch}
        released_epochs = with_released_epoch(self.released_epochs, group, epoch)
        return replace(self, plans=plans, released_epochs=released_epochs, frozen=self.frozen.intersection(plans))

    @cached_property
    def held(self) -> frozenset[str]:
        """The groups that were permitted to start here, and so may have addresses, processes or mounts here."""
        return frozenset(group for group, stored in self.plans.items() if stored.permitted)

    @cached_property
    def running(self) -> frozenset[str]:
        """The held groups that are not frozen. The watchdog must end them unless their lease is renewed."""
        return self.held - self.frozen

    @cached_property
    def held_groups_with_non_addresses(self) -> tuple[tuple[str, int], ...]:
        """The name and epoch of each held group that has more than addresses, such as processes or mounts.

        The kernel enforces the expiry of the lease only for addresses.
        """
        return tuple(
            (group, stored.plan.epoch)
            for group, stored in self.plans.items()
            if stored.permitted and not all(isinstance(entry, AnyAddress) for entry in stored.entries)
        )

    @property
    def filtered_addresses(self) -> frozenset[Address]:
        """Every address that must be filtered."""
        return self.candidate_addresses.union(*(s.addresses for s in self.plans.values()))


def _leftover_entries(entries: Iterable[PlanEntry], plan: Plan, removed: Iterable[PlanEntry]) -> tuple[PlanEntry, ...]:
    """Return the fence targets of earlier plans that the new plan does not cover and that may still exist.

    A mount is also covered by an entry that describes the same mount in more detail.
    """
    settled = {*plan.entries, *removed}
    mounts = [e for e in plan.entries if isinstance(e, MountEntry)]
    return tuple(e for e in entries if e not in settled and not any(m.covers(e) for m in mounts))


class StateFileCorrupt(Exception):
    """The state file is unreadable, so the earlier plans are unknown."""


class StateFile:
    """The file that holds the persistent state. ``save`` returns once the state is durable, or raises ``OSError``."""

    def __init__(self, run_dir: Path) -> None:
        self._path = run_dir / "plan.json"

    def exists(self) -> bool:
        """Return whether any state has been saved since the machine booted."""
        return records.exists(self._path)

    def load(self) -> PersistentState:
        try:
            return records.read(self._path, _parse) or PersistentState()
        except OSError as e:
            raise StateFileCorrupt(f"{self._path}: {e.strerror}") from None
        except records.Damaged as e:
            raise StateFileCorrupt(f"{self._path}: {e}") from None

    def save(self, state: PersistentState) -> None:
        """Replace the file atomically, recreating its directory if that was removed."""
        if not path_exists(self._path.parent):
            ensure_private_directory(self._path.parent)
        records.write(self._path, json_fields.encode(_to_json(state), limit=MAX_FILE_BYTES))


def _to_json(state: PersistentState) -> dict[str, Any]:
    return {
        "plans": [
            {
                **protocol.plan_to_json(s.plan),
                "leftovers": [e.to_json() for e in s.leftovers],
                "permitted": s.permitted,
                "untouched": s.untouched,
            }
            for s in state.plans.values()
        ],
        "floors": dict(state.released_epochs),
        "gate": [[a.interface, a.address] for a in sorted(state.candidate_addresses)],
        "agent": None if state.agent is None else [state.agent.pid, state.agent.start_time, state.agent.cgroup],
        "oaths": {
            group: [o.epoch, o.not_before, o.self_renewing, o.leaving, o.by_policy, o.since, o.reason]
            for group, o in state.overrides.items()
        },
        "reports": [  # These rows have no place for codes. A restarted guard gets them from the crash log.
            [getattr(report, name) for name in undelivered_reports.OVERRIDE_REPORT_FIELDS]
            for report in state.reports
            if isinstance(report, OverrideReport)
        ],
        "notes": undelivered_reports.to_json(state.reports, FenceReport),
        "tokens": dict(state.tokens),
        "met": state.up_to_date,
        "level": state.level,
        **({"frozen": sorted(state.frozen)} if state.frozen else {}),
    }


def _parse(content: bytes) -> PersistentState:
    raw = json_fields.parse_object(content, limit=MAX_FILE_BYTES)
    plans = {}
    for p in raw["plans"]:
        plan = protocol.plan_from_json(p)
        leftovers = protocol.plan_from_json({**p, "entries": p["leftovers"]}).entries
        plans[plan.group] = StoredPlan(plan, leftovers, bool(p["permitted"]), bool(p.get("untouched", False)))
    agent = raw["agent"]
    raw_reports = [
        dict(zip(undelivered_reports.OVERRIDE_REPORT_FIELDS, values, strict=False)) for values in raw.get("reports", ())
    ]
    override_reports = undelivered_reports.from_json(raw_reports, OverrideReport)
    return PersistentState(
        plans,
        {str(g): int(e) for g, e in raw["floors"].items()},
        frozenset(parse_address(i, a) for i, a in raw["gate"]),
        None if agent is None else AgentProcess(int(agent[0]), int(agent[1]), str(agent[2])),
        {str(g): _override_from_json(*values) for g, values in raw.get("oaths", {}).items()},
        undelivered_reports.merge([*override_reports, *undelivered_reports.from_json(raw.get("notes"), FenceReport)]),
        {str(g): int(e) for g, e in raw.get("tokens", {}).items()},
        bool(raw.get("met", False)),
        int(raw.get("level", BASE_LEVEL)),
        frozenset(raw.get("frozen", ())).intersection(plans),
    )


def _override_from_json(
    epoch: Any,
    not_before: Any,
    self_renewing: Any,
    leaving: Any,
    by_policy: Any = False,
    since: Any = 0.0,
    reason: Any = "",
) -> StoredOverride:
    return StoredOverride(
        int(epoch), float(not_before), bool(self_renewing), bool(leaving), bool(by_policy), float(since), str(reason)
    )
