"""The verdict with which ``hasys protect`` ends."""

from unittest.mock import AsyncMock, Mock

import pytest

from hasys.api.schema.prose_fields import set_prose
from hasys.features.protect.workflow.procedures.verification import report_redundancy
from hasys.features.protect.workflow.protect import wait_for_redundancy
from hasys.model.coded_messages import concat, msg
from hasys.model.message_codes import Reason, ReasonKind
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from tests.support.messages import has_message

pytestmark = pytest.mark.anyio


@pytest.mark.parametrize(("skipped", "expected"), [([], "uses php"), (["php.service"], "")])
async def test_group_with_a_linked_unit_waits_for_its_comparison(skipped: list[str], expected: str) -> None:
    cluster, views = AsyncMock(), iter([api.GroupView(redundant=True)])
    cluster.status.side_effect = lambda _: AsyncMock(
        groups=[next(views, api.GroupView(alone="uses php", only_differences=True))]
    )
    metadata = {"labels": {"linked-units": "php.service"}}
    cluster.get.return_value = pb.Object(group={"metadata": metadata, "spec": {"local_units": skipped}})
    assert (await wait_for_redundancy(cluster, "shop"))[0] == expected


async def test_comparison_that_arrives_between_two_reads_is_not_missed() -> None:
    cluster = AsyncMock()
    before = {"metadata": {"labels": {"linked-units": "php.service"}}}
    after = before | {"status": {"comparison": {"differences": [{"key": "service:php.service"}]}}}

    def is_first_read() -> bool:
        return cluster.get.await_count + cluster.status.await_count == 1

    cluster.get.side_effect = lambda *_: pb.Object(group=before if is_first_read() else after)
    cluster.status.side_effect = lambda _: AsyncMock(
        groups=[api.GroupView(redundant=is_first_read(), alone="uses php", only_differences=True)]
    )
    assert (await wait_for_redundancy(cluster, "shop"))[0] == "uses php"


async def test_linked_unit_is_named_if_no_comparison_arrives(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("hasys.features.protect.workflow.protect.REDUNDANCY_TIMEOUT_SECONDS", 0)
    cluster = AsyncMock()
    cluster.get.return_value = pb.Object(group={"metadata": {"labels": {"linked-units": "php.service"}}})
    cluster.status.return_value.groups = [api.GroupView(redundant=True)]
    group = cluster.get.return_value.group
    group.status.comparison.differences.add(key="service:cache.service")
    assert "php.service" in (await wait_for_redundancy(cluster, "shop"))[0]
    group.status.comparison.differences.add(key="service:php.service")
    assert (await wait_for_redundancy(cluster, "shop"))[0] == ""


@pytest.mark.parametrize(("followed", "is_redundant"), [("backend", True), ("", False)])
async def test_links_to_a_followed_group_need_no_report(
    followed: str, is_redundant: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("hasys.features.protect.workflow.protect.REDUNDANCY_TIMEOUT_SECONDS", 0)
    metadata = {"name": "shop", "labels": {"linked-units": "php.service postgresql@15-main.service"}}
    shop = pb.Object(group={"metadata": metadata, "spec": {"placement": {"with_group": followed}}})
    objects = {
        "Group": [shop, pb.Object(group={"metadata": {"name": "backend"}})],
        "SystemdUnit": [pb.Object(systemd_unit={"metadata": {"group": "backend"}, "spec": {"unit": "php.service"}})],
        "PostgreSQL": [pb.Object(postgresql={"metadata": {"group": "backend"}})],
    }
    cluster = AsyncMock()
    cluster.get.return_value = shop
    cluster.list.side_effect = lambda kind: AsyncMock(objects=objects[kind])
    cluster.status.return_value.groups = [api.GroupView(redundant=True)]
    assert ((await wait_for_redundancy(cluster, "shop"))[0] == "") == is_redundant


@pytest.mark.parametrize(
    ("detail", "code"),
    [
        ("", "protect.manual_failover"),
        (msg("placement.voters_unreachable", "{names} unreachable", names="w"), "protect.not_redundant_yet"),
    ],
)
def test_verdict_does_not_promise_redundancy_that_the_voters_cannot_give(detail: str, code: str) -> None:
    reason = msg("placement.quorum_depends_on_node", "quorum would be lost without {node}", node="n1")
    kind = ReasonKind.VOTERS_UNREACHABLE if detail else ReasonKind.NEEDED_FOR_MAJORITY
    lines: list[str] = []
    report_redundancy(Mock(run=lambda _: (concat(reason, detail), Reason(kind)), on_progress=lines.append), "shop")
    assert has_message("".join(lines), code)


@pytest.mark.parametrize(
    ("policy", "replica", "detail", "is_final"),
    [
        ("safe", "InStep", "", True),
        ("safe", "Joining", "", False),
        ("safe", "InStep", msg("placement.voters_unreachable", "{names} unreachable", names="n2"), False),
        ("", "InStep", "", False),
    ],
)
async def test_wait_ends_when_only_the_policy_prevents_a_failover(
    monkeypatch: pytest.MonkeyPatch, policy: str, replica: str, detail: str, is_final: bool
) -> None:
    monkeypatch.setattr("hasys.features.protect.workflow.protect.POLL_SECONDS", 0)
    reason = msg("placement.quorum_depends_on_node", "quorum would be lost without {node}", node="n1")
    first = api.StatusResponse(cluster=api.ClusterView(policy=policy))
    first.groups.add().resources.add().copies.add(state=replica)
    set_prose(first.groups[0], alone=concat(reason, detail))
    first.groups[0].typed_alone.kind = ReasonKind.VOTERS_UNREACHABLE if detail else ReasonKind.NEEDED_FOR_MAJORITY
    cluster = AsyncMock()
    cluster.get.return_value = pb.Object()
    cluster.status.side_effect = [first, api.StatusResponse(groups=[api.GroupView(redundant=True)])]
    assert (await wait_for_redundancy(cluster, "shop"))[0] == (reason if is_final else "")
