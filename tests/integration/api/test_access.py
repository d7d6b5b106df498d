"""Test authorization: every cell of the permission table, and the data that must stay hidden from a user."""

import asyncio
from collections.abc import AsyncIterator, Iterator
from functools import reduce
from hashlib import sha256
from typing import Any
from unicodedata import normalize

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding
from google.protobuf.descriptor import Descriptor

from hasys.api.client import Client
from hasys.api.client.caller_certificate_identity import CERTIFICATE_KEY, FORWARDED_KEY, MANAGER, USER, Caller
from hasys.api.client.impersonation import ON_BEHALF_KEY, UserIdentity
from hasys.api.schema import max_supported_cluster_level
from hasys.api.schema.errors import Denied, ElevationRequired, Invalid, Relist
from hasys.api.schema.kinds import KINDS, Ref, ref_of
from hasys.api.schema.user_roles import Role, manager_administrators_group
from hasys.api.schema.validation import check_objects
from hasys.api.server.authorization import Authorizer
from hasys.api.server.call_context import CallContext, RpcMethod, service_methods
from hasys.api.server.permissions import (
    AWAITING_APPROVAL,
    DRILL,
    FORCED,
    NODE_MAINTENANCE,
    PERMISSION_TABLE,
    UNSTORED_MONITOR,
    NodeAccess,
)
from hasys.model import business_groups
from hasys.model.errors import HasysError, NotFound
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from hasys.v1 import store_pb2
from hasys.workflows.manager_enrollment import administrators_access, manager_object
from tests import ROOT
from tests.proofs import proves
from tests.support.api.cluster import Cluster
from tests.support.messages import english, has_message, pattern
from tests.support.store.builders import CommandLog, group, vip

pytestmark = pytest.mark.anyio

ACCESS_PAGE = ROOT / "docs" / "reference" / "access.md"
ROLES = (Role.VIEWER, Role.OPERATOR, Role.EDITOR, Role.ADMINISTRATOR)
OFFICE_CERTIFICATE = "0" * 64


class AnyService:
    """A service stub that has an attribute for every RPC method."""

    def __getattr__(self, name: str) -> Any:
        return name


SERVICES = {name: tuple(service_methods(AnyService(), name)) for name in api.DESCRIPTOR.services_by_name}
METHODS = {method.path.removeprefix("/hasys.v1."): method for many in SERVICES.values() for method in many}


def access(user: str, role: Role, *groups: str, name: str = "", **labels: str) -> pb.Object:
    obj = pb.Object()
    obj.access.metadata.name = name or f"{user}-{role.name.lower()}"
    obj.access.spec.person, obj.access.spec.role = user, role.value
    obj.access.spec.groups.extend(groups)
    obj.access.spec.labels.update(labels)
    return obj


def documented_permissions() -> list[tuple[str, str, list[str]]]:
    """Return the rows of the documented permission table as (call, subject, columns)."""
    rows = [line.strip("| ").split(" | ") for line in ACCESS_PAGE.read_text().splitlines() if line.startswith("| `")]
    return [(call.strip("`"), "" if subject == "every other" else subject, rest) for call, subject, *rest in rows]


def request_for(call: str, subject: str) -> Any:
    """Return a request for ``call`` that refers to group ``web`` or node ``n1``."""
    request = METHODS[call].request()
    if call in ("Resources/Apply", "Resources/Delete"):
        kind = KINDS[subject or "Delay"]
        key = Ref(kind.name, "web" if kind.grouped else "", "x")
        if call == "Resources/Delete":
            return api.DeleteRequest(key=key.key())
        obj = pb.Object()
        getattr(obj, kind.field).metadata.CopyFrom(pb.Metadata(name=key.name, group=key.group))
        return api.ApplyRequest(objects=[obj])
    if call == "Tasks/Submit":
        request.await_approval = subject == AWAITING_APPROVAL
    if call == "Differences/Accept":
        request.group = "web"
    if call.startswith("Nodes/") and call not in ("Nodes/RenewCertificate", "Nodes/ReadOffer"):
        request.node = "n1"
    if call == "Nodes/TryMonitor":
        request.group = "web"
        if subject == UNSTORED_MONITOR:
            request.spec.tcp.port = 80
    if call == "Operations/Create":
        kinds = {
            FORCED: pb.OperationSpec.Switchover,
            DRILL: pb.OperationSpec.Run,
            NODE_MAINTENANCE: pb.OperationSpec.StartMaintenance,
        }
        kind = kinds[subject] if subject in kinds else pb.OperationSpec.Type.Value(subject)
        for_nodes = ("Drain", "Undrain", "Run", "RestartProcess", "FenceConfirm", DRILL, NODE_MAINTENANCE)
        group_name = "" if subject in for_nodes else "web"
        request.spec.CopyFrom(pb.OperationSpec(type=kind, group=group_name, node="n1", force=subject == FORCED))
        request.spec.command.extend(["hasys", "drill", "web"] if subject == DRILL else [])
    return request


def make_authorizer(log: CommandLog) -> Authorizer:
    cluster = pb.Object()
    cluster.cluster.metadata.name, cluster.cluster.status.level = "demo", max_supported_cluster_level.LEVEL
    log.must_put(cluster)
    return Authorizer(log.machine, Any, lambda: False)  # type: ignore[arg-type]


def stub_method(method: RpcMethod) -> RpcMethod:
    """Return ``method`` with a handler that gives an empty response."""

    async def serve(request: Any, call: CallContext) -> Any:
        response = method.response()
        if isinstance(response, pb.Object):
            response.node.SetInParent()
        return response

    async def stream(request: Any, call: CallContext) -> AsyncIterator[Any]:
        yield method.response()

    bare = RpcMethod(method.path, method.request, method.response)
    return RpcMethod(*_signature(bare), serve=serve) if method.serve else RpcMethod(*_signature(bare), stream=stream)


def _signature(method: RpcMethod) -> tuple[str, Any, Any]:
    return method.path, method.request, method.response


async def is_allowed(authorizer: Authorizer, caller: Caller, call: str, subject: str) -> bool:
    method = authorizer.wrap_with_authorization(stub_method(METHODS[call]))
    try:
        if method.serve is not None:
            await method.serve(request_for(call, subject), CallContext(caller, None))
        elif method.stream is not None:
            async for _ in method.stream(request_for(call, subject), CallContext(caller, None)):
                pass
    except Denied:
        return False
    except NotFound:  # the empty response is not a visible object
        pass
    return True


def test_permission_table_covers_every_rpc_and_operation_type() -> None:
    assert {call for call, _ in PERMISSION_TABLE} == set(METHODS)
    types = set(pb.OperationSpec.Type.keys()) - {"Unspecified", "Fence"}  # only the leader requests a fence
    subjects = {subject for call, subject in PERMISSION_TABLE if call == "Operations/Create"}
    assert subjects == {*types, FORCED, DRILL, NODE_MAINTENANCE}


@pytest.mark.parametrize("role", ROLES, ids=str)
async def test_authorizer_matches_documented_permission_table(role: Role) -> None:
    log = CommandLog()
    authorizer = make_authorizer(log)
    log.must_put(
        group("web", "n1"), group("db", "n2"), access("kim", role, *(["web"] if role < Role.ADMINISTRATOR else []))
    )
    rows, caller = documented_permissions(), Caller(USER, "kim", user=UserIdentity("kim"))
    assert [(call, subject) for call, subject, _ in rows] == list(PERMISSION_TABLE)
    for call, subject, columns in rows:
        allowed = await is_allowed(authorizer, caller, call, subject)
        insufficient = ("-",) if role is Role.ADMINISTRATOR else ("-", "all groups")
        assert allowed == (columns[ROLES.index(role)] not in insufficient), (call, subject)


def manager_authorizer(ceiling: Role, *accesses: pb.Object) -> Authorizer:
    """Return the authorizer of a cluster in which the manager ``office`` is enrolled."""
    log = CommandLog()
    authorizer = make_authorizer(log)
    manager = manager_object("office", ceiling, OFFICE_CERTIFICATE)
    log.must_put(group("web", "n1"), manager, *accesses)
    manager.manager.status.seen.GetCurrentTime()
    log.apply(store_pb2.Mutation(put_status=manager))
    return authorizer


def via_office(user: UserIdentity | None) -> Caller:
    return Caller(MANAGER, "office", user=user, certificate=OFFICE_CERTIFICATE)


async def outcome_of(authorizer: Authorizer, caller: Caller, call: str, request: Any) -> str:
    """Return whether the request is "allowed", "denied", or allowed "after confirmation"."""
    method = authorizer.wrap_with_authorization(stub_method(METHODS[call]))
    try:
        if method.stream is not None:
            async for _ in method.stream(request, CallContext(caller, None)):
                pass
        elif method.serve is not None:
            await method.serve(request, CallContext(caller, None))
    except ElevationRequired:
        return "after confirmation"
    except Denied, Invalid:
        return "denied"
    except NotFound:  # the empty response is not a visible object
        pass
    return "allowed"


@pytest.mark.parametrize("elevated", [False, True], ids=["plain", "elevated"])
@pytest.mark.parametrize("ceiling", ROLES, ids=str)
@pytest.mark.parametrize("role", [Role.NOBODY, *ROLES], ids=str)
async def test_every_call_by_role_ceiling_and_elevation(role: Role, ceiling: Role, elevated: bool) -> None:
    authorizer = manager_authorizer(ceiling, *([access("kim", role)] if role in ROLES else []))
    caller = via_office(UserIdentity("kim", elevated=elevated))
    for call, subject, columns in documented_permissions():
        required = next(candidate for candidate, cell in zip(ROLES, columns, strict=False) if cell != "-")
        expected = "allowed" if min(role, ceiling) >= required else "denied"
        if expected == "allowed" and required is Role.ADMINISTRATOR and not elevated:
            expected = "after confirmation"
        assert await outcome_of(authorizer, caller, call, request_for(call, subject)) == expected, (call, subject)


def objects_with_executed_fields() -> Iterator[pb.Object]:
    """Yield an object for each field of the schema that names something that a node executes."""

    def paths(message: Descriptor) -> Iterator[tuple[str, ...]]:
        for field in message.fields:
            if field.message_type is None and field.name in ("command", "unit", "agent"):
                yield (field.name,)
            elif field.name == "service":
                continue  # This monitor only reads the state of its unit.
            elif field.message_type is not None and not field.is_repeated:
                yield from ((field.name, *rest) for rest in paths(field.message_type))

    for kind in KINDS.values():
        body = pb.Object.DESCRIPTOR.fields_by_name[kind.field].message_type
        for *parents, name in paths(body.fields_by_name["spec"].message_type) if kind.user_writable else ():
            obj = pb.Object()
            getattr(obj, kind.field).metadata.CopyFrom(pb.Metadata(name="x", group="web" if kind.grouped else ""))
            parent = reduce(getattr, parents, getattr(obj, kind.field).spec)
            parent.MergeFrom(type(parent)(**{name: ["/bin/id"] if name == "command" else "x"}))
            yield obj


def requests_that_lead_to_root() -> Iterator[tuple[str, Any]]:
    """Yield the requests that run a command on a node, or that obtain the right to do so."""
    for obj in objects_with_executed_fields():
        yield "Resources/Apply", api.ApplyRequest(objects=[obj])
        if obj.HasField("monitor"):
            yield "Nodes/TryMonitor", api.TryMonitorRequest(node="n1", group="web", name="x", spec=obj.monitor.spec)
    for command in (["id"], ["hasys", "drill"], ["hasys", "drill", "web", "--help"], ["hasys", "drill", "web;id"]):
        spec = pb.OperationSpec(type=pb.OperationSpec.Run, node="n1", command=command)
        yield "Operations/Create", api.CreateOperationRequest(spec=spec)
    for obj in (manager_object("office", Role.ADMINISTRATOR, OFFICE_CERTIFICATE), access("lee", Role.ADMINISTRATOR)):
        yield "Resources/Apply", api.ApplyRequest(objects=[group("web", "n1"), obj])
    for call in ("Tasks/Submit", "Tasks/Approve", "Resources/SaveFile", "Nodes/GetCa", "Maintenance/AddMember",
                 "Maintenance/Backup"):  # fmt: skip
        yield call, request_for(call, "")


@proves("T69")
@pytest.mark.parametrize("ceiling", ROLES, ids=str)
async def test_only_the_ceiling_admin_lets_a_manager_run_commands(ceiling: Role) -> None:
    authorizer = manager_authorizer(ceiling, access("kim", Role.ADMINISTRATOR), administrators_access("office"))
    administrators = [
        UserIdentity("kim", elevated=True),
        UserIdentity("lee", (manager_administrators_group("office"),), elevated=True),
    ]
    others = [None, UserIdentity("kim"), UserIdentity("admin", elevated=True), UserIdentity("root", elevated=True)]
    requests = list(requests_that_lead_to_root())
    assert {"application", "monitor", "systemd_unit", "fencing"} <= {
        obj.WhichOneof("kind") for obj in objects_with_executed_fields()
    }
    for user in (*administrators, *others):
        for call, request in requests:
            is_allowed_call = await outcome_of(authorizer, via_office(user), call, request) == "allowed"
            assert is_allowed_call == (ceiling is Role.ADMINISTRATOR and user in administrators), (user, request)


async def test_role_in_a_business_group_follows_the_labels_that_only_administrators_change(two_groups: Cluster) -> None:
    admin, web, db = await two_groups.client(), group("web"), group("db")
    web.group.metadata.labels[business_groups.LABEL] = normalize("NFD", "sales, 1공장 / line 2")
    db.group.metadata.labels[business_groups.LABEL] = "1공장 annex"
    kim = access("kim", Role.EDITOR, **{business_groups.SELECTOR: "1공장, stores"})
    await admin.apply([web, db, kim])
    client = (await enroll_manager(two_groups, Role.EDITOR)).on_behalf("kim")
    assert [obj.group.metadata.name for obj in (await client.list("Group")).objects] == ["web"]
    web.group.metadata.labels[business_groups.LABEL] = "stores"
    with pytest.raises(Invalid, match=pattern("authorization.label_administrator_only")):
        await client.apply([web])


async def test_node_permissions_match_permission_table(cluster: Cluster) -> None:
    client = await cluster.client("node", "n3", "n1")
    for (call, subject), rule in PERMISSION_TABLE.items():
        method = METHODS[call]
        if call.startswith(("Maintenance", "WhatIf")) or (method.stream is not None and rule.node is NodeAccess.YES):
            continue  # not served here, or an endless stream
        for subject_node in ("n1", "n3"):
            request = request_for(call, subject)
            if subject in ("StartMaintenance", "EndMaintenance"):
                request.spec.ClearField("node")  # A request that names both a group and a node is invalid.
            elif call == "Operations/Create":
                request.spec.node = subject_node
            elif rule.node is NodeAccess.ITSELF:
                request.node = subject_node
            try:
                if method.stream is not None:
                    async for _ in client.stream(method.path, request, method.response):
                        pass
                else:
                    await client.call(method.path, request, method.response, 5.0)
                allowed = True
            except Denied:
                allowed = False
            except HasysError:
                allowed = True
            assert allowed == (
                rule.node is NodeAccess.YES or (rule.node is NodeAccess.ITSELF and subject_node == "n3")
            ), (call, subject)


# ---------------------------------------------------------------- Tests against real servers


def fingerprint(pem: bytes) -> str:
    return sha256(x509.load_pem_x509_certificate(pem).public_bytes(Encoding.DER)).hexdigest()


async def enroll_manager(cluster: Cluster, ceiling: Role, *servers: str, name: str = "office") -> Client:
    """Enroll a web manager with the given role ceiling and return its client."""
    files = cluster.authority.issue(name, MANAGER)
    obj = pb.Object()
    obj.manager.metadata.name = name
    obj.manager.spec.ceiling = ceiling.value
    obj.manager.spec.certificate = fingerprint(files.certificate.read_bytes())
    await (await cluster.client()).apply([obj])
    return await cluster.stack.enter_async_context(Client(cluster.context(files, *servers)))


def switchover(group_name: str = "web") -> pb.OperationSpec:
    return pb.OperationSpec(type=pb.OperationSpec.Switchover, group=group_name, reason="x")


@pytest.fixture
async def two_groups(cluster: Cluster) -> Cluster:
    """Return a cluster with the groups ``web`` and ``db``. The tests usually give Kim access to one of them."""
    admin = await cluster.client()
    web = group("web")
    web.group.metadata.labels["team"] = "a"
    await admin.apply([web, vip(), group("db"), vip("dbip", "db", "10.77.0.200/24")])
    return cluster


@pytest.mark.parametrize("server", ["n1", "n2"])
async def test_operation_actor_names_user_and_manager(two_groups: Cluster, server: str) -> None:
    admin = await two_groups.client()
    await admin.apply([access("김철수", Role.OPERATOR, name="kim", team="a")])
    office = await enroll_manager(two_groups, Role.OPERATOR, server)
    for name in ("김철수", normalize("NFD", "김철수")):  # macOS uses NFD
        operation = await office.on_behalf(name).create_operation(switchover())
        assert operation.spec.actor == f"{name} via office"
    with pytest.raises(
        Denied,
        match="^"
        + pattern(
            "authorization.role_required",
            actor="manager/office",
            action=english("permission.switchover"),
            role="Operator",
            scope=english("authorization.scope_group", group="web"),
        )
        + "$",
    ):
        await office.create_operation(switchover())
    with pytest.raises(Denied, match="^" + pattern("authorization.no_access", actor="park via office")):
        await office.on_behalf("park").list("Group")


async def test_directory_group_grants_permissions_to_its_members(two_groups: Cluster) -> None:
    admin = await two_groups.client()
    group_access = access("", Role.OPERATOR, "web", name="ops")
    group_access.access.spec.directory_group = "CN=ops,OU=it"
    await admin.apply([group_access])
    office = await enroll_manager(two_groups, Role.EDITOR)
    await office.on_behalf("kim", ["CN=ops,OU=it"]).create_operation(switchover())
    with pytest.raises(Denied):
        await office.on_behalf("kim", ["CN=ops"]).create_operation(switchover())


@proves("T70")
@pytest.mark.parametrize("server", ["n1", "n2"])
async def test_other_groups_are_hidden_from_user(two_groups: Cluster, server: str) -> None:
    admin = await two_groups.client()
    await admin.apply([access("kim", Role.EDITOR, "web")])
    kim = (await enroll_manager(two_groups, Role.EDITOR, server)).on_behalf("kim")
    listed = await kim.list()
    assert {obj.WhichOneof("kind") for obj in listed.objects} == {
        "group",
        "virtual_ip",
        "node",
        "cluster",
        "event",
        "access",
    }
    assert '"db' not in str(listed)
    for group_name in ("db", "nowhere"):
        for call in (
            kim.get("Group", group_name),
            kim.get("VirtualIP", "dbip", group_name),
            kim.list("", group_name),
            kim.status(group_name),
        ):
            with pytest.raises(
                NotFound, match="^" + pattern("authorization.group_not_visible", group=repr(group_name)) + "$"
            ):
                await call
        with pytest.raises(
            Denied,
            match="^"
            + pattern(
                "authorization.role_required",
                actor="kim via office",
                action=english("permission.switchover"),
                role="Operator",
                scope=english("authorization.scope_group", group=group_name),
            )
            + "$",
        ):
            await kim.create_operation(switchover(group_name))
    with pytest.raises(Invalid) as raised:
        await kim.apply([vip("mine", "web", "10.77.0.200/24")])
    assert has_message(str(raised.value), "validation.already_claimed", other="VirtualIP/(hidden)", group="'(hidden)'")
    assert "db" not in str(raised.value.faults)


@proves("T71")
async def test_editor_can_change_settings_but_not_what_nodes_execute(two_groups: Cluster) -> None:
    admin = await two_groups.client()
    program = pb.Object()
    program.application.metadata.CopyFrom(pb.Metadata(name="shop", group="web"))
    program.application.spec.run.command.append("/usr/bin/shop")
    await admin.apply([program, access("kim", Role.EDITOR, "web", "new", team="a")])
    kim = (await enroll_manager(two_groups, Role.EDITOR)).on_behalf("kim")
    stored = await kim.get("Application", "shop", "web")
    stored.application.spec.restart.retries = 7
    await kim.apply([stored])
    for change, field in (
        (lambda spec: spec.run.command.append("-x"), "spec.run.command"),
        (lambda spec: setattr(spec.run, "user", "nobody"), "spec.run.user"),
        (lambda spec: spec.run.env.update({"LD_PRELOAD": "/tmp/x"}), "spec.run.env.LD_PRELOAD"),
    ):
        desired = pb.Object()
        desired.CopyFrom(await kim.get("Application", "shop", "web"))
        change(desired.application.spec)
        with pytest.raises(Invalid) as raised:
            await kim.apply([desired])
        assert str(raised.value) == f"Application/shop: {field}: " + english("authorization.field_administrator_only")
    web = await kim.get("Group", "web")
    web.group.metadata.labels["team"] = "b"
    with pytest.raises(Invalid, match=r"metadata\.labels\.team: " + pattern("authorization.label_administrator_only")):
        await kim.apply([web])
    monitor = pb.Object()
    monitor.monitor.metadata.CopyFrom(pb.Metadata(name="look", group="web"))
    monitor.monitor.spec.group.name = "db"
    with pytest.raises(Invalid, match=pattern("authorization.group_not_visible", group="'db'")):
        await kim.apply([monitor])
    await kim.apply([group("new")])
    await kim.delete(Ref("Application", "web", "shop"))


@proves("T71")
async def test_editor_gets_filtered_inventory_and_cannot_try_script_monitor(two_groups: Cluster) -> None:
    """Users, services and disks are hidden because they belong to all tenants of the machine."""
    log = CommandLog()
    authorizer = make_authorizer(log)
    log.must_put(group("web", "n1"), group("db", "n2"), access("kim", Role.EDITOR, "web"))
    inventory = api.InventoryResponse(node="n1", users=["root"], settings="cluster: demo", drbd=["r0"])
    inventory.interfaces.add(name="eth0", link=True, mac="52:54:00:00:00:01", addresses=["10.77.0.200/24"])
    inventory.units.add(name="mail.service")
    inventory.file_systems.add(point="/srv/mail")

    async def serve(request: Any, call: CallContext) -> Any:
        return inventory if isinstance(request, api.InventoryRequest) else api.TryMonitorResponse(node="n1")

    kim = CallContext(Caller(USER, "kim", user=UserIdentity("kim")), None)
    get_inventory, try_monitor = (
        authorizer.wrap_with_authorization(RpcMethod(*_signature(METHODS[f"Nodes/{call}"]), serve=serve)).serve
        for call in ("Inventory", "TryMonitor")
    )
    assert get_inventory is not None
    assert try_monitor is not None
    expected = api.InventoryResponse(node="n1", interfaces=[api.InterfaceFacts(name="eth0", link=True)])
    assert await get_inventory(api.InventoryRequest(node="n1"), kim) == expected
    with pytest.raises(
        Denied,
        match=pattern("authorization.role_required", role="Editor", scope=english("authorization.scope_node_any"))
        + "$",
    ):
        await get_inventory(api.InventoryRequest(node="n2"), kim)
    try_request = api.TryMonitorRequest(node="n1", group="web", name="x")
    try_request.spec.tcp.port = 80
    await try_monitor(try_request, kim)
    try_request.spec.script.command.append("/bin/id")
    with pytest.raises(Invalid, match=pattern("authorization.field_administrator_only")):
        await try_monitor(try_request, kim)


@pytest.mark.parametrize(
    ("later_access", "reason"),
    [
        ([], english("authorization.no_access", actor="kim via office")),
        (
            [access("kim", Role.VIEWER, "web")],
            english(
                "authorization.role_required",
                actor="kim via office",
                action=english("permission.switchover"),
                role="Operator",
                scope=english("authorization.scope_group", group="web"),
            ),
        ),
        ([access("kim", Role.EDITOR, "web")], ""),
    ],
)
async def test_scheduled_operation_is_authorized_again_when_it_starts(
    two_groups: Cluster, later_access: list[pb.Object], reason: str
) -> None:
    admin, office = await two_groups.client(), await enroll_manager(two_groups, Role.OPERATOR)
    await admin.apply([access("kim", Role.OPERATOR, "web", name="first")])
    spec = switchover()
    spec.at.GetCurrentTime()
    spec.at.seconds += 3600
    spec.author.person = "another user"
    created = await office.on_behalf("kim").create_operation(spec)
    scheduled = (await admin.get("Operation", created.metadata.name)).operation
    server = two_groups.members["n1"].server
    assert server.operation_denial_reason(scheduled) == ""
    await admin.apply(later_access) if later_access else None
    await admin.delete(Ref("Access", "", "first"))
    assert reason in server.operation_denial_reason(scheduled)
    assert bool(reason) == bool(server.operation_denial_reason(scheduled))
    await admin.delete(Ref("Manager", "", "office"))
    assert has_message(server.operation_denial_reason(scheduled), "authorization.manager_not_enrolled", name="'office'")
    spec.ClearField("author")
    assert not (await admin.create_operation(spec)).spec.HasField("author"), "a certificate alone gives these rights"


@proves("T71")
async def test_unknown_fields_from_editor_are_not_stored(two_groups: Cluster) -> None:
    """An editor could otherwise store a field today that the nodes execute after an upgrade."""
    await (await two_groups.client()).apply([access("kim", Role.EDITOR, "web")])
    kim = (await enroll_manager(two_groups, Role.EDITOR)).on_behalf("kim")
    newer = vip("other", "web", "10.77.0.101/24")
    plain = newer.virtual_ip.spec.SerializeToString()
    newer.virtual_ip.spec.ParseFromString(plain + b"\xfa\x7f\x02id")
    assert newer.virtual_ip.spec.SerializeToString() != plain
    await kim.apply([newer])
    stored = two_groups.machine.get(Ref("VirtualIP", "web", "other"))
    assert stored is not None
    assert b"\xfa\x7f\x02id" not in stored.SerializeToString()


@proves("T69")
async def test_manager_is_limited_by_its_ceiling(two_groups: Cluster) -> None:
    admin = await two_groups.client()
    await admin.apply([access("kim", Role.ADMINISTRATOR)])
    kim = (await enroll_manager(two_groups, Role.OPERATOR)).on_behalf("kim")
    await kim.create_operation(switchover())
    with pytest.raises(
        Denied,
        match=pattern(
            "authorization.role_required",
            action=english("permission.delete"),
            role="Editor",
            scope=english("authorization.scope_group", group="web"),
        ),
    ):
        await kim.delete(Ref("VirtualIP", "web", "ip"))
    editor = (await enroll_manager(two_groups, Role.EDITOR, name="lab")).on_behalf("kim")
    for spec in (
        pb.OperationSpec(type=pb.OperationSpec.Run, node="n1", command=["id"]),
        pb.OperationSpec(type=pb.OperationSpec.RestartProcess, node="n1", role="guard"),
        pb.OperationSpec(type=pb.OperationSpec.FenceConfirm, node="n1", reason="off"),
        pb.OperationSpec(type=pb.OperationSpec.Switchover, group="web", force=True),
    ):
        with pytest.raises(Denied, match=pattern("authorization.role_required", role="Administrator")):
            await editor.create_operation(spec)
    with pytest.raises(Denied):
        await editor.apply([access("kim", Role.ADMINISTRATOR, name="more")])
    with pytest.raises(Denied):
        await editor.delete(Ref("Manager", "", "office"))


@proves("T69")
@pytest.mark.parametrize("server", ["n1", "n2"])
async def test_administrator_needs_elevation_through_manager(two_groups: Cluster, server: str) -> None:
    admin = await two_groups.client()
    await admin.apply([access("kim", Role.ADMINISTRATOR)])
    office = await enroll_manager(two_groups, Role.ADMINISTRATOR, server)
    plain, elevated = office.on_behalf("kim"), office.on_behalf("kim", elevated=True)
    program = pb.Object()
    program.application.metadata.CopyFrom(pb.Metadata(name="shop", group="web"))
    program.application.spec.run.command.append("/usr/bin/shop")
    run = pb.OperationSpec(type=pb.OperationSpec.Run, node="n1", command=["id"])
    await plain.create_operation(switchover())
    for call in (plain.apply([program]), plain.apply([access("lee", Role.VIEWER)]), plain.create_operation(run)):
        with pytest.raises(ElevationRequired):
            await call
    await elevated.apply([program])
    assert (await elevated.create_operation(run)).spec.actor == "kim via office"
    assert "kim via office" in {obj.event.actor for obj in (await admin.list("Event")).objects}
    for client in (plain, elevated):
        status = await client.status()
        assert {status.cluster.role, *(view.role for view in status.groups)} == {"Administrator"}


@proves("T69")
@pytest.mark.parametrize("server", ["n1", "n2"])
async def test_open_watch_ends_when_manager_is_revoked(two_groups: Cluster, server: str) -> None:
    admin = await two_groups.client()
    await admin.apply([access("kim", Role.VIEWER)])
    office = await enroll_manager(two_groups, Role.OPERATOR, server)
    synced = [asyncio.Event(), asyncio.Event()]

    async def follow(client: Client, ready: asyncio.Event) -> None:
        async for _ in client.watch(["Delay"]):
            ready.set()

    watches = [
        asyncio.create_task(follow(watcher, watcher_synced))
        for watcher, watcher_synced in zip((office, office.on_behalf("kim")), synced, strict=True)
    ]
    async with asyncio.timeout(10):
        for event in synced:
            await event.wait()
        await admin.delete(Ref("Manager", "", "office"))
        for watch in watches:
            with pytest.raises(
                Denied,
                match=pattern(
                    "authorization.manager_not_enrolled", name="'office'", advice=english("authorization.enroll_hint")
                ),
            ):
                await watch
    with pytest.raises(Denied, match=pattern("authorization.manager_not_enrolled")):
        await office.status()


@proves("T68")
async def test_other_certificate_with_manager_name_is_denied(two_groups: Cluster) -> None:
    await enroll_manager(two_groups, Role.OPERATOR)
    files = two_groups.authority.issue("office", MANAGER)
    for server in ("n1", "n2"):
        async with Client(two_groups.context(files, server)) as other:
            with pytest.raises(Denied, match=pattern("authorization.manager_not_enrolled")):
                await other.status()


async def test_watch_follows_permission_changes(two_groups: Cluster) -> None:
    """An object that becomes visible is reported as ADDED, and one that becomes hidden as DELETED."""
    admin = await two_groups.client()
    await admin.apply([access("kim", Role.VIEWER, "web", name="kim")])
    kim = (await enroll_manager(two_groups, Role.OPERATOR)).on_behalf("kim")
    watch = kim.watch(["Group"])

    async def next_change() -> tuple[str, str]:
        async for response in watch:
            for change in response.changes:
                if change.HasField("object"):
                    return api.WatchResponse.Type.Name(change.type), change.object.group.metadata.name
        raise AssertionError

    async with asyncio.timeout(10):
        assert await next_change() == ("ADDED", "web")
        await admin.apply([access("kim", Role.VIEWER, "db", "web", name="kim")])
        assert await next_change() == ("ADDED", "db")
        await admin.apply([access("kim", Role.VIEWER, "db", name="kim")])
        assert await next_change() == ("DELETED", "web")


@proves("T68")
@pytest.mark.parametrize("role", ["node", USER])
async def test_only_manager_can_impersonate_users(two_groups: Cluster, role: str) -> None:
    await (await two_groups.client()).apply([access("kim", Role.ADMINISTRATOR)])
    client = await two_groups.client(role, "n3")
    for server in ("n1", "n2"):
        client.set_servers([f"{m.addresses[0]}:{m.api_port}" for m in two_groups.specs if m.name == server])
        with pytest.raises(Denied, match=pattern("authentication.impersonation_denied")):
            await client.on_behalf("kim").list("Group")


@pytest.mark.parametrize("name", ["kim", "김철수", 'Kim, "Chul" <x>;+\\', "a/b%20c"])
@pytest.mark.parametrize("server", ["n1", "n2"])
async def test_user_certificate_gets_permissions_of_its_access_object(
    two_groups: Cluster, server: str, name: str
) -> None:
    await (await two_groups.client()).apply([access(name, Role.OPERATOR, "web", name="one")])
    files = two_groups.authority.issue("x", USER, common_name=name)
    async with Client(two_groups.context(files, server)) as user:
        assert (await user.create_operation(switchover())).spec.actor == name
        with pytest.raises(Denied):
            await user.delete(Ref("VirtualIP", "web", "ip"))


@proves("T68")
@pytest.mark.parametrize("server", ["n1", "n2"])
@pytest.mark.parametrize("role", [USER, MANAGER])
async def test_only_members_can_forward_caller_identity(two_groups: Cluster, role: str, server: str) -> None:
    await (await two_groups.client()).apply([access("office", Role.VIEWER)])
    client = (
        await enroll_manager(two_groups, Role.VIEWER, server)
        if role == MANAGER
        else await two_groups.client(role, "office", server)
    )
    assert (await client.list("Group")).objects
    for claimed in ("admin/admin", "node/n1", "person/kim", "manager/office"):
        client.metadata = ((FORWARDED_KEY, claimed), (CERTIFICATE_KEY, "0" * 64))
        with pytest.raises(Denied, match=pattern("authentication.forwarding_denied", name="'office'")):
            await client.list("Group")
    client.metadata = ((CERTIFICATE_KEY, "0" * 64),)
    assert (await client.list("Group")).objects
    for claimed in ("kim", '{"person": "kim\\nadmin"}', '{"person": ["kim"]}'):
        client.metadata = ((ON_BEHALF_KEY, claimed),)
        with pytest.raises((Invalid, Denied)):
            await client.list("Group")


async def test_manager_without_impersonation_sees_every_event(two_groups: Cluster) -> None:
    """The manager archives the events, so a missing event number would be a gap in its archive."""
    await (await two_groups.client()).apply([access("kim", Role.VIEWER, "web")])
    office = await enroll_manager(two_groups, Role.VIEWER)
    numbers = [int(obj.event.metadata.name[1:]) for obj in (await office.list("Event")).objects]
    assert numbers == list(range(1, len(numbers) + 1))
    assert len(numbers) > 5


@proves("T70")
async def test_drain_needs_role_in_every_group_of_node_and_denial_hides_group_names(two_groups: Cluster) -> None:
    admin = await two_groups.client()
    await admin.apply([access("kim", Role.OPERATOR, "web", "db"), access("park", Role.OPERATOR, "web")])
    office = await enroll_manager(two_groups, Role.OPERATOR)
    drain = pb.OperationSpec(type=pb.OperationSpec.Drain, node="n1")
    operation = await office.on_behalf("kim").create_operation(drain)
    listed = await office.on_behalf("kim").list("Operation")
    assert [obj.operation.metadata.name for obj in listed.objects] == [operation.metadata.name]
    with pytest.raises(Denied) as raised:
        await office.on_behalf("park").create_operation(drain)
    text = english(
        "authorization.role_required",
        actor="park via office",
        action=english("permission.drain"),
        role="Operator",
        scope=english("authorization.scope_node_all"),
    )
    assert str(raised.value) == text
    assert not (await office.on_behalf("park").list("Operation")).objects


@proves("T70")
async def test_node_events_are_visible_unless_they_name_other_groups(two_groups: Cluster) -> None:
    admin = await two_groups.client()
    await admin.apply([access("kim", Role.VIEWER, "web")])
    events = [pb.Event(reason="NodeReady", message="n1 is ready"), pb.Event(reason="NodeRebooting", cause="db moved")]
    for event in events:
        event.regarding.CopyFrom(pb.Key(kind="Node", name="n1"))
    await admin.report("n1", events=events)
    kim = (await enroll_manager(two_groups, Role.OPERATOR)).on_behalf("kim")
    visible = [obj.event for obj in (await kim.list("Event")).objects if obj.event.regarding.kind == "Node"]
    assert [event.message for event in visible] == ["n1 is ready"]


async def test_list_limit_counts_only_visible_objects(two_groups: Cluster) -> None:
    admin = await two_groups.client()
    await admin.apply([access("kim", Role.VIEWER, "web")])
    await admin.delete(Ref("VirtualIP", "db", "dbip"))
    kim = (await enroll_manager(two_groups, Role.OPERATOR)).on_behalf("kim")
    (event,) = (await kim.list("Event", limit=1)).objects
    assert event.event.regarding.group == "web" or event.event.regarding.name == "web"


async def test_status_delta_watch_is_filtered_and_relists_when_permissions_change() -> None:
    log, more = CommandLog(), asyncio.Event()
    authorizer = make_authorizer(log)
    log.must_put(group("web"), group("db"), access("kim", Role.VIEWER, "web", name="kim"))

    async def stream_changes(request: Any, call: CallContext) -> AsyncIterator[api.StatusResponse]:
        response = api.StatusResponse(changes=True, gone_groups=["db", "web"], gone_nodes=["n9"])
        response.groups.extend([api.GroupView(name="db"), api.GroupView(name="web")])
        response.figures["n1"].monitors.add(group="db")
        response.figures["n1"].connections.add(group="db")
        yield response
        await more.wait()

    watch = RpcMethod(*_signature(METHODS["Status/Watch"]), stream=stream_changes)
    kim = Caller(USER, "kim", user=UserIdentity("kim"))
    responses = authorizer.wrap_with_authorization(watch).stream(
        api.StatusRequest(changes_only=True), CallContext(kim, None)
    )  # type: ignore[misc]
    filtered = await anext(responses)
    assert (filtered.changes, list(filtered.gone_groups), list(filtered.gone_nodes)) == (True, ["web"], ["n9"])
    assert [view.name for view in filtered.groups] == ["web"]
    assert "n1" in filtered.figures
    assert not filtered.figures["n1"].monitors
    assert not filtered.figures["n1"].connections
    log.must_put(access("kim", Role.VIEWER, "db", "web", name="kim"))
    with pytest.raises(Relist):
        await anext(responses)


def test_administrator_access_limited_to_groups_is_rejected() -> None:
    (fault,) = check_objects([access("kim", Role.ADMINISTRATOR, "web", name="kim")], CommandLog().machine)
    assert str(fault) == "Access/kim: spec.role: " + english("validation.administrator_scope")


@proves("T75")
async def test_offer_is_denied_to_a_certificate_that_only_has_the_name_of_a_node(cluster: Cluster) -> None:
    client = await cluster.client("admin", "n2", "n1")
    with pytest.raises(Denied):
        await client.call("/hasys.v1.Nodes/ReadOffer", api.ReadOfferRequest(offer="one"), api.ReadOfferResponse, 5.0)


@pytest.mark.parametrize(
    ("field", "spec"),
    [
        ("application", {"run": {"command": ["shop"], "env": {"DSN": "s3cret"}}}),
        ("command", {"run": {"command": ["up"]}, "undo": {"command": ["down"], "env": {"DSN": "s3cret"}}}),
        ("database", {"start": ["up"], "stop": ["down"], "env": {"DSN": "s3cret"}}),
        ("monitor", {"script": {"command": ["check"], "env": {"DSN": "s3cret"}}}),
    ],
)
async def test_environment_is_hidden_and_its_placeholder_is_never_stored(
    two_groups: Cluster, field: str, spec: dict[str, Any]
) -> None:
    admin = await two_groups.client()
    original = pb.Object(**{field: {"metadata": {"name": "shop", "group": "web"}, "spec": spec}})
    await admin.apply([original, access("kim", Role.EDITOR, "web")])
    kim, kind = (await enroll_manager(two_groups, Role.EDITOR)).on_behalf("kim"), ref_of(original).kind

    async def previous_manifest() -> str:
        events = [obj.event for obj in (await kim.list("Event")).objects if obj.event.before]
        return max(events, key=lambda event: event.metadata.resource_version).before

    export = await kim.get(kind, "shop", "web")
    getattr(export, field).metadata.labels["note"] = "edited"
    await kim.apply([export])
    assert "s3cret" in str(await admin.get(kind, "shop", "web"))
    assert '"DSN":"(hidden)"' in await previous_manifest()
    assert "s3cret" not in f"{export} {await kim.list()} {await kim.list('Event')}"

    await admin.apply([pb.Object.FromString(original.SerializeToString().replace(b"s3cret", b"change"))])
    assert '"DSN":"(hidden-earlier)"' in await previous_manifest()

    getattr(export, field).metadata.CopyFrom(pb.Metadata(name="copy", group="web"))
    with pytest.raises(Invalid) as raised:
        await admin.apply([export])
    assert str(raised.value).endswith("env.DSN: " + english("validation.hidden_value"))
