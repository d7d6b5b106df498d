"""Give a Standby the package versions, holds and pins of the Active."""

import math
from collections.abc import Iterator, Mapping
from contextlib import suppress

import anyio

from hasys.api.schema import differences
from hasys.config import NodeConfig
from hasys.model.difference_rules import MINIMUM
from hasys.model.package_versions import compare_versions
from hasys.reconciler.cluster.in_memory_object_cache import ObjectCache
from hasys.reconciler.groups.supervision import is_in_maintenance
from hasys.reconciler.upgrades import requests
from hasys.reconciler.upgrades.gate import PackageGate
from hasys.reconciler.upgrades.requests import Request, Restriction
from hasys.resources.systemd_unit.upgrades import notes
from hasys.resources.systemd_unit.upgrades.scripts import Wrappers
from hasys.util.async_commands import run_abandonable
from hasys.util.package_holds import PackageHolds
from hasys.v1 import objects_pb2 as pb

CHECK_SECONDS = 5.0
VERSION_CHECK_SECONDS = 120.0
"""Two checks in a row must find an upgrade. An administrator who goes on to the Standby then finds apt unlocked."""
RETRY_SECONDS = 3600.0
_PREFIX = "package:"
_Attributes = Mapping[str, str]


class PackageFollower:
    """Watches the groups of this node. It never changes the packages of an Active."""

    def __init__(self, config: NodeConfig, cache: ObjectCache, gate: PackageGate) -> None:
        self._node, self._cache, self._gate = config.name, cache, gate
        self._holds, self._wrappers = PackageHolds(config.run_dir), Wrappers(config.run_dir)
        self._data_dir = config.data_dir
        self._lost_holds: dict[str, str] = {}
        """For each group whose holds were checked, why they could not be restored."""
        self._lagging: dict[str, Mapping[str, str]] = {}
        self._attempts: dict[tuple[str, str], tuple[Request, float]] = {}
        """For each group and action, the latest request if it may still be needed, and its time."""

    async def run(self) -> None:
        """Follow until cancelled."""
        due = anyio.current_time() + VERSION_CHECK_SECONDS
        while True:
            await anyio.sleep(CHECK_SECONDS)
            if self._wrappers.is_open() and self._holds.age() is None:  # dpkg was killed.
                with suppress(OSError):
                    await run_abandonable(self._wrappers.close)
            if is_due := anyio.current_time() >= due:
                due = anyio.current_time() + VERSION_CHECK_SECONDS
            for name in list(self._cache.groups):
                await self._check(name, checks_versions=is_due)

    async def _check(self, name: str, *, checks_versions: bool) -> None:
        group = self._cache.groups.get(name, pb.Group())
        await self._gate.retract(name)
        if is_in_maintenance(self._cache, name, self._node):
            return
        await self._gate.resume(name)
        if checks_versions or name not in self._lost_holds:
            await self._restore_holds(name)
        if self._cache.stale or not (checks_versions or group.status.comparison.differences):
            return
        if group.status.assignment.node == self._node:
            # The missing migration may be the reason why the group is Degraded.
            is_started = group.status.phase in ("Running", "Degraded")
            if checks_versions and is_started and (scope := self._gate.find_scope(name)):
                await self._gate.check_running(scope)
        elif group.spec.mode != pb.GroupSpec.Farm and self._holds.age() is None:
            await self._send(Request(requests.RESTRICT, name, restrictions=find_restrictions(group, self._node)))
            if checks_versions:
                await self._follow(group)

    async def _restore_holds(self, name: str) -> None:
        """Restore the holds that an installation has ended, if its job has failed to or was interrupted."""
        if self._gate.is_starting(name) or self._gate.find_package_manager():
            return
        problem, uid = "", self._cache.groups.get(name, pb.Group()).metadata.uid or name
        with suppress(OSError):
            if notes.read(self._data_dir, uid).lifted_holds:
                problem = (await self._gate.request(Request(requests.HOLD, name))).problem
        if problem not in ("", self._lost_holds.get(name)):
            self._gate.report("PackageUpdateFailed", name, problem)
        self._lost_holds[name] = problem

    async def _follow(self, group: pb.Group) -> None:
        name, node = group.metadata.name, self._cache.nodes.get(self._node, pb.Node())
        previous = self._lagging.pop(name, {})
        # A drained node is being worked on. A version that does not run well must not spread.
        if group.status.phase != "Running" or node.status.state != "Ready":
            return
        gap = await self._gate.measure(scope) if (scope := self._gate.find_scope(name)) else None
        # The notes of a Standby that cannot read the record may be outdated, so the comparison must agree.
        theirs = {package: active["version"] for package, _, active, _ in _list_differences(group, self._node)}
        rejected = dict(gap.rejected.items() & theirs.items()) if gap else {}
        await self._send(Request(requests.REVERT, name, versions=rejected))
        accepted = {item.key for item in differences.evaluate(group) if item.node == self._node and item.acceptance}
        # The comparison also has libraries and interpreters, which a group that runs here may use.
        is_idle = all(other.status.assignment.node != self._node for other in self._cache.groups.values())
        wanted = (find_upgrades(group, self._node) if is_idle else {}) | (gap.lagging if gap else {})
        wanted = {package: version for package, version in wanted.items() if f"{_PREFIX}{package}" not in accepted}
        for package, restriction in find_restrictions(group, self._node).items():
            if restriction.own_pins not in ("", restriction.pins):  # An explicit version would override these pins.
                wanted.pop(package, None)
        self._lagging[name] = wanted
        if wanted == previous:
            await self._send(Request(requests.FOLLOW, name, versions=wanted))

    async def _send(self, request: Request) -> None:
        key = request.group, request.action
        last, sent_at = self._attempts.get(key, (None, -math.inf))
        if not (request.versions or request.restrictions):
            self._attempts.pop(key, None)
        elif request != last or anyio.current_time() >= sent_at + RETRY_SECONDS:
            self._attempts[key] = request, anyio.current_time()
            if (problem := (await self._gate.request(request)).problem) and request != last:
                self._gate.report("PackageUpdateFailed", request.group, problem)


def find_upgrades(group: pb.Group, node: str) -> dict[str, str]:
    """Return the versions of the Active for those of the service's own packages that are older or unfinished here."""
    return {
        name: active["version"]
        for name, is_required, active, own in _list_differences(group, node)
        if is_required and "state" not in active
        if compare_versions(own["version"], active["version"]) < ("state" in own)
    }


def find_restrictions(group: pb.Group, node: str) -> dict[str, Restriction]:
    """Return the packages whose hold or pins differ from those on the Active."""
    return {
        name: Restriction("hold" in active, active.get("pins", ""), own.get("pins", ""))
        for name, _, active, own in _list_differences(group, node)
        if any(active.get(attribute) != own.get(attribute) for attribute in ("hold", "pins"))
    }


def _list_differences(group: pb.Group, node: str) -> Iterator[tuple[str, bool, _Attributes, _Attributes]]:
    """Yield the packages that both nodes have, unless their difference was accepted."""
    active = group.status.assignment.node
    stored = {item.key: item for item in group.status.comparison.differences if item.key.startswith(_PREFIX)}
    for item in differences.evaluate(group) if stored else ():
        if item.node == node and item.key in stored and not item.acceptance and active in stored[item.key].nodes:
            theirs, own = (dict(stored[item.key].nodes[name].attributes) for name in (active, node))
            if "version" in theirs and "version" in own:
                yield item.key.removeprefix(_PREFIX), stored[item.key].required or MINIMUM in theirs, theirs, own
