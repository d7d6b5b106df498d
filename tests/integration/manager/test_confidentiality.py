"""Plant a marker in every field, and read every RPC, stream and export of the cluster and of the manager.

``lee`` is an Editor of one group, and ``park`` of all groups. The administrator ``kim`` is the control, who must
receive the markers.
"""

import asyncio
import base64
import io
import json
import time
import zipfile
from collections.abc import AsyncIterator, Iterator
from contextlib import aclosing
from dataclasses import astuple
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest
from google.protobuf.message_factory import GetMessageClass

from hasys.api.client.caller_certificate_identity import USER, Caller
from hasys.api.client.impersonation import UserIdentity
from hasys.api.schema.errors import Denied
from hasys.api.schema.kinds import wrap
from hasys.api.schema.prose_fields import CODES_FIELD
from hasys.api.schema.user_roles import Role
from hasys.api.schema.visibility import Visibility, nested_type
from hasys.api.schema.visible_fields import VISIBLE_FIELDS, WHOLE_MESSAGES
from hasys.api.server.authorization import Authorizer
from hasys.api.server.call_context import CallContext, RpcMethod
from hasys.api.server.permissions import PERMISSION_TABLE
from hasys.api.server.task_directory import TaskDirectory
from hasys.manager.auth.accounts import User
from hasys.manager.cluster_registry import WatchedCluster
from hasys.manager.database import Database
from hasys.manager.history.event_store import EventStore
from hasys.manager.history.export import MEDIA_TYPES
from hasys.manager.rpc_dispatch import AccessLevel
from hasys.manager.server import Manager
from hasys.manager.v1 import manager_pb2
from hasys.model.errors import NotFound
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from hasys.v1 import store_pb2
from tests.proofs import proves
from tests.support.api import markers
from tests.support.api.cluster import Cluster
from tests.support.api.markers import COMMAND, DELETED, OTHER, OWN, SECRET, filled, find_markers, marked, own, shared
from tests.support.manager.enrollment import cluster, grant, watched
from tests.support.manager.http_api import PACKAGE, PASSWORD, Browser, app, manager
from tests.support.store.builders import group

__all__ = ["app", "cluster", "manager", "watched"]
pytestmark = pytest.mark.anyio

ALL_MARKERS = (COMMAND, SECRET, OTHER, DELETED)
FORBIDDEN = {"lee": ALL_MARKERS, "park": (COMMAND,)}
ROLES = [grant("lee", Role.EDITOR, OWN), grant("park", Role.EDITOR), grant("kim", Role.ADMINISTRATOR)]
CLUSTER_RPCS = {
    f"{service.name}/{rpc.name}": rpc for service in api.DESCRIPTOR.services_by_name.values() for rpc in service.methods
}
USER_RPCS = {name for (name, _), rule in PERMISSION_TABLE.items() if rule.role < Role.ADMINISTRATOR}
HOW_TO_LIST = """
List each field under its message in VISIBLE_FIELDS, in hasys/api/schema/visible_fields.py:
  everyone (first argument)  a fact about the node, the cluster or the user's own group
  shared_text                text that can be about any group
  by_group, by_resource      a list or map with one entry for each group or resource
  all_groups                 other data about several groups
  administrators             command lines, their output, and secrets
Only administrators receive a field that is not listed. The web manager does not."""


def assert_no_leak(name: str, user: str, data: bytes) -> None:
    leaked = sorted(find_markers(data, *FORBIDDEN[user]))
    assert not leaked, f"{name} gives {user} these markers, which name their fields: {leaked}{HOW_TO_LIST}"


def test_every_field_that_a_user_can_receive_has_an_audience() -> None:
    pending, seen, wrong = {(CLUSTER_RPCS[name].output_type, False) for name in USER_RPCS}, set(), set()
    while pending:
        descriptor, is_whole = entry = pending.pop()
        seen.add(entry)
        rule, names = VISIBLE_FIELDS.get(descriptor.name), set(descriptor.fields_by_name) - {CODES_FIELD}
        is_whole = rule is None and (is_whole or descriptor.name in WHOLE_MESSAGES)
        listed = names if is_whole else set(" ".join(astuple(rule)).split() if rule else ())
        wrong |= {f"{descriptor.name}.{name}" for name in names ^ listed}
        visible = (names & listed) - set(rule.administrators.split() if rule else ())
        children = filter(None, (nested_type(descriptor.fields_by_name[name]) for name in visible))
        pending |= {(child, is_whole) for child in children} - seen
    assert not wrong, f"These fields have no audience, or no longer exist: {sorted(wrong)}{HOW_TO_LIST}"


@pytest.mark.parametrize("sees_all_groups", [False, True])
def test_fields_that_are_not_listed_are_hidden(sees_all_groups: bool) -> None:
    unlisted = filled(api.BackupResponse, marked(COMMAND))
    assert Visibility(lambda name: sees_all_groups).filtered(unlisted) == api.BackupResponse()


# ---------------------------------------------------------------- the cluster's API
@pytest.fixture
async def planted_cluster(cluster: Cluster) -> Cluster:
    await (await cluster.client()).apply([group(OWN), group(OTHER), *ROLES])
    command = store_pb2.Command(mutations=[store_pb2.Mutation(record=event) for event in markers.events()[-9:]])
    cluster.members["n1"].engine.apply_now(command.SerializeToString())
    return cluster


def cluster_calls() -> Iterator[tuple[str, dict[str, Any], list[Any]]]:
    """Yield each RPC that users may call, with a permitted request and the responses that its service could give."""
    operations, node = markers.operations(), {"node": "n1"}
    objects = [*markers.objects(), *map(wrap, operations), *map(wrap, markers.events())]
    yield "Resources/Get", {}, objects
    yield "Resources/List", {}, [filled(api.ListResponse, shared, objects=objects)]
    yield "Resources/Watch", {}, [filled(api.WatchResponse, shared, changes=[{"object": obj} for obj in objects])]
    waiting = filled(api.ApplyResult, own, waits_for=pb.Key(kind="VirtualIP", group=OTHER, name=SECRET))
    delay = {"delay": {"metadata": {"name": "wait", "group": OWN}}}
    yield "Resources/Apply", {"objects": [delay]}, [filled(api.ApplyResponse, own, results=[waiting])]
    yield "Resources/Delete", {"key": {"kind": "Group", "name": OWN}}, [filled(api.DeleteResponse, own)]
    yield "Operations/Create", {"spec": {"type": "Pause", "group": OWN}}, operations
    yield "Operations/Get", {}, operations
    yield "Operations/List", {}, [filled(api.ListOperationsResponse, shared, operations=operations)]
    for name in ("Status/Get", "Status/Watch"):
        yield name, {}, [markers.status()]
    forecasts = [filled(api.GroupForecast, own), filled(api.GroupForecast, marked(SECRET), name=OTHER)]
    yield "WhatIf/Ask", {}, [filled(api.WhatIfResponse, own, groups=forecasts)]
    for name in ("Differences/Get", "Differences/Accept"):
        yield name, {"group": OWN}, [filled(api.DifferencesResponse, own)]
    interface = filled(api.InterfaceFacts, marked(COMMAND), name="eth0")
    yield "Nodes/Inventory", node, [filled(api.InventoryResponse, marked(COMMAND), node="n1", interfaces=[interface])]
    rolling = filled(api.RollingView, marked(SECRET), command=[COMMAND], output=COMMAND, message=COMMAND)
    yield "Nodes/Describe", node, [filled(api.DescribeNodeResponse, shared, rolling=rolling)]
    yield "Nodes/TryMonitor", {"group": OWN}, [filled(api.TryMonitorResponse, own)]
    yield "Nodes/ListOcfAgents", node, [filled(api.ListOcfAgentsResponse, shared)]
    yield "Nodes/DescribeOcfAgent", node, [filled(api.DescribeOcfAgentResponse, own)]
    yield "Nodes/RenewCertificate", {}, [filled(api.RenewCertificateResponse, own)]
    yield "Maintenance/ListMembers", {}, [filled(api.ListMembersResponse, shared)]
    # The service itself selects the tasks. See test_demoted_administrator_no_longer_reads_own_tasks.
    yield "Tasks/Submit", {"await_approval": True}, [filled(api.Task, own)]
    for name in ("Tasks/Get", "Tasks/List", "Tasks/Cancel", "Tasks/ReadFile"):
        yield name, {}, [filled(GetMessageClass(CLUSTER_RPCS[name].output_type), own)]


async def authorized_response(authorizer: Authorizer, user: str, name: str, fields: Any, response: Any) -> bytes:
    async def serve(request: Any, call: CallContext) -> Any:
        return response

    async def stream(request: Any, call: CallContext) -> AsyncIterator[Any]:
        yield response

    rpc, call = CLUSTER_RPCS[name], CallContext(Caller(USER, user, user=UserIdentity(user)), None)
    request = GetMessageClass(rpc.input_type)(**fields)
    method: Any = authorizer.wrap_with_authorization(
        RpcMethod(f"/hasys.v1.{name}", type(request), type(response), serve=serve, stream=stream)
    )
    try:
        if rpc.server_streaming:
            return b"".join([part.SerializeToString() async for part in method.stream(request, call)])
        return (await method.serve(request, call)).SerializeToString()
    except NotFound:  # It only repeats the name that was requested.
        return b""
    except Denied as error:
        assert name not in USER_RPCS or (name, user) == ("Nodes/Describe", "lee"), f"{name}: {error}"  # noqa: PT017
        return str(error).encode()


@proves("T70")
async def test_no_rpc_of_the_cluster_leaks_a_marker(planted_cluster: Cluster) -> None:
    calls = {name: (request, responses) for name, request, responses in cluster_calls()}
    assert calls.keys() == USER_RPCS, "Add each RPC that users may call to cluster_calls(), with a marked response."
    authorizer = Authorizer(planted_cluster.machine, Any, lambda: False)  # type: ignore[arg-type]
    for name, rpc in CLUSTER_RPCS.items():
        request, responses = calls.get(name) or ({}, [filled(GetMessageClass(rpc.output_type), marked(COMMAND))])
        planted = b" ".join(response.SerializeToString() for response in responses)
        for user in (*FORBIDDEN, "kim"):
            data = b" ".join([await authorized_response(authorizer, user, name, request, item) for item in responses])
            assert (OWN.encode() in data) == (OWN.encode() in planted), f"{name} hides {user}'s own group"
            if user in FORBIDDEN:
                assert_no_leak(name, user, data)
            else:
                assert all((marker.encode() in data) == (marker.encode() in planted) for marker in ALL_MARKERS), name


async def test_search_of_the_cluster_cannot_guess_a_command(planted_cluster: Cluster) -> None:
    for user, text, expected in (
        ("kim", COMMAND[:6], 2),
        ("park", COMMAND[:6], 0),
        ("park", "run-", 2),
        ("lee", "run-", 0),
    ):
        client, search = await planted_cluster.client(USER, user, "n2"), api.EventFilter(text=text)
        request = api.ListRequest(kind="Event", events=search, limit=5)
        listed = await client.call("/hasys.v1.Resources/List", request, api.ListResponse, 30)
        changes: list[api.Change] = []
        watch = api.WatchRequest(kinds=["Event"], events=search)
        async with aclosing(client.stream("/hasys.v1.Resources/Watch", watch, api.WatchResponse)) as responses:
            while not changes or changes[-1].type != api.WatchResponse.SYNCED:
                changes += (await anext(responses)).changes
        assert (len(listed.objects), len(changes) - 1) == (expected, expected), (user, text)


async def test_operator_can_follow_a_drill_of_own_group(planted_cluster: Cluster) -> None:
    lee = await planted_cluster.client(USER, "lee")
    drill = await lee.create_operation(pb.OperationSpec(type="Run", node="n1", command=["hasys", "drill", OWN]))
    assert list((await lee.list_operations()).operations) == [drill]


async def test_demoted_administrator_no_longer_reads_own_tasks(planted_cluster: Cluster) -> None:
    tasks = planted_cluster.members["n1"].server._tasks
    directory = TaskDirectory(tasks._root / "abcdef")
    await asyncio.to_thread(
        directory.create, filled(api.Task, marked(COMMAND), id="abcdef", actor="kim", state="Succeeded")
    )
    await asyncio.to_thread((directory.work_dir / "backup").write_text, COMMAND)
    kim, task = await planted_cluster.client(USER, "kim", "n1"), {"id": "abcdef"}

    async def leaks(name: str, fields: dict[str, str]) -> bool:
        rpc = CLUSTER_RPCS[f"Tasks/{name}"]
        request, response_type = GetMessageClass(rpc.input_type)(node="n1", **fields), GetMessageClass(rpc.output_type)
        try:
            return COMMAND in str(await kim.call(f"/hasys.v1.Tasks/{name}", request, response_type, 30))
        except NotFound:
            return False

    calls = {"List": {}, "Get": task, "Cancel": task, "ReadFile": {**task, "name": "backup"}}
    assert all([await leaks(*call) for call in calls.items()])
    await (await planted_cluster.client()).apply([grant("kim", Role.EDITOR)])
    assert not any([await leaks(*call) for call in calls.items()])


async def test_administrator_below_the_ceiling_reads_the_output_of_a_patch_run(
    planted_cluster: Cluster, watched: WatchedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    run = api.RollingView(output=COMMAND)
    monkeypatch.setattr("hasys.api.server.node_details.describe_rolling_run", lambda file: run)
    for user, expected in (("kim", COMMAND), ("park", "")):
        client, request = watched.client.on_behalf(user), api.DescribeNodeRequest(node="n1")
        response = await client.call("/hasys.v1.Nodes/Describe", request, api.DescribeNodeResponse, 30)
        assert response.rolling.output == expected


# ---------------------------------------------------------------- the manager
WITHOUT_CLUSTER_DATA = """
    Door/Look Door/Login Door/Enter Door/SignOn Door/Signed Own/Confirm Own/ChangePassword Own/Set Own/ListSessions
    Own/EndSession SecondFactor/Get SecondFactor/Begin SecondFactor/Enable SecondFactor/Disable
    SecondFactor/ReplaceRecoveryCodes Clusters/List Manifests/Read Manifests/Write Manifests/Translate Modules/List
    Modules/Make Past/Kept Figures/Export Notifiers/Sync Setup/Alerts Emergency/HandBack Demo/Power Door/Logout
"""
"""The RPCs that read no groups, objects or events. They are called in this order, with an empty request."""
START = int(time.time()) - 120


@pytest.fixture
async def browsers(manager: Manager, app: Any, watched: WatchedCluster, database: Database) -> dict[str, Browser]:
    """Plant the markers in the manager's memory and database, and return a session of each user."""
    objects = [obj for obj in markers.objects() if not obj.HasField("cluster")]
    events = markers.events(START)
    watched.state.apply_object_changes(api.Change(object=obj) for obj in (*objects, *ROLES, *map(wrap, events)))
    watched.state.apply_status(markers.status())
    await EventStore(database).add("c", events)
    await EventStore(database).add("removed", events[-9:])
    await manager.accounts.put(User("park"))
    await manager.accounts.redeem_link(await manager.accounts.invite("park"), "park", PASSWORD)
    result = {user: Browser(app) for user in (*FORBIDDEN, "kim")}
    for user, browser in result.items():
        await browser.login(user)
    return result


async def read(browser: Browser, name: str, request: dict[str, Any]) -> bytes:
    """Return a response or refusal, or the unpacked content of an exported file."""
    status, response = await browser.call(f"{PACKAGE}.{name}", **request)
    assert status != 500, name
    data = base64.b64decode(response.pop("data", ""))
    if zipfile.is_zipfile(io.BytesIO(data)):
        with zipfile.ZipFile(io.BytesIO(data)) as archive:
            data = b"".join(map(archive.read, archive.namelist()))
    return json.dumps(response).encode() + data


async def manager_calls(kim: Browser) -> dict[str, list[dict[str, Any]]]:
    """Return requests for each RPC with which users read cluster data. ``kim`` adds the entries that they refer to."""
    until = f"{datetime.now(UTC) + timedelta(hours=1):%Y-%m-%dT%H:%M:%SZ}"
    for scope in ({}, {"cluster": "c"}, {"cluster": "c", "group": OTHER}):
        _, listed = await kim.call(f"{PACKAGE}.Notifications/Silence", until=until, reason=f"/srv/{SECRET}", **scope)
    silences = [{"id": entry["id"]} for entry in listed["silences"]]
    events = markers.events()
    lost = [event for event in events if event.reason == "NodeLost"]
    named = [{"cluster": "c", "event": event.metadata.name} for event in (*lost, *events[-9:])]
    for request in named:
        word = OTHER if request["event"] == lost[0].metadata.name else SECRET  # the first is about the user's group
        await kim.call(f"{PACKAGE}.Acknowledgements/Put", word=word, **request)
    return {
        "Past/Events": [{"limit": 1000, "counts": True, "text": text} for text in ("", "n1", f"group:{OTHER}")],
        "Past/Export": [{"format": name} for name in MEDIA_TYPES],
        "Past/Moves": [{}, {"cluster": "c", "group": OTHER}],
        "Past/Availability": [{"month": f"{datetime.fromtimestamp(START, UTC):%Y-%m}"}],
        "Figures/Course": [
            {"cluster": "c", "last": "86400s", **subject}
            for subject in ({"node": "n1"}, {"group": OWN}, {"group": OTHER})
        ],
        "Acknowledgements/Put": named,
        "Acknowledgements/Delete": named,
        "Notifications/Silences": [{}],
        "Notifications/Silence": [{"cluster": "c", "group": OWN, "until": until, **entry} for entry in silences[:1]],
        "Notifications/EndSilence": silences,
    }


@proves("T70")
async def test_no_rpc_stream_or_export_of_the_manager_leaks_a_marker(
    manager: Manager, app: Any, browsers: dict[str, Browser]
) -> None:
    calls = await manager_calls(browsers["kim"])
    levels = (AccessLevel.ADMINISTRATOR, AccessLevel.CONFIRMED_ADMINISTRATOR)
    others = [path.removeprefix(f"{PACKAGE}.") for path, method in manager.methods.items() if method.access in levels]
    others += WITHOUT_CLUSTER_DATA.split()
    services = manager_pb2.DESCRIPTOR.services_by_name.values()
    assert {*calls, *others} == {f"{service.name}/{rpc.name}" for service in services for rpc in service.methods}, (
        "Add each RPC that users may call to manager_calls(), or to WITHOUT_CLUSTER_DATA."
    )
    routes = {route.path for route in app.routes if not route.path.startswith(("/help", "/{path"))}
    assert routes == {"/api/clusters/{cluster}/{service}/{method}", "/api/{service}/{method}", "/api/live"}, (
        "Read each new route in this test."
    )

    for user, browser in browsers.items():
        async with browser.live() as messages:
            data = (await messages.get())["bytes"]
        assert OWN.encode() in data
        if user in FORBIDDEN:
            assert_no_leak("/api/live", user, data)
        assert (SECRET.encode() in data) == (user != "lee")
    for name, requests in {**calls, **{name: [{}] for name in others}}.items():
        for user in FORBIDDEN:
            data = b" ".join([await read(browsers[user], name, request) for request in requests])
            assert_no_leak(name, user, data)
            assert OWN.encode() in data or not (name in calls and name.startswith(("Past", "Figures"))), name
        if name in calls and not name.startswith("Acknowledgements"):  # Only their refusals could tell anything.
            assert find_markers(await read(browsers["kim"], name, requests[0]), OTHER), f"no marker reaches {name}"


async def test_search_of_the_manager_cannot_guess_a_hidden_text(browsers: dict[str, Browser]) -> None:
    async def count(user: str, text: str) -> int:
        _, response = await browsers[user].call(f"{PACKAGE}.Past/Events", text=text, counts=True, limit=1000)
        found = len(response.get("events", ()))
        assert sum(bar.get("warning", 0) for bar in response.get("bars", ())) == found
        return found

    for user, forbidden in FORBIDDEN.items():
        total = await count(user, "")
        assert await count(user, "n1") == total > 0
        for marker in forbidden:
            assert await count("kim", marker[:-1]) > 0
            assert (await count(user, marker[:-1]), await count(user, f"-{marker[:-1]}")) == (0, total), (user, marker)
