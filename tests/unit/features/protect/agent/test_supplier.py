"""Test when the agent offers, fetches, installs and discards a copy of newer software."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from copy import deepcopy
from pathlib import Path
from types import SimpleNamespace

import anyio
import pytest

from hasys.api.schema import kinds
from hasys.api.server import difference_updates
from hasys.features.protect.agent.copies import DISCARD, FETCH, INSTALL, OFFER, Index, find_lag, list_lags
from hasys.features.protect.agent.supplier import DISCARD_SECONDS, QUIET_FAILURE_SECONDS, ReleaseSupplier
from hasys.reconciler.cluster.in_memory_object_cache import ObjectCache, WatchBatch
from hasys.reconciler.upgrades import requests
from hasys.reconciler.upgrades.requests import Outcome, Request
from hasys.util.offers import LIFETIME_SECONDS
from hasys.v1 import objects_pb2 as pb
from tests.support.messages import has_message

pytestmark = pytest.mark.anyio

NEEDED = {"shop.service": "2.0"}


class Node(ReleaseSupplier):
    """The supplier of a node of the group ``app``, which runs on n1. Its jobs take a second."""

    def __init__(self, name: str, tasks) -> None:
        self.cache, self.problem = ObjectCache(), ""
        self.actions: list[str] = []
        self.events: list[str] = []
        self.disk: dict[str, Index | None] = {}
        self.offers: set[str] = set()
        self.stored: pb.Group | None = None
        """The status that the jobs see, if it is outdated."""
        self.group = pb.Group(metadata=pb.Metadata(name="app", uid="1"))
        self.group.spec.nodes.extend([pb.GroupNode(name="n1"), pb.GroupNode(name="n2")])
        self.group.status.assignment.node, self.group.status.phase = "n1", "Running"
        reporter = self.reporter = SimpleNamespace(record_event=lambda reason, *_: self.events.append(reason))
        config = SimpleNamespace(data_dir=Path("/data"))
        agent = SimpleNamespace(cache=self.cache, node=name, reporter=reporter, tasks=tasks, config=config)
        self.listeners = agent.cache_listeners = []
        super().__init__(agent)
        self.compare("2.0", "1.0")

    def compare(self, active: str, standby: str) -> None:
        del self.group.status.comparison.differences[:]
        facts = {"n1": pb.Fact(attributes={"version": active}), "n2": pb.Fact(attributes={"version": standby})}
        if active != standby:
            self.group.status.comparison.differences.add(key="version:shop.service", required=True, nodes=facts)
        self.update()

    def update(self) -> None:
        unit = pb.SystemdUnit(metadata=pb.Metadata(name="shop", group="app"))
        directory = pb.ReplicatedDirectory(metadata=pb.Metadata(name="data", group="app"))
        self.cache.apply(WatchBatch([(kinds.wrap(obj), False) for obj in (self.group, unit, directory)], synced=True))
        for listener in self.listeners:
            listener()

    async def _load(self) -> None:
        self._copies, self._offers = dict(self.disk), set(self.offers)

    async def run_job(self, config: object, request: Request, *_: object) -> Outcome:
        self.actions.append(request.action)
        await anyio.sleep(1)
        if self.problem:
            return Outcome(problem=self.problem)
        if request.action == FETCH:
            self.disk["app"] = Index(find_lag(self.stored or self.group, "n2"), is_newer=True)
        elif request.action == OFFER:
            lags = list_lags(self.stored or self.group) if self.group.status.assignment.node == self._node else {}
            self.offers = {lag.offer for lag in lags.values()}
        else:
            self.disk = {"app": None} if request.action == INSTALL else {}
        return Outcome(("shop.service 2.0",) * (request.action in (FETCH, INSTALL)))


@asynccontextmanager
async def running(name: str, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Node]:
    async with anyio.create_task_group() as tasks:
        node = Node(name, tasks)
        monkeypatch.setattr(requests, "run_job", node.run_job)
        tasks.start_soon(node.run)
        yield node
        tasks.cancel_scope.cancel()


async def test_active_offers_each_release_once_and_withdraws_it(monkeypatch: pytest.MonkeyPatch) -> None:
    async with running("n1", monkeypatch) as node:
        for count, versions in enumerate([("2.0", "1.0"), ("3.0", "1.0"), ("3.0", "3.0")], 1):
            node.compare(*versions)
            await anyio.sleep(300)
            assert node.actions == [OFFER] * count


async def test_offer_is_repeated_if_its_job_saw_an_older_status(monkeypatch: pytest.MonkeyPatch) -> None:
    async with running("n1", monkeypatch) as node:
        node.stored = deepcopy(node.group)
        node.compare("3.0", "1.0")
        await anyio.sleep(10)
        node.stored = None
        await anyio.sleep(60)
        assert node.offers == {find_lag(node.group, "n2").offer}


async def test_job_without_effect_is_repeated_ever_more_rarely(monkeypatch: pytest.MonkeyPatch) -> None:
    async with running("n2", monkeypatch) as node:
        node.stored = deepcopy(node.group)
        node.compare("3.0", "1.0")
        await anyio.sleep(600)
        assert len(node.actions) < 20


async def test_offer_of_a_former_agent_is_withdrawn(monkeypatch: pytest.MonkeyPatch) -> None:
    async with running("n1", monkeypatch) as node:
        node.offers = {find_lag(node.group, "n2").offer}
        node.compare("2.0", "2.0")
        await node.resume()
        await anyio.sleep(300)
        assert (node.actions, node.offers) == ([OFFER], set())


@pytest.mark.slow
async def test_offer_is_renewed_before_it_ends(monkeypatch: pytest.MonkeyPatch) -> None:
    async with running("n1", monkeypatch) as node:
        await anyio.sleep(LIFETIME_SECONDS * 0.6)
        assert node.actions == [OFFER, OFFER]


@pytest.mark.parametrize("name", ["n1", "n2"])
@pytest.mark.parametrize("case", ["newer", "accepted", "failed"])
async def test_nothing_is_copied_without_need(name: str, case: str, monkeypatch: pytest.MonkeyPatch) -> None:
    async with running(name, monkeypatch) as node:
        if case == "newer":
            node.compare("2.0", "3.0")
        elif case == "accepted":
            difference_updates.set_acceptances(node.group, ["version:shop.service"], pb.DifferenceAcceptance())
        else:
            node.group.status.phase = "Failed"
        node.update()
        await anyio.sleep(300)
        assert node.actions == []


async def test_standby_keeps_its_copy_until_the_group_runs_without_needing_it(monkeypatch: pytest.MonkeyPatch) -> None:
    async with running("n2", monkeypatch) as node:
        await anyio.sleep(300)
        assert (node.actions, node.events) == ([FETCH], ["ReleaseCopied"])
        node.group.status.assignment.node, node.group.status.phase = "n2", "Starting"
        node.update()
        await anyio.sleep(3 * DISCARD_SECONDS)
        assert (node.has("app", NEEDED), node.has("app", {"shop.service": "3.0"})) == (True, False)
        assert not await node.install("app", NEEDED)
        assert not node.has("app", NEEDED)
        node.group.status.phase = "Running"
        node.update()
        await anyio.sleep(3 * DISCARD_SECONDS)
        assert (node.actions, node.events[1:]) == ([FETCH, INSTALL, DISCARD], ["PackagesUpdated"])


@pytest.mark.parametrize("has_run", [False, True])
async def test_untried_release_is_not_installed_after_a_failure(has_run: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    async with running("n2", monkeypatch) as node:
        node.disk["app"] = Index(find_lag(node.group, "n2"), has_run)
        await node.resume()
        node.group.status.failures["n1"].SetInParent()
        node.update()
        assert node.has("app", NEEDED) == has_run
        node.group.status.failures["n1"].refused = True
        node.update()
        assert node.has("app", NEEDED)


async def test_only_a_lasting_failure_to_copy_is_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    async with running("n2", monkeypatch) as node:
        node.problem = "the offer has ended"
        await anyio.sleep(QUIET_FAILURE_SECONDS)
        assert node.events == []
        await anyio.sleep(4 * QUIET_FAILURE_SECONDS)
        assert node.events == ["PackageUpdateFailed"]
        assert len(node.actions) < 20


async def test_unfinished_installation_prevents_the_start_and_is_repeated(monkeypatch: pytest.MonkeyPatch) -> None:
    async with running("n2", monkeypatch) as node:
        node.disk["app"], node.problem = Index(find_lag(node.group, "n2"), quarantined="1"), "disk full"
        node.compare("2.0", "2.0")
        await node.resume()
        assert has_message(await node.install("app", {}), "release_copy.unfinished")
        await anyio.sleep(3 * DISCARD_SECONDS)
        assert set(node.actions) == {INSTALL}
        node.problem = ""
        await anyio.sleep(300)
        assert not node.is_unfinished("app")


async def test_cancelled_installation_is_unfinished_until_a_job_has_waited_for_it(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async with running("n2", monkeypatch) as node:
        await anyio.sleep(60)
        with anyio.move_on_after(0.5):
            await node.install("app", NEEDED)
        assert node.is_unfinished("app")
        node.compare("2.0", "2.0")
        await anyio.sleep(5)
        assert (node.actions, node.is_unfinished("app")) == ([FETCH, INSTALL, INSTALL], False)


@pytest.mark.parametrize(
    ("key", "is_code"), [("program:/opt/a", True), ("file:/opt/a.py", True), ("file:/etc/a", False)]
)
def test_single_file_of_code_is_copied_too(key: str, is_code: bool) -> None:
    node = Node("n2", None)
    node.compare("1.0", "1.0")
    facts = {name: pb.Fact(attributes={"content": name, "portable": name}) for name in ("n1", "n2")}
    node.group.status.comparison.differences.add(key=key, required=True, nodes=facts)
    assert bool(find_lag(node.group, "n2")) == is_code


@pytest.mark.parametrize("is_taken_back", [False, True])
async def test_code_without_a_version_is_offered_to_the_start(
    is_taken_back: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with running("n2", monkeypatch) as node:
        node.compare("1.0", "1.0")
        facts = {name: pb.Fact(attributes={"value": name}) for name in ("n1", "n2")}
        node.group.status.comparison.differences.add(key="software:/opt/shop", required=True, nodes=facts)
        node.update()
        await anyio.sleep(60)
        if is_taken_back:
            node.compare("1.0", "1.0")
        await anyio.sleep(5)
        node.group.status.assignment.node = "n2"
        node.update()
        await anyio.sleep(5)
        assert node.has("app", {}) != is_taken_back


async def test_other_release_is_installed_only_on_demand(monkeypatch: pytest.MonkeyPatch) -> None:
    async with running("n2", monkeypatch) as node:
        facts = {name: pb.Fact(attributes={"value": name}) for name in ("n1", "n2")}
        node.group.status.comparison.differences.add(key="software:/opt/shop", required=True, nodes=facts)
        node.update()
        await anyio.sleep(60)
        assert (node.has("app", NEEDED), node.has("app", {})) == (True, False)


@pytest.mark.parametrize("is_accepted", [False, True])
async def test_decision_just_before_the_takeover_prevails_over_the_copy(
    is_accepted: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with running("n2", monkeypatch) as node:
        node.compare("1.0", "1.0")
        facts = {name: pb.Fact(attributes={"value": name}) for name in ("n1", "n2")}
        node.group.status.comparison.differences.add(key="software:/opt/shop", required=True, nodes=facts)
        node.update()
        await anyio.sleep(60)
        assert node.has("app", {})
        if is_accepted:
            difference_updates.set_acceptances(node.group, ["software:/opt/shop"], pb.DifferenceAcceptance())
        else:
            node.group.spec.local_paths.append("/opt/shop/generated")
        node.group.status.assignment.node, node.group.status.phase = "n2", "Starting"
        node.update()
        assert not node.has("app", {})


@pytest.mark.parametrize(("name", "action"), [("n1", OFFER), ("n2", FETCH)])
async def test_copy_begins_as_soon_as_the_comparison_shows_a_release(
    name: str, action: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with running(name, monkeypatch) as node:
        node.compare("1.0", "1.0")
        await anyio.sleep(60.1)
        node.compare("2.0", "1.0")
        await anyio.sleep(1)
        assert node.actions == [action]


async def test_lacking_packages_are_not_reported_as_a_failure_of_the_copy(monkeypatch: pytest.MonkeyPatch) -> None:
    async def run_job(*_: object) -> Outcome:
        return Outcome(("installed shop.service 2.0",), "packages are lacking")

    async with running("n2", monkeypatch) as node:
        await anyio.sleep(60)
        causes = dict[str, str]()
        node.reporter.record_event = lambda reason, *details: causes.update({reason: details[-1]})
        monkeypatch.setattr(requests, "run_job", run_job)
        assert not await node.install("app", NEEDED)
        assert causes["PackageUpdateFailed"] == "packages are lacking"
