"""Test that a request that is retried after a lost response is applied once and never reported as failed."""

import re

import pytest
from hypothesis import given
from hypothesis import strategies as st

from hasys.api.client.caller_certificate_identity import ADMIN, NODE, REQUEST_ID_KEY, Caller, get_request_id
from hasys.api.schema.errors import Invalid
from hasys.api.schema.kinds import Ref, copy_object
from hasys.api.server.call_context import CallContext
from hasys.model.errors import Conflict, TimedOut
from hasys.store.interfaces import ApplyResult
from hasys.v1 import objects_pb2 as pb
from hasys.v1 import store_pb2
from tests.proofs import proves
from tests.support.api.cluster import Cluster
from tests.support.api.races import ConcurrentWriter, lose_first_response
from tests.support.messages import pattern
from tests.support.store.builders import group

pytestmark = [pytest.mark.anyio, proves("S2")]


def labeled_group(name: str, value: str) -> pb.Object:
    obj = group(name)
    obj.group.metadata.labels["value"] = value
    return obj


def label_value(cluster: Cluster, name: str) -> str:
    stored = cluster.machine.group(name)
    assert stored is not None
    return stored.metadata.labels["value"]


async def test_conditional_write_reports_success_after_lost_response(cluster: Cluster) -> None:
    client = await cluster.client()
    await client.apply([labeled_group("web", "old")])
    desired = copy_object(await client.get("Group", "web"))
    desired.group.metadata.labels["value"] = "new"
    lose_first_response(cluster)
    response = await client.apply([desired])
    assert [result.action for result in response.results] == ["configured"]
    assert response.resource_version == (await client.get("Group", "web")).group.metadata.resource_version
    assert label_value(cluster, "web") == "new"


async def test_retry_through_follower_is_deduplicated(cluster: Cluster) -> None:
    client = await cluster.client("admin", "admin", "n2", follow_leader=False)
    lose_first_response(cluster)
    assert (await client.apply([group("web")])).results[0].action == "created"


async def test_retry_does_not_overwrite_later_write(cluster: Cluster) -> None:
    client, concurrent = await cluster.client(), ConcurrentWriter(cluster)
    await client.apply([labeled_group("web", "old")])
    lose_first_response(cluster, lambda: concurrent.write(store_pb2.Mutation(put_spec=labeled_group("web", "theirs"))))
    await client.apply([labeled_group("web", "mine")])
    assert label_value(cluster, "web") == "theirs"


async def test_retried_delete_keeps_recreated_object(cluster: Cluster) -> None:
    client, concurrent = await cluster.client(), ConcurrentWriter(cluster)
    await client.apply([group("web")])
    theirs = store_pb2.Mutation(put_spec=labeled_group("web", "theirs"), expect_absent=True)
    lose_first_response(cluster, lambda: concurrent.write(theirs))
    await client.delete(Ref("Group", "", "web"))
    assert label_value(cluster, "web") == "theirs"


async def test_retry_reports_success_even_if_request_is_now_invalid(cluster: Cluster) -> None:
    client, concurrent = await cluster.client(), ConcurrentWriter(cluster)
    await client.apply([group("web")])
    delay = pb.Object()
    delay.delay.metadata.name, delay.delay.metadata.group = "d", "web"
    delay.delay.spec.duration.seconds = 1
    deletion = store_pb2.Mutation(delete=pb.Key(kind="Group", name="web"))
    lose_first_response(cluster, lambda: concurrent.write(deletion))
    assert (await client.apply([delay])).results[0].key.name == "d"


async def test_conflict_after_lost_attempt_reports_unknown_outcome(cluster: Cluster) -> None:
    """The first attempt may still be in flight to another leader."""
    client, concurrent = await cluster.client(), ConcurrentWriter(cluster)
    await client.apply([labeled_group("web", "old")])
    desired = copy_object(await client.get("Group", "web"))
    desired.group.metadata.labels["value"] = "new"
    theirs = store_pb2.Mutation(put_spec=labeled_group("web", "theirs"))
    lose_first_response(cluster, lambda: concurrent.write(theirs), commit=False)
    with pytest.raises(
        TimedOut, match=pattern("api_client.retry_refused", error=re.compile(pattern("api.changed_since_version")))
    ):
        await client.apply([desired])


async def test_events_of_retried_report_are_recorded_once(cluster: Cluster) -> None:
    client = await cluster.client("node", "n1")
    lose_first_response(cluster)
    await client.report("n1", events=[pb.Event(type="Normal", reason="X", message="m")])
    assert len([e for e in cluster.machine.list("Event") if e.event.message == "m"]) == 1


async def test_identical_requests_are_not_deduplicated(cluster: Cluster) -> None:
    client = await cluster.client()
    await client.apply([labeled_group("web", "a")])
    await client.apply([labeled_group("web", "b")])
    await client.apply([labeled_group("web", "a")])
    assert label_value(cluster, "web") == "a"


async def test_resource_version_of_unchanged_object_is_checked_at_commit(cluster: Cluster) -> None:
    client, concurrent = await cluster.client(), ConcurrentWriter(cluster)
    await client.apply([labeled_group("a", "old"), labeled_group("b", "old")])
    unchanged = copy_object(await client.get("Group", "a"))
    engine = cluster.members["n1"].engine
    original = engine.propose

    async def propose(command: bytes, *, timeout: float) -> ApplyResult:
        setattr(engine, "propose", original)  # noqa: B010
        concurrent.write(store_pb2.Mutation(put_spec=labeled_group("a", "theirs")))  # committed just before our write
        return await original(command, timeout=timeout)

    setattr(engine, "propose", propose)  # noqa: B010
    with pytest.raises(Conflict):
        await client.apply([unchanged, labeled_group("b", "new")])
    assert label_value(cluster, "b") == "old"


async def test_request_does_not_conflict_with_its_own_changes(cluster: Cluster) -> None:
    """Adding a resource to a group changes the resource version of the group."""
    client = await cluster.client()
    await client.apply([group("web")])
    unchanged = copy_object(await client.get("Group", "web"))
    delay = pb.Object()
    delay.delay.metadata.name, delay.delay.metadata.group = "d", "web"
    delay.delay.spec.duration.seconds = 1
    assert [r.action for r in (await client.apply([delay, unchanged])).results] == ["created", "unchanged"]


@proves("T14")
@given(st.lists(st.tuples(st.sampled_from(["x", REQUEST_ID_KEY]), st.text() | st.binary()), max_size=4))
def test_malformed_request_id_is_rejected(metadata: list[tuple[str, str | bytes]]) -> None:
    request_id = next((value for key, value in metadata if key == REQUEST_ID_KEY), "")
    if request_id and not (
        isinstance(request_id, str) and len(request_id) <= 40 and set(request_id) <= set("0123456789abcdef")
    ):
        with pytest.raises(Invalid, match=REQUEST_ID_KEY):
            get_request_id(metadata)
    elif request_id:
        assert get_request_id(metadata) == request_id


@proves("T14")
def test_request_ids_are_scoped_to_caller() -> None:
    calls = [
        CallContext(Caller(role, name), None, request_id="a1")
        for role, name in ((ADMIN, "a"), (ADMIN, "b"), (NODE, "a"))
    ]
    assert len({call.command_id for call in calls}) == 3
    assert all(call.command_id for call in calls)


def test_request_id_is_empty_when_metadata_has_none() -> None:
    assert get_request_id(None) == get_request_id([]) == ""
    assert get_request_id([("a", "b"), (REQUEST_ID_KEY, "0af1")]) == "0af1"
