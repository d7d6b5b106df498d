"""Test how the leader compares the facts of nodes, stores their differences and records acceptances."""

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest

from hasys.api.client.caller_certificate_identity import ADMIN, NODE, Caller
from hasys.api.schema.errors import Denied
from hasys.api.schema.kinds import Ref
from hasys.api.server.call_context import CallContext, committed_version_or_raise
from hasys.api.server.difference_updates import MAX_DIFFERENCE_BYTES
from hasys.api.server.differences_service import (
    JOB_ALERT_DELAY_SECONDS,
    OVERDUE_SECONDS,
    REPORT_LIFETIME_SECONDS,
    DifferencesService,
)
from hasys.api.server.shared_config_differences import SETTLE_SECONDS
from hasys.model.errors import NotFound, Refused
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from hasys.v1 import store_pb2
from tests.support.messages import has_message
from tests.support.store.builders import CommandLog, group

pytestmark = pytest.mark.anyio

KEY = "file:/etc/app.conf"
BY_ADMIN = CallContext(Caller(ADMIN, "admin"), None)


def file(content: str, **settings: str) -> pb.Fact:
    return pb.Fact(attributes={"type": "file", "content": content}, settings=settings)


class Leader:
    """The service on a state machine in which n1 runs the group ``web``."""

    name = "n1"
    since, has_manual_standby = 0.0, False

    def __init__(self, directory: Path, *, farm: bool = False) -> None:
        self.log, self.now, self._secret = CommandLog(), 0.0, directory / "lease.secret"
        self._secret.write_text("ab" * 32)
        self.returned_at: dict[str, float] = {}
        cluster = pb.Object()
        cluster.cluster.metadata.name = "shop"
        self.log.must_put(cluster, group("web", farm=farm))
        self.log.assign(node="n1", epoch=1)
        self.elect_new_leader()

    def elect_new_leader(self) -> None:
        writer: Any = self
        self.service = DifferencesService(self.log.machine, writer, self._secret, lambda: self.now, self.get_view)

    async def write(self, call: CallContext, mutations: Sequence[store_pb2.Mutation], *, part: int = 0) -> int:
        return committed_version_or_raise(self.log.apply(*mutations).SerializeToString())

    async def report(
        self, node: str, facts: Mapping[str, pb.Fact], discovered: Mapping[str, bool] | None = None
    ) -> api.ExchangeFactsResponse:
        discovered = dict.fromkeys(facts, True) if discovered is None else discovered
        report = api.GroupFacts(group="web", version=repr((facts, discovered)), facts=facts, discovered=discovered)
        request = api.ExchangeFactsRequest(node=node, groups=[report])
        return await self.service.exchange(request, CallContext(Caller(NODE, node), None))

    async def accept(self, keys: Mapping[str, str], *, revoke: bool = False) -> None:
        await self.service.accept(api.AcceptDifferencesRequest(group="web", keys=keys, revoke=revoke), BY_ADMIN)

    async def get(self) -> api.DifferencesResponse:
        return await self.service.get(api.GetDifferencesRequest(group="web"), BY_ADMIN)

    async def rows(self) -> list[tuple[str, str, str]]:
        return [(d.key, d.node, "Accepted" if d.accepted else d.severity) for d in (await self.get()).differences]

    def status(self, revision: int | None = None) -> api.GroupView:
        view = api.GroupView(name="web", redundant=True, nodes={"n1": "Active", "n2": "Standby"})
        self.service.complete_status(view, self.log.machine.revision if revision is None else revision)
        return view

    def uncompared(self, revision: int | None = None) -> list[str]:
        return list(self.status(revision).uncompared)

    def get_view(self) -> Any:
        web = Mock(find_candidate=lambda node: Mock(takeover=node == "n1" or not self.has_manual_standby))
        nodes = {name: Mock(seen=Mock(state_since=self.returned_at.get(name))) for name in ("n1", "n2")}
        return Mock(now=self.now, leader_since=self.since, groups={"web": web}, nodes=nodes)

    def add_program(self) -> None:
        self.log.must_put(pb.Object(systemd_unit={"metadata": {"name": "app", "group": "web"}}))

    def events(self) -> list[str]:
        return [obj.event.reason for obj in self.log.machine.list("Event")]


@pytest.fixture
def leader(tmp_path: Path) -> Leader:
    return Leader(tmp_path)


async def differ(leader: Leader) -> None:
    await leader.report("n1", {KEY: file("a", port="1", user="app")})
    await leader.report("n2", {KEY: file("b", port="2", user="app")})


async def test_identical_nodes_cause_no_write(leader: Leader) -> None:
    index = leader.log.index
    for node in ("n1", "n2"):
        await leader.report(node, {KEY: file("a")})
    response = await leader.get()
    assert (leader.log.index, list(response.differences), response.compared, response.unreported) == (index, [], 1, [])


async def test_key_is_compared_only_after_the_other_node_has_examined_it(leader: Leader) -> None:
    await leader.report("n1", {KEY: file("a")})
    assert (await leader.report("n2", {})).groups[0].keys == [KEY]
    assert await leader.rows() == []
    await leader.report("n2", {KEY: pb.Fact()}, discovered={})
    assert await leader.rows() == [(KEY, "n2", "Breaking")]


async def test_standby_is_uncompared_until_it_has_examined_the_keys_of_the_active(leader: Leader) -> None:
    leader.add_program()
    assert leader.uncompared() == ["n2"]
    await leader.report("n2", {})
    assert leader.uncompared() == ["n2"]
    await leader.report("n1", {KEY: file("a")})
    assert leader.uncompared() == ["n2"]
    await leader.report("n2", {KEY: file("a")}, discovered={})
    assert leader.uncompared() == []


async def test_status_from_before_a_difference_was_stored_shows_the_standby_as_uncompared(leader: Leader) -> None:
    leader.add_program()
    revision = leader.log.machine.revision
    await differ(leader)
    assert (leader.uncompared(revision), leader.uncompared()) == (["n2"], [])


async def test_no_comparison_is_pending_without_a_program(leader: Leader) -> None:
    assert leader.uncompared() == []


async def test_one_event_announces_a_difference_and_one_its_end(leader: Leader) -> None:
    await differ(leader)
    await leader.report("n2", {KEY: file("c")})
    await leader.report("n2", {KEY: file("a")})
    assert leader.events() == ["StandbyDiffers", "StandbyMatches"]
    assert not leader.log.stored(Ref("Group", "", "web")).group.status.HasField("comparison")


async def test_difference_outlives_the_active_and_the_leader_until_the_survivor_is_repaired(leader: Leader) -> None:
    await differ(leader)
    leader.elect_new_leader()
    leader.log.assign(node="n2", epoch=2)
    assert (await leader.report("n2", {})).groups[0].keys == [KEY]
    await leader.report("n2", {KEY: file("b", port="2", user="app")}, discovered={})
    response = await leader.get()
    assert [(item.node, item.message) for item in response.differences] == [("n1", "port 1 on n1, 2 on n2")]
    assert response.unreported == ["n1"]
    await leader.report("n2", {KEY: file("a", port="1", user="app")}, discovered={})
    assert await leader.rows() == []


async def test_leader_requests_facts_that_it_lacks_or_that_have_expired(leader: Leader) -> None:
    async def confirm(version: str) -> bool:
        report = api.GroupFacts(group="web", version=version, unchanged=True)
        response = await leader.service.exchange(api.ExchangeFactsRequest(node="n1", groups=[report]), BY_ADMIN)
        return any(keys.resend for keys in response.groups)

    await leader.report("n1", {})
    assert (await confirm("({}, {})"), await confirm("other")) == (False, True)
    leader.now += REPORT_LIFETIME_SECONDS + 1
    assert await confirm("({}, {})")


async def test_severity_follows_a_move(leader: Leader) -> None:
    await leader.report("n1", {"package:db": pb.Fact(attributes={"version": "1.0"})})
    newer = {"package:db": pb.Fact(attributes={"version": "1.1"})}
    await leader.report("n2", newer)
    assert (await leader.rows(), leader.events()) == ([("package:db", "n2", "Notable")], [])
    leader.log.assign(node="n2", epoch=2)
    await leader.report("n2", newer)
    assert (await leader.rows(), leader.events()) == ([("package:db", "n1", "Breaking")], ["StandbyDiffers"])


async def test_acceptance_survives_a_move_but_not_a_change(leader: Leader) -> None:
    await differ(leader)
    await leader.accept({KEY: ""})
    leader.log.assign(node="n2", epoch=2)
    assert await leader.rows() == [(KEY, "n1", "Accepted")]
    await leader.report("n1", {KEY: file("c")})
    assert await leader.rows() == [(KEY, "n1", "Breaking")]
    assert leader.events() == ["StandbyDiffers", "DifferenceAccepted", "StandbyMatches", "StandbyDiffers"]


async def test_revoked_difference_counts_again(leader: Leader) -> None:
    await differ(leader)
    await leader.accept({KEY: ""})
    for _ in range(2):
        await leader.accept({KEY: ""}, revoke=True)
    assert (await leader.rows(), leader.events().count("AcceptanceRevoked")) == ([(KEY, "n2", "Breaking")], 1)


async def test_acceptance_of_an_unknown_or_changed_difference_is_refused(leader: Leader) -> None:
    await differ(leader)
    seen = (await leader.get()).differences[0].fingerprint
    await leader.report("n2", {KEY: file("c")})
    with pytest.raises(Refused):
        await leader.accept({KEY: seen})
    with pytest.raises(NotFound):
        await leader.accept({KEY: "", "file:/etc/typo.conf": ""})
    assert await leader.rows() == [(KEY, "n2", "Breaking")]


async def test_difference_ends_when_its_node_leaves_the_group(leader: Leader) -> None:
    await differ(leader)
    leader.log.must_put(group("web", "n1", "n3"))
    assert await leader.rows() == []
    await leader.report("n2", {KEY: file("b")})
    await leader.report("n1", {KEY: file("a")})
    assert leader.events()[-1] == "StandbyMatches"


async def test_size_limit_drops_notable_differences_first(leader: Leader) -> None:
    discovered = {f"file:/etc/a/{number}": False for number in range(1000)} | {"file:/etc/z": True}
    for node in ("n1", "n2"):
        await leader.report(node, dict.fromkeys(discovered, file(node)), discovered)
    response = await leader.get()
    assert (response.differences[0].key, len(response.differences) + response.omitted) == ("file:/etc/z", 1001)
    assert leader.log.stored(Ref("Group", "", "web")).ByteSize() < 1.1 * MAX_DIFFERENCE_BYTES


async def test_differences_in_a_farm_are_notable(tmp_path: Path) -> None:
    leader = Leader(tmp_path, farm=True)
    await differ(leader)
    assert await leader.rows() == [(KEY, "n2", "Notable")]


async def test_node_can_neither_report_for_another_node_nor_accept(leader: Leader) -> None:
    by_node = CallContext(Caller(NODE, "n2"), None)
    with pytest.raises(Denied):
        await leader.service.exchange(api.ExchangeFactsRequest(node="n1"), by_node)
    with pytest.raises(Denied):
        await leader.service.accept(api.AcceptDifferencesRequest(group="web"), by_node)


@pytest.mark.parametrize("is_shared", [True, False])
async def test_edit_of_a_shared_postgresql_file_is_a_difference_only_if_it_lasts(
    leader: Leader, is_shared: bool
) -> None:
    database = pb.PostgreSQL(spec=pb.PostgreSQLSpec(cluster="15/main", shared_config=is_shared))
    database.metadata.name, database.metadata.group = "db", "web"
    leader.log.must_put(pb.Object(postgresql=database))
    key = "file:/etc/postgresql/15/main/pg_hba.conf"
    for node, content in (("n2", "a"), ("n1", "b"), ("n2", "b")):
        await leader.report(node, {key: file(content)})
    assert leader.events() == ([] if is_shared else ["StandbyDiffers", "StandbyMatches"])
    for _ in range(2):
        leader.now += SETTLE_SECONDS
        await leader.report("n1", {key: file("c")})
    assert await leader.rows() == [(key, "n2", "Breaking")]


JOB = {"job:dump.timer": pb.Fact(attributes={"content": "a"}), "unit:dump.timer": file("a")}
NO_JOB = dict.fromkeys(JOB, pb.Fact())


@pytest.mark.parametrize("is_copied", [True, False])
async def test_missing_job_counts_at_once_but_is_announced_only_if_it_lasts(leader: Leader, is_copied: bool) -> None:
    await leader.report("n1", JOB)
    await leader.report("n2", NO_JOB)
    assert (sorted(await leader.rows()), leader.events()) == ([(key, "n2", "Breaking") for key in JOB], [])
    for _ in range(3):
        leader.now += JOB_ALERT_DELAY_SECONDS / 2
        await leader.report("n1", JOB)
        await leader.report("n2", JOB if is_copied else NO_JOB)
    assert leader.events() == ([] if is_copied else ["StandbyDiffers"])


async def test_missing_job_does_not_delay_the_alert_for_a_file(leader: Leader) -> None:
    await leader.report("n1", {**JOB, KEY: file("a")})
    await leader.report("n2", {**NO_JOB, KEY: file("b")})
    await leader.report("n2", {**NO_JOB, KEY: file("a")})
    assert leader.events() == ["StandbyDiffers"]


async def match(leader: Leader, *nodes: str) -> None:
    for node in nodes:
        await leader.report(node, {KEY: file("a")})


@pytest.mark.parametrize(("silent", "other"), [("n1", "n2"), ("n2", "n1")])
async def test_silent_node_makes_the_comparison_pending_and_later_ends_the_redundancy(
    leader: Leader, silent: str, other: str
) -> None:
    await match(leader, "n1", "n2")
    leader.now = OVERDUE_SECONDS - 1
    await match(leader, other)
    view = leader.status()
    assert (view.redundant, view.uncompared, (await leader.get()).unreported) == (True, ["n2"], [silent])
    leader.now += 2
    view = leader.status()
    assert (view.redundant, view.only_differences, view.uncompared) == (False, True, [])
    assert has_message(view.alone, "api.comparison_overdue", names=silent)
    await match(leader, silent)
    view = leader.status()
    assert (view.redundant, view.uncompared) == (True, [])
    leader.now += REPORT_LIFETIME_SECONDS + 1
    await match(leader, other)
    assert leader.status().redundant


async def test_node_that_returns_with_the_same_facts_is_compared_again(leader: Leader) -> None:
    await match(leader, "n1", "n2")
    for node in ("n1", "n2"):
        leader.now += REPORT_LIFETIME_SECONDS - 1
        await match(leader, node)
    assert leader.uncompared() == []


async def test_standby_that_never_finishes_the_keys_of_the_active_is_not_called_equal(leader: Leader) -> None:
    for now in (0, OVERDUE_SECONDS + 1):
        leader.now = now
        await match(leader, "n1")
        await leader.report("n2", {})
        assert (await leader.get()).unreported == ["n2"]
    assert not leader.status().redundant


async def test_leader_does_not_count_the_time_in_which_another_member_got_the_reports(leader: Leader) -> None:
    leader.add_program()
    await match(leader, "n1", "n2")
    leader.now = leader.since = 2 * OVERDUE_SECONDS
    assert leader.status().redundant
    leader.now += OVERDUE_SECONDS + 1
    assert not leader.status().redundant


@pytest.mark.parametrize(("farm", "manual"), [(True, False), (False, True)])
async def test_node_whose_differences_would_not_count_may_stay_uncompared(
    tmp_path: Path, farm: bool, manual: bool
) -> None:
    leader = Leader(tmp_path, farm=farm)
    leader.has_manual_standby = manual
    for now in (0, OVERDUE_SECONDS + 1):
        leader.now = now
        await match(leader, "n1")
    assert leader.status().redundant


@pytest.mark.parametrize(("returning", "other"), [("n1", "n2"), ("n2", "n1")])
async def test_node_that_returns_from_a_long_outage_has_time_to_report(
    leader: Leader, returning: str, other: str
) -> None:
    await match(leader, "n1", "n2")
    leader.now = 2 * OVERDUE_SECONDS
    leader.returned_at = {returning: leader.now}
    await match(leader, other)
    view = leader.status()
    assert (view.redundant, view.uncompared) == (True, ["n2"])
    leader.now += OVERDUE_SECONDS + 1
    await match(leader, other)
    assert has_message(leader.status().alone, "api.comparison_overdue", names=returning)
