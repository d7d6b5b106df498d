"""Report the state of everything that this node's groups depend on, so that the leader can compare the nodes.

No group stops or moves because of the reports.
"""

import logging
import math
from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping
from dataclasses import dataclass, field, replace
from hashlib import sha256

import anyio
from anyio import to_thread

from hasys.api.schema.kinds import resource_kind
from hasys.api.schema.linked_units import find_anchor, get_linked_units
from hasys.comparison.collector import Collector, GroupRequest, GroupResult
from hasys.comparison.coverage import GroupState
from hasys.comparison.local_servers import MANAGED_DATABASE
from hasys.comparison.requirements import Invocation, Requirements
from hasys.model.coded_messages import msg
from hasys.model.difference_rules import VERSION_KEY
from hasys.model.errors import HasysError
from hasys.model.farm_names import instance_name
from hasys.model.scheduled_jobs import slice_name
from hasys.reconciler.cluster.in_memory_object_cache import ObjectCache
from hasys.reconciler.monitoring.incomplete_checks import IncompleteChecks
from hasys.resources.application.cgroup import REPLICAS_DIR
from hasys.resources.registry import implementation_of
from hasys.util.async_commands import run_abandonable
from hasys.util.worker import Worker, WorkerFailed
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb

log = logging.getLogger(__name__)

CHECK_SECONDS = 5.0
"""The interval between checks for changed files."""
EXCHANGE_SECONDS = 10.0
"""The interval at which unchanged facts are confirmed, and keys from other nodes are fetched."""
REFRESH_SECONDS = 40.0
"""The interval between collections without a change. They find what no file shows, such as a newly loaded plugin."""
CPU_SHARE, CPU_BURST_SECONDS = 0.003, 10.0
"""The share of a core that checks and collections may use on average, and the time that they may use in advance."""
MAX_CHANGE_CPU_SECONDS = CPU_SHARE * REFRESH_SECONDS
"""The most that is charged for a collection that finds a change. Reading an upgrade once must not hide the next one."""
MAX_DEMANDED_ROUNDS = 12
"""The number of collections and exchanges for a command, which waits until all software has been read."""
MAX_REQUEST_BYTES = 1024 * 1024
"""The size of a request above which the facts of further groups wait for the next one."""
_CHECK = "comparison"
_PackageAttributes = Mapping[str, Mapping[str, str]]


@dataclass(slots=True)
class _Demand:
    """What the waiting commands ask of the next report, and its result."""

    is_made: anyio.Event = field(default_factory=anyio.Event)
    is_answered: anyio.Event = field(default_factory=anyio.Event)
    rereads: bool = False
    is_complete: bool = False


class FactReporter:
    """Collects the facts of this node's groups in a child process, and exchanges them with the leader."""

    def __init__(
        self,
        node: str,
        cache: ObjectCache,
        collector: Worker[Collector],
        exchange: Callable[[api.ExchangeFactsRequest], Awaitable[api.ExchangeFactsResponse]],
        groups_cgroup: str,
        checks: IncompleteChecks,
    ) -> None:
        """``groups_cgroup`` contains the cgroups of this node's groups, relative to the cgroup file system."""
        self._node, self._cache, self._collector, self._exchange = node, cache, collector, exchange
        self._groups_cgroup, self._checks = groups_cgroup, checks
        self.describe_data: Callable[[str], Awaitable[_PackageAttributes]] | None = None
        """See :meth:`hasys.resources.kind_registration.StartGate.describe_data`."""
        self.note_programs: Callable[[str, Collection[str]], None] = lambda *_: None
        """See :meth:`hasys.resources.kind_registration.StartGate.note_programs`."""
        self._digest_key = b""
        self._keys: dict[str, api.GroupKeys] = {}
        self._reports: dict[str, api.GroupFacts] = {}
        self._results: Mapping[str, GroupResult] = {}
        self._sent: dict[str, str] = {}
        """The version of each group's facts that the leader has."""
        self._requirements: tuple[object, dict[str, Requirements]] = None, {}
        self._inputs: object = None
        self._collected_at = self._exchanged_at = -math.inf
        self._cpu_credit = CPU_BURST_SECONDS
        self._is_unfinished = False
        self._demand = _Demand()

    async def run(self) -> None:
        """Report until cancelled."""
        pause = 0.0
        while True:
            with anyio.move_on_after(CHECK_SECONDS + pause) as wait:
                await self._demand.is_made.wait()
            if wait.cancelled_caught:
                self._cpu_credit = min(CPU_BURST_SECONDS, self._cpu_credit + CHECK_SECONDS * CPU_SHARE)
            demand, self._demand, pause = self._demand, _Demand(), 0.0
            if self._cache.synced and not self._cache.stale:
                try:
                    demand.is_complete = await self.report(is_demanded=demand.is_made.is_set(), rereads=demand.rereads)
                except WorkerFailed as e:
                    pause = self._fail(str(e))
                except HasysError as e:
                    log.debug("cannot report facts: %s", e)
                except Exception as e:  # A file of any content must not crash the agent.
                    log.exception("cannot collect the facts for the comparison of nodes")
                    # The text of the error could quote a secret file, and every viewer sees the event.
                    pause = max(self._fail(type(e).__name__), REFRESH_SECONDS)
            demand.is_answered.set()

    async def report_now(self, rereads: bool) -> bool:
        """Carry out the step ``report_facts``. :meth:`run` does the work, so a timeout does not interrupt it."""
        demand = self._demand
        self.demand(rereads=rereads)
        await demand.is_answered.wait()
        return demand.is_complete

    def demand(self, *, rereads: bool) -> None:
        """Have the next report begin at once."""
        self._demand.rereads |= rereads
        self._demand.is_made.set()

    def _fail(self, cause: str) -> float:
        """Stop confirming the last facts, record the cause, and return the pause before the next attempt."""
        self._reports, self._inputs = {}, None
        return self._checks.fail(_CHECK, msg("comparison.stopped", t"the comparison of nodes has stopped: {cause}"))

    async def report(self, *, is_demanded: bool = False, rereads: bool = False) -> bool:
        """Collect the facts if anything has changed, and send what the leader lacks. Raise ``HasysError``.

        Return whether nothing is left to do. A report that a command has demanded neither needs nor uses CPU credit.
        """
        requirements = self._current_requirements()
        if not requirements:
            if self._digest_key:
                await run_abandonable(self._collector.close)
            self._checks.update(_CHECK)
            self._digest_key = b""
            self._reports, self._results, self._keys, self._sent, self._inputs = {}, {}, {}, {}, None
            return True
        if not self._digest_key:
            self._digest_key = (await self._exchange(api.ExchangeFactsRequest(node=self._node))).digest_key
        if rereads:
            self._inputs = None
            await self._collector.run(Collector.request_sweeps)
        # The response may name keys to examine, or request the facts again.
        for _ in range(MAX_DEMANDED_ROUNDS if is_demanded else 2):
            await self._collect(requirements, is_demanded)
            if not await self._send(is_demanded) and not (is_demanded and self._is_unfinished):
                return not self._is_unfinished
        return False

    def _current_requirements(self) -> dict[str, Requirements]:
        """Return the requirements of the groups that this node must report on."""
        groups = {
            name: group
            for name, group in self._cache.groups.items()
            if not group.metadata.owner and any(node.name == self._node for node in group.spec.nodes)
        }
        version = self._cache.spec_version, [(name, group.metadata.resource_version) for name, group in groups.items()]
        if version != self._requirements[0] or anyio.current_time() >= self._collected_at + REFRESH_SECONDS:
            found = {name: self._requirements_of(group) for name, group in groups.items()}
            is_compared = any(
                found[name].runs_programs or group.status.comparison.differences for name, group in groups.items()
            )
            self._requirements = version, found if is_compared else {}
        return self._requirements[1]

    def _requirements_of(self, group: pb.Group) -> Requirements:
        name = group.metadata.name
        name = instance_name(name, self._node) if group.spec.mode == pb.GroupSpec.Farm else name
        total = Requirements(cgroups=(f"{self._groups_cgroup}/{name}",))
        for _, resource in sorted(self._cache.resources(name).items()):
            kind = resource_kind(resource)
            if kind.mount_point is not None:
                total += Requirements(managed_paths=(kind.mount_point(resource),), shares_files=True)
            elif kind.claims is not None and (path := kind.claims(resource).get("path")):
                total += Requirements(managed_paths=(path,))
            if getattr(resource.spec, "promotable", False):  # The unpromoted instance listens on the same ports.
                replicas = f"{self._groups_cgroup.rpartition('/')[0]}/{REPLICAS_DIR}"
                total += Requirements(cgroups=(f"{replicas}/{name}/{resource.metadata.name}",), replicates_itself=True)
            total += implementation_of(resource).requirements(resource)
        for _, monitor in sorted(self._cache.monitors(name).items()):
            if monitor.spec.HasField("script") and not monitor.spec.nodes:  # Other nodes need not have that script.
                total += Requirements(helpers=(Invocation.of(monitor.spec.script),))
        # A group on a single node is not compared, but its paths are off limits for the other groups.
        return total if len(group.spec.nodes) > 1 else Requirements(managed_paths=total.managed_paths)

    async def _collect(self, requirements: Mapping[str, Requirements], is_demanded: bool) -> None:
        if self._cpu_credit < 0 and not is_demanded:
            return
        self._keys = {name: keys for name, keys in self._keys.items() if name in requirements}
        unit_groups = {unit: name for name, required in requirements.items() for unit in required.units}
        if len(databases := [name for name, required in requirements.items() if required.replicating_users]) == 1:
            unit_groups.setdefault(MANAGED_DATABASE, databases[0])
        data = {name: await self.describe_data(name) if self.describe_data else {} for name in requirements}
        requests = {
            name: GroupRequest(required, self._list_keys(name, data[name]), self._state_of(name, unit_groups))
            for name, required in requirements.items()
        }
        groups = [self._cache.groups[name] for name in requests if name in self._cache.groups]
        phases = [(group.status.assignment.epoch, group.status.phase) for group in groups]
        inputs = requests, data, self._digest_key, phases
        is_due = inputs != self._inputs or anyio.current_time() >= self._collected_at + REFRESH_SECONDS
        used, max_charge = self._collector.cpu_seconds, math.inf
        try:
            if is_due or await self._collector.run(Collector.has_changed):
                results = await self._collector.run(Collector.collect, requests, self._digest_key)
                results = {name: _add_data(result, data[name]) for name, result in results.items()}
                for name, result in results.items():
                    releases = (key for key in result.discovered if key.startswith(VERSION_KEY))
                    self.note_programs(name, [key.removeprefix(VERSION_KEY) for key in releases])
                was_unfinished = self._is_unfinished
                self._is_unfinished = await self._collector.run(Collector.is_unfinished)
                if was_unfinished or self._is_unfinished or results != self._results:
                    max_charge = MAX_CHANGE_CPU_SECONDS
                self._reports = await to_thread.run_sync(self._build_reports, results)
                self._inputs, self._collected_at = inputs, anyio.current_time()
                self._checks.update(_CHECK, await self._collector.run(Collector.describe_omissions))
        finally:
            if not is_demanded:
                self._cpu_credit -= min(self._collector.cpu_seconds - used, max_charge)

    def _list_keys(self, name: str, packages: Iterable[str]) -> tuple[str, ...]:
        keys = self._keys[name].keys if name in self._keys else ()
        return tuple(dict.fromkeys((*(f"package:{package}" for package in packages), *keys)))

    def _state_of(self, name: str, unit_groups: Mapping[str, str]) -> GroupState | None:
        group = self._cache.groups.get(name)
        if group is None or group.spec.mode == pb.GroupSpec.Farm:
            return None
        assignment, anchor = group.status.assignment, find_anchor(self._cache.groups, name)
        return GroupState(
            uid=group.metadata.uid or name,
            node=self._node,
            epoch=assignment.epoch,
            is_running=assignment.node == self._node and group.status.phase in ("Running", "Degraded"),
            local_paths=tuple(group.spec.local_paths),
            local_units=(
                *group.spec.local_units,
                *(unit for unit, other in unit_groups.items() if find_anchor(self._cache.groups, other) == anchor),
            ),
            linked_units=tuple(
                MANAGED_DATABASE if unit.startswith("postgresql") and unit not in unit_groups else unit
                for unit in get_linked_units(group)
                if unit not in group.spec.local_units
            ),
            unit_groups=unit_groups,
            job_cgroups=(f"system.slice/{slice_name(name)}",),
        )

    def _build_reports(self, results: Mapping[str, GroupResult]) -> dict[str, api.GroupFacts]:
        previous, self._results = self._results, results
        return {
            name: self._reports[name]
            if name in self._reports and previous.get(name) == result
            else _report(name, result)
            for name, result in self._results.items()
        }

    async def _send(self, is_demanded: bool) -> bool:
        """Exchange facts with the leader if that is due, and return whether the response calls for another round."""
        request, size = api.ExchangeFactsRequest(node=self._node), 0
        for name, report in self._reports.items():
            group = self._cache.groups.get(name)
            if group is None or not (report.facts or group.status.comparison.differences):
                continue
            if self._sent.get(name) == report.version:
                request.groups.add(group=name, version=report.version, unchanged=True)
            elif size < MAX_REQUEST_BYTES:
                request.groups.append(report)
                size += report.ByteSize()
            else:
                continue
            request.groups[-1].keys_version = self._keys[name].keys_version if name in self._keys else ""
        # Half of an interval is subtracted, because the checks do not fall exactly on the deadline.
        is_due = anyio.current_time() >= self._exchanged_at + EXCHANGE_SECONDS - CHECK_SECONDS / 2
        if not request.groups or not (size or is_due or is_demanded):
            return False
        response = await self._exchange(request)
        self._exchanged_at, self._digest_key = anyio.current_time(), response.digest_key
        self._sent = {report.group: report.version for report in request.groups}
        for keys in response.groups:
            if keys.resend:
                self._sent.pop(keys.group, None)
            else:
                self._keys[keys.group] = keys
        # If its write conflicts with another, the leader stores the comparison only in the next exchange.
        return bool(response.groups) or (is_demanded and size > 0)


def _add_data(result: GroupResult, packages: _PackageAttributes) -> GroupResult:
    """Have the packages that the data knows compared, even if nothing else leads to them."""
    facts, discovered = dict(result.facts), dict(result.discovered)
    for name, attributes in packages.items():
        if (fact := facts.get(key := f"package:{name}")) and fact.attributes:
            facts[key] = replace(fact, attributes={**fact.attributes, **attributes})
            discovered.setdefault(key, False)
    return replace(result, facts=facts, discovered=discovered)


def _report(group: str, result: GroupResult) -> api.GroupFacts:
    facts = {key: pb.Fact(attributes=fact.attributes, settings=fact.settings) for key, fact in result.facts.items()}
    report = api.GroupFacts(group=group, facts=facts, discovered=result.discovered)
    report.version = sha256(report.SerializeToString(deterministic=True)).hexdigest()[:16]
    return report
