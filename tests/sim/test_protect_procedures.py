"""The procedures of ``hasys protect`` and ``hasys unprotect`` leave the service on one node, with its data."""

import re
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, nullcontext, suppress
from copy import deepcopy
from dataclasses import replace
from functools import partial
from ipaddress import ip_interface
from typing import Any
from unittest.mock import AsyncMock, patch

import pytest

from hasys.api.schema.node_steps.base import parse_command
from hasys.features.protect.steps.proof.setting_changes import SettingChange, changing
from hasys.features.protect.workflow.group_change.checks import fetch_changeable
from hasys.features.protect.workflow.group_change.editor import GroupEditor
from hasys.features.protect.workflow.group_change.transition import GroupChange
from hasys.features.protect.workflow.procedures.existing_group import ChangePlan, change_and_prove, resolve_interrupted
from hasys.features.protect.workflow.procedures.handback import remove_group
from hasys.features.protect.workflow.procedures.new_group import NewGroup, create_from_inspection, create_from_module
from hasys.features.protect.workflow.procedures.removal import remove_parts
from hasys.features.protect.workflow.procedures.rollback import apply_or_roll_back
from hasys.features.protect.workflow.procedures.session import Session
from hasys.features.protect.workflow.procedures.standbys import Standbys
from hasys.features.protect.workflow.procedures.verification import DRILL, NONE, SWITCHOVER, ProofOptions, ProofPlan
from hasys.features.protect.workflow.protect import load_manifest, plan_protect, take_over_on
from hasys.features.protect.workflow.service_manifest import render_parts
from hasys.model.errors import HasysError, NotFound, Refused, Unavailable, Unknown
from hasys.model.preparation import Needs, StandbyPlan
from hasys.model.scheduled_jobs import JobPlan
from hasys.model.service_protection import DataDisk, Findings, Listener, Prerequisites, ServiceProfile, UnitProfile
from hasys.modules.builtin import builtin_modules
from hasys.modules.definition import is_condition_met
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.group_settings.layout import Layout, group_ref, layout_of
from hasys.workflows.installation.modules import InstallPlan, plan_install
from tests.support.cli.simulated_nodes import exited
from tests.support.messages import has_message, pattern
from tests.support.protection import (
    DIRECTORY,
    GROUP,
    UNIT,
    UNPROTECTED,
    WORKER,
    Declined,
    ProtectionCluster,
    State,
    User,
    protected_on,
    protection_cluster,
)

NODES, ADDRESS = ("n1", "n2"), ip_interface("192.0.2.100/24")
PROFILE = ServiceProfile(UNIT, Prerequisites("n1", UNIT), data_directories=(DIRECTORY,))
STANDBYS = Standbys(Needs(GROUP, "n1"), [StandbyPlan("n2", has_work=True)], Findings())
NEW_GROUP = NewGroup(GROUP, PROFILE, ADDRESS, JobPlan(), STANDBYS, None, lambda: None)
PROTECTED = protected_on("n1")


@pytest.fixture
def cluster() -> Iterator[ProtectionCluster]:
    with protection_cluster() as cluster:
        yield cluster


def proof_plan(method: str = "", drill_obstacle: str = "") -> ProofPlan:
    settings = {"automatic": method in ("", DRILL) and not drill_obstacle}
    spec = {"tcp": {"host": "127.0.0.1", "port": 3306}, "action": "Alert", "proof": settings}
    monitor = pb.Monitor(metadata={"name": "db-proof", "group": GROUP}, spec=spec)
    return ProofPlan(monitor, ProofOptions(method=method), "", drill_obstacle)


def protect(session: Session, **changes: Any) -> None:
    """Protect the service without a module. If its profile has a port, it never listens there."""
    group = replace(NEW_GROUP, **changes)
    plan = session.run(lambda client: plan_protect(client, group.profile, GROUP, NODES, ADDRESS))
    create_from_inspection(session, group, plan, lambda listener, address: False)


def plan_module(session: Session, **given: str) -> InstallPlan:
    module, values = builtin_modules()["mariadb"], {}
    given = {"address": str(ADDRESS), "check-address": "no", "config": "local"} | given
    for parameter in module.parameters:
        if is_condition_met(parameter.when, values):
            values[parameter.name] = given.get(parameter.name, parameter.default)
    return session.run(lambda client: plan_install(client, module, GROUP, NODES, values))


def protect_with_module(session: Session) -> None:
    create_from_module(session, NEW_GROUP, plan_module(session), None, lambda plan: None)


def add_worker(session: Session, proof: ProofPlan | None = None, **changes: Any) -> None:
    before = layout_of(session.run(lambda client: fetch_changeable(client, GROUP)).values())
    profile, editor = (
        ServiceProfile("", Prerequisites("n1", ""), parts=(UnitProfile(WORKER),)),
        GroupEditor(before, GROUP),
    )
    editor.add(load_manifest(render_parts(profile, GROUP, "n1", has_address=True, both_may_write=False)).objects)
    after = editor.finish({})

    def edit_again() -> Layout:
        edited = deepcopy(after)
        edited[group_ref(GROUP)].group.metadata.labels["edited"] = "again"
        return edited

    plan = ChangePlan(GroupChange(GROUP, "n1", before, after, {WORKER: ()}), STANDBYS, JobPlan(), edit_again)
    plan = replace(plan, **changes)
    change_and_prove(session, GROUP, lambda: plan, lambda objects: proof, is_proof_requested=False, adds_units=True)


def prove(session: Session) -> None:
    change_and_prove(session, GROUP, None, lambda _: proof_plan(SWITCHOVER), is_proof_requested=True, adds_units=False)


def remove_worker(session: Session) -> None:
    remove_parts(session, GROUP, [WORKER], [])


def unprotect(session: Session) -> None:
    remove_group(session, GROUP, lambda group: "")


def run(cluster: ProtectionCluster, *procedures: Callable[[Session], object]) -> None:
    for procedure in procedures:
        procedure(cluster.open_session(User()))


def has_requested(text: str) -> Callable[[list[Any]], bool]:
    return lambda changes: text in str(changes[-1])


# ------------------------------------------------------------ consent
PROCEDURES = pytest.mark.parametrize(
    ("setup", "procedure", "default"),
    [
        ((), protect, True),
        ((), protect_with_module, True),
        ((protect,), add_worker, True),
        ((protect,), prove, True),
        ((protect, add_worker), remove_worker, False),
        ((protect,), unprotect, False),
    ],
)


@PROCEDURES
def test_nothing_changes_without_consent(cluster: ProtectionCluster, setup: Any, procedure: Any, default: bool) -> None:
    run(cluster, *setup)
    before, user = (cluster.settle(), cluster.find_worker()), User(confirms=False)
    procedure(cluster.open_session(user, dry_run=True))
    procedure(cluster.open_session(user, dry_run=True, yes=True))
    assert user.defaults == []
    with pytest.raises(Declined):
        procedure(cluster.open_session(user))
    assert (user.defaults, user.changes) == ([default], [])
    assert (cluster.settle(), cluster.find_worker()) == before
    procedure(cluster.open_session(user, yes=True))
    assert user.defaults == [default]
    assert (cluster.settle(), cluster.find_worker()) != before


def test_manifest_is_saved_before_the_first_change_unless_the_user_declines(cluster: ProtectionCluster) -> None:
    def save() -> None:
        saved.append(len(user.changes))

    saved: list[int] = []
    with pytest.raises(Declined):
        protect(cluster.open_session(user := User(confirms=False)), save_manifest=save)
    assert saved == []
    for dry_run in (True, False):
        protect(cluster.open_session(user := User(), dry_run=dry_run), save_manifest=save)
    assert saved == [0, 0]


def test_group_that_appears_during_the_question_is_not_rolled_back(cluster: ProtectionCluster) -> None:
    session = replace(cluster.open_session(User()), confirm=lambda default: run(cluster, protect))
    with pytest.raises(Refused, match=pattern("protect.group_exists")):
        protect(session)
    assert cluster.settle() == PROTECTED


# ------------------------------------------------------------ a new group
@pytest.mark.parametrize("procedure", [protect, protect_with_module])
def test_service_moves_into_its_group_and_back(cluster: ProtectionCluster, procedure: Any) -> None:
    procedure(cluster.open_session(user := User()))
    assert cluster.settle() == PROTECTED
    assert has_message(user.lines[-2], "protect.redundant")
    assert has_message(user.lines[-1], "protect.client_address", address=ADDRESS.ip)
    run(cluster, unprotect)
    assert cluster.settle() == UNPROTECTED


@pytest.mark.parametrize("procedure", [protect, protect_with_module])
@pytest.mark.parametrize("step", ["download-packages", "start-preparation", "watch-preparation"])
def test_failed_preparation_does_not_touch_the_service(cluster: ProtectionCluster, procedure: Any, step: str) -> None:
    cluster.failing_steps = [("n2", step)]
    with pytest.raises(Refused, match=r"^n2: the disk is full$"):
        procedure(cluster.open_session(user := User()))
    assert cluster.settle() == UNPROTECTED
    assert all(change.spec.node == "n2" for change in user.changes)


@pytest.mark.parametrize("fails", [False, True])
def test_generated_units_stay_only_if_the_standby_gets_them(cluster: ProtectionCluster, fails: bool) -> None:
    @contextmanager
    def install_units() -> Iterator[None]:
        units.append(UNIT)
        try:
            yield
        except Refused:
            units.clear()
            raise

    units: list[str] = []
    cluster.failing_steps = [("n2", "start-preparation")] * fails
    standbys = replace(STANDBYS, plans=[StandbyPlan("n2")], install_units=install_units)
    with pytest.raises(Refused) if fails else nullcontext():
        protect(cluster.open_session(User()), standbys=standbys)
    assert (cluster.settle(), units) == ((UNPROTECTED, []) if fails else (PROTECTED, [UNIT]))


@pytest.mark.parametrize(("node", "step"), [("n1", "save"), ("n1", "take-over"), ("n1", "forget"), ("n2", "take-over")])
def test_failed_step_returns_the_service_to_systemd(cluster: ProtectionCluster, node: str, step: str) -> None:
    cluster.failing_steps = [(node, f"service {step}")]
    with pytest.raises(Refused, match=f"(?s){node}: the disk is full.*" + pattern("protect.rolled_back", node="n1")):
        run(cluster, protect)
    assert (cluster.settle(), cluster.machine.group(GROUP)) == (UNPROTECTED, None)
    run(cluster, protect)
    assert cluster.settle() == PROTECTED


@pytest.mark.parametrize("procedure", [protect, protect_with_module])
def test_service_that_does_not_start_returns_to_systemd(cluster: ProtectionCluster, procedure: Any) -> None:
    cluster.nodes.starts_fail = True
    with pytest.raises(Refused, match=pattern("protect.rolled_back")):
        run(cluster, procedure)
    assert (cluster.settle(), cluster.machine.group(GROUP)) == (UNPROTECTED, None)


def test_service_that_does_not_listen_never_reaches_the_standby(
    cluster: ProtectionCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def call_directly(function: Any, *arguments: Any) -> Any:
        return function(*arguments)

    monkeypatch.setattr("asyncio.to_thread", call_directly)  # Virtual time would not wait for a thread.
    standby = cluster.nodes.servers["n2"]
    standby.is_enabled = standby.is_active = True
    with pytest.raises(Refused, match=pattern("protect.not_listening")):
        protect(cluster.open_session(User()), profile=replace(PROFILE, listeners=(Listener("tcp", 3306, "0.0.0.0"),)))
    assert cluster.settle() == State(in_systemd=NODES)


def test_failed_rollback_names_the_command_that_completes_it(cluster: ProtectionCluster) -> None:
    cluster.failing_steps = [("n2", "take-over"), *[("n1", "hand-back")] * 2]
    with pytest.raises(Refused, match=pattern("protect.rollback_failed", group=GROUP)):
        run(cluster, protect)
    assert cluster.settle() == State(remedies=("hasys unprotect db",))
    run(cluster, unprotect)
    assert cluster.settle() == UNPROTECTED


@pytest.mark.parametrize("fails", [False, True])
@pytest.mark.parametrize("procedure", ["inspection", "module", "addition"])
def test_settings_change_and_return_while_systemd_runs_the_service(
    cluster: ProtectionCluster, procedure: str, fails: bool
) -> None:
    def note(step: str) -> None:
        steps.append((step, first.runs_worker if procedure == "addition" else first.is_active))

    steps: list[tuple[str, bool]] = []
    first, session = cluster.nodes.servers["n1"], cluster.open_session(User())
    change = SettingChange(UNIT, ("sync_binlog = 1",), partial(note, "apply"), partial(note, "undo"))
    settings = partial(changing, [change], session.on_progress, session.on_warning)
    run(cluster, *[protect] * (procedure == "addition"))
    cluster.nodes.failing_units = {WORKER if procedure == "addition" else UNIT} if fails else set()
    with pytest.raises(Refused) if fails else nullcontext():
        if procedure == "module":
            group = replace(NEW_GROUP, change_settings=settings)
            create_from_module(session, group, plan_module(session), None, lambda plan: None)
        else:
            (add_worker if procedure == "addition" else protect)(session, change_settings=settings)
    assert steps == [("apply", True), ("undo", True)][: 1 + fails]


def test_rollback_gives_its_reason_first(cluster: ProtectionCluster) -> None:
    cluster.failing_steps = [("n2", "take-over")]
    with pytest.raises(Refused):
        protect(cluster.open_session(user := User()))
    assert re.match("n2: the disk is full\n" + pattern("protect.rolling_back"), user.warnings[0])


def test_rollback_does_not_start_a_service_that_its_module_gave_to_another_node(cluster: ProtectionCluster) -> None:
    def give_to_standby() -> None:
        first.is_active = first.is_enabled = False
        second.is_active = second.is_enabled = True
        raise Refused("the installation was undone")

    first, second = (cluster.nodes.servers[name] for name in NODES)
    with pytest.raises(Refused, match=pattern("protect.rolled_back", node="n2")):
        apply_or_roll_back(cluster.open_session(User()), PROFILE, GROUP, give_to_standby, lambda: "n2")
    assert cluster.settle() == State(in_systemd=("n2",))


def test_rollback_does_not_take_a_standbys_own_server_for_the_service(cluster: ProtectionCluster) -> None:
    async def run_command(node: str, command: Sequence[str]) -> pb.RunResult | None:
        # The start succeeds, but the unit is still activating.
        return exited() if node == "n1" and "systemctl start" in " ".join(command) else await usual(node, command)

    usual, cluster.nodes.run_command = cluster.nodes.run_command, run_command
    first, second = (cluster.nodes.servers[name] for name in NODES)
    second.is_active = second.is_enabled = True
    cluster.failing_steps = [("n2", "disable --now")]
    with pytest.raises(Refused, match=pattern("protect.rolled_back", node="n1")):
        run(cluster, protect_with_module)
    assert first.is_active


def protect_disk(session: Session) -> None:
    protect(session, profile=replace(PROFILE, data_directories=(), disks=(DataDisk("/dev/san", DIRECTORY, "xfs"),)))


@pytest.mark.parametrize(("node", "step"), [("n1", "take-disk"), ("n1", "forget"), ("n2", "take-disk")])
def test_failed_step_returns_the_disk_with_the_service(cluster: ProtectionCluster, node: str, step: str) -> None:
    cluster.failing_steps = [(node, f"service {step}")]
    with pytest.raises(Refused, match=pattern("protect.rolled_back", node="n1")):
        run(cluster, protect_disk)
    assert (cluster.settle(), cluster.disk_users) == (UNPROTECTED, {"n1"})


@pytest.mark.parametrize(("setup", "procedure"), [((), protect_disk), ((protect_disk,), unprotect)])
def test_disk_returns_with_the_service_after_ctrl_c_at_any_step(setup: Any, procedure: Any) -> None:
    with protection_cluster() as cluster:
        run(cluster, *setup)
        procedure(cluster.open_session(control := User()))
        assert cluster.disk_users == set(cluster.settle().in_systemd)
    assert len(control.changes) > 5
    for step in range(1, len(control.changes)):
        with protection_cluster() as cluster:
            run(cluster, *setup)
            user = User(interrupts_at=lambda changes, step=step: len(changes) == step)
            with suppress(Refused, KeyboardInterrupt):
                procedure(cluster.open_session(user))
            assert cluster.find_service() == ["n1"], step
            if setup:
                with suppress(NotFound):
                    run(cluster, unprotect)
            assert (cluster.settle(), cluster.disk_users) == (UNPROTECTED, {"n1"}), step


def test_disk_that_another_node_has_mounted_meanwhile_is_not_mounted_again(cluster: ProtectionCluster) -> None:
    refusal = pattern("protect_disk.used_on_other_node", node="n2")
    cluster.disk_users.add("n2")
    with pytest.raises(Refused, match=refusal):
        run(cluster, protect_disk)
    assert cluster.settle() == UNPROTECTED
    cluster.disk_users.remove("n2")
    run(cluster, protect_disk)
    protected = cluster.settle()
    cluster.disk_users.add("n2")
    with pytest.raises(Refused, match=refusal):
        run(cluster, unprotect)
    assert (cluster.settle(), cluster.disk_users) == (protected, {"n2"})
    cluster.disk_users.clear()
    run(cluster, unprotect)
    assert (cluster.settle(), cluster.disk_users) == (UNPROTECTED, {"n1"})


def test_standby_without_the_link_to_the_disk_is_refused(cluster: ProtectionCluster) -> None:
    profile = replace(PROFILE, data_directories=(), disks=(DataDisk("/dev/san", "/srv/san", "xfs"),))
    with pytest.raises(Refused, match=pattern("protect_disk.link_missing", path=DIRECTORY, node="n2")):
        protect(cluster.open_session(User()), profile=replace(profile, aliases=(DIRECTORY,)))
    assert (cluster.settle(), cluster.disk_users) == (UNPROTECTED, {"n1"})


def test_standby_without_the_link_to_replicated_data_is_refused(cluster: ProtectionCluster) -> None:
    profile = replace(PROFILE, data_links={f"/var/lib/notes{number}": f"{DIRECTORY}/{number}" for number in range(12)})
    refusal = pattern("protect.data_link_missing", path="/var/lib/notes0", node="n2")
    with pytest.raises(Refused, match=refusal):
        protect(cluster.open_session(User()), profile=profile)
    assert cluster.settle() == UNPROTECTED
    with patch("hasys.features.protect.workflow.procedures.new_group.check_links", AsyncMock()):
        protect(cluster.open_session(User()), profile=profile)
    with pytest.raises(Refused, match=refusal):  # As for a server that is added later.
        cluster.open_session(User()).run(lambda client: take_over_on(client, "n2", GROUP))


def test_added_unit_is_refused_without_its_link_on_the_standby(cluster: ProtectionCluster) -> None:
    run(cluster, protect)
    with pytest.raises(Refused, match=pattern("protect.data_link_missing", path="/var/lib/queue", node="n2")):
        add_worker(cluster.open_session(User()), data_links={"/var/lib/queue": f"{DIRECTORY}/queue"})
    assert cluster.settle() == PROTECTED


def test_link_that_moves_with_the_data_is_not_demanded_of_the_standby(cluster: ProtectionCluster) -> None:
    run(cluster, protect)
    add_worker(cluster.open_session(User()), data_links={f"{DIRECTORY}/uploads": "/srv/uploads"})
    assert (cluster.settle(), cluster.find_worker()) == (PROTECTED, ["hasys on n1"])


def test_new_node_without_the_link_to_the_disk_is_refused(cluster: ProtectionCluster) -> None:
    profile = replace(PROFILE, data_directories=(), disks=(DataDisk("/dev/san", "/srv/san", "xfs"),))
    with patch("hasys.features.protect.workflow.procedures.new_group.check_standbys", AsyncMock()):
        protect(cluster.open_session(User()), profile=replace(profile, aliases=("/var/lib/my notes",)))
    with pytest.raises(Refused, match=pattern("protect_disk.link_missing", path="/var/lib/my notes", node="n2")):
        cluster.open_session(User()).run(lambda client: take_over_on(client, "n2", GROUP))


def test_group_that_was_created_since_the_plan_is_left_alone(cluster: ProtectionCluster) -> None:
    session = cluster.open_session(User())
    plan = plan_module(session)
    protect(cluster.open_session(User()))
    with pytest.raises(Refused, match=pattern("protect.group_exists")):
        create_from_module(session, NEW_GROUP, plan, None, lambda plan: None)
    assert cluster.settle() == PROTECTED


def test_provisional_plan_is_replaced_after_the_preparation(cluster: ProtectionCluster) -> None:
    def plan_again() -> InstallPlan:
        assert "start-preparation" in str(user.changes)
        return final

    session, installed = cluster.open_session(user := User()), []
    provisional = replace(plan_module(session, address="192.0.2.99/24"), warnings=["shown"])
    final = replace(plan_module(session), warnings=["shown", "new"])
    create_from_module(session, NEW_GROUP, provisional, plan_again, installed.append)
    assert (cluster.settle(), user.warnings, installed) == (PROTECTED, ["new"], [final])
    assert [obj.virtual_ip.spec.address for obj in cluster.machine.list("VirtualIP")] == [str(ADDRESS)]


def test_systemd_does_not_get_a_service_whose_data_has_moved_to_a_volume(cluster: ProtectionCluster) -> None:
    session, cluster.nodes.starts_fail = cluster.open_session(user := User()), True
    plan = plan_module(session, data="volume", device="/dev/sdb", resource="data")
    with pytest.raises(Refused):
        create_from_module(session, NEW_GROUP, plan, None, lambda plan: None)
    assert (cluster.nodes.is_on_volume, cluster.settle().in_systemd) == (True, ())
    assert not has_message("\n".join(user.warnings), "protect.rolling_back")


@pytest.mark.parametrize("procedure", [protect, protect_with_module])
def test_ctrl_c_at_any_step_returns_the_service_to_systemd(procedure: Any) -> None:
    with protection_cluster() as cluster:
        procedure(cluster.open_session(control := User()))
    assert len(control.changes) > 5
    # The last change only removes the record of the finished command, which ignores Ctrl-C.
    for step in range(1, len(control.changes)):
        with protection_cluster() as cluster:
            user = User(interrupts_at=lambda changes, step=step: len(changes) == step)
            with pytest.raises((KeyboardInterrupt, Refused)) as raised:
                procedure(cluster.open_session(user))
            is_preparing = re.search("download-packages|-preparation", str(control.changes[step - 1])) is not None
            assert has_message(str(raised.value), "protect.rolled_back") != is_preparing, step
            assert (cluster.settle(), cluster.machine.group(GROUP)) == (UNPROTECTED, None), step


def test_ctrl_c_does_not_stop_a_rollback(cluster: ProtectionCluster) -> None:
    cluster.failing_steps = [("n2", "take-over")]
    with pytest.raises((KeyboardInterrupt, Refused), match=pattern("protect.rolled_back")):
        protect(cluster.open_session(user := User(interrupts_at=has_requested("type: Stop"))))
    assert (user.has_interrupted, cluster.settle()) == (True, UNPROTECTED)


# ------------------------------------------------------------ the proof
@pytest.mark.parametrize(
    ("method", "active", "proofs"),
    [
        ("", "n1", {"n2": "Passed"}),
        (DRILL, "n1", {"n2": "Passed"}),
        (SWITCHOVER, "n2", {"n2": "Passed"}),
        (NONE, "n1", {}),
    ],
)
def test_only_a_switchover_moves_the_service(
    cluster: ProtectionCluster, method: str, active: str, proofs: dict[str, str]
) -> None:
    protect(cluster.open_session(user := User()), proof=proof_plan(method))
    assert (cluster.settle(), cluster.read_proofs()) == (protected_on(active), proofs)
    assert (user.warnings, user.offers) == ([], [])


@pytest.mark.parametrize(("broken", "code"), [("n1", "proof.answer_changed"), ("n2", "proof.failed_on")])
@pytest.mark.parametrize("method", ["", DRILL, SWITCHOVER])
def test_failed_proof_keeps_the_group_and_is_an_error_only_if_requested(
    cluster: ProtectionCluster, method: str, broken: str, code: str
) -> None:
    cluster.broken_nodes = {broken}
    session = cluster.open_session(user := User())
    with pytest.raises(Refused, match=pattern(code)) if method else nullcontext():
        protect(session, proof=proof_plan(method))
    assert cluster.settle() == PROTECTED
    assert [has_message(line, code) for line in user.warnings] == ([] if method else [True])
    assert has_message(user.lines[-1], "protect.client_address")


def test_drill_that_cannot_start_keeps_the_group(cluster: ProtectionCluster) -> None:
    cluster.failing_steps = [("n2", "drill")]
    with pytest.raises(Refused, match=pattern("proof.inconclusive_on")):
        protect(cluster.open_session(User()), proof=proof_plan(DRILL))
    assert (cluster.settle(), cluster.read_proofs()) == (PROTECTED, {})


@pytest.mark.parametrize(("yes", "accepts", "active"), [(False, True, "n2"), (False, False, "n1"), (True, True, "n1")])
def test_switchover_replaces_an_impossible_drill_only_if_the_user_wants_it(
    cluster: ProtectionCluster, yes: bool, accepts: bool, active: str
) -> None:
    user = User(accepts_offer=accepts)
    protect(cluster.open_session(user, yes=yes), proof=proof_plan(drill_obstacle="a shared disk"))
    assert (cluster.settle(), len(user.offers)) == (protected_on(active), int(not yes))
    assert has_message("\n".join(user.warnings), "proof.advise_switchover") == (active == "n1")


@pytest.mark.parametrize(("method", "request_text"), [(DRILL, '"drill"'), (SWITCHOVER, "type: Switchover")])
def test_ctrl_c_during_the_proof_keeps_the_group_on_its_node(
    cluster: ProtectionCluster, method: str, request_text: str
) -> None:
    user = User(interrupts_at=has_requested(request_text))
    with pytest.raises(KeyboardInterrupt):
        protect(cluster.open_session(user), proof=proof_plan(method))
    assert cluster.settle() == PROTECTED
    assert has_message(user.warnings[-1], "proof.interrupted")


# ------------------------------------------------------------ an existing group
@pytest.mark.parametrize(("first_proof", "expected"), [(NONE, {}), ("", {"n2": "Failed"})])
def test_added_unit_repeats_only_an_automatic_proof(
    cluster: ProtectionCluster, first_proof: str, expected: dict[str, str]
) -> None:
    protect(cluster.open_session(User()), proof=proof_plan(first_proof))
    cluster.broken_nodes = {"n2"}
    add_worker(cluster.open_session(user := User(), dry_run=True), proof_plan())
    assert user.changes == []
    add_worker(cluster.open_session(user), proof_plan())
    assert (cluster.settle(), cluster.find_worker(), cluster.read_proofs()) == (PROTECTED, ["hasys on n1"], expected)
    assert user.defaults == [True]


def test_group_moves_to_the_node_of_the_added_unit(cluster: ProtectionCluster) -> None:
    run(cluster, protect, prove)
    assert cluster.settle() == protected_on("n2")
    run(cluster, add_worker)
    assert (cluster.settle(), cluster.find_worker()) == (PROTECTED, ["hasys on n1"])
    assert cluster.machine.group(GROUP).metadata.labels["edited"] == "again"
    run(cluster, remove_worker)
    assert (cluster.settle(), cluster.find_worker()) == (PROTECTED, ["systemd on n1"])


@pytest.mark.parametrize("step", [("n2", "start-preparation"), ("n1", "take-over"), ("n2", "take-over"), None])
def test_failed_addition_leaves_the_unit_to_systemd(cluster: ProtectionCluster, step: tuple[str, str] | None) -> None:
    run(cluster, protect)
    cluster.failing_steps, cluster.nodes.failing_units = ([step], set()) if step else ([], {WORKER})
    with pytest.raises(Refused, match="the disk is full" if step else pattern("group_change.undone")):
        run(cluster, add_worker)
    assert (cluster.settle(), cluster.find_worker()) == (PROTECTED, ["systemd on n1"])


def test_ctrl_c_at_any_step_undoes_an_addition() -> None:
    with protection_cluster() as cluster:
        run(cluster, protect)
        add_worker(cluster.open_session(control := User()))
    assert len(control.changes) > 5
    for step in range(1, len(control.changes)):
        with protection_cluster() as cluster:
            run(cluster, protect)
            with pytest.raises(KeyboardInterrupt):
                add_worker(cluster.open_session(User(interrupts_at=lambda changes, step=step: len(changes) == step)))
            assert (cluster.settle(), cluster.find_worker()) == (PROTECTED, ["systemd on n1"]), step


def test_failed_undo_is_completed_later(cluster: ProtectionCluster) -> None:
    run(cluster, protect)
    cluster.failing_steps, cluster.nodes.failing_units = [("n1", "hand-back")] * 2, {WORKER}
    with pytest.raises(Refused, match=pattern("group_change.undo_failed")):
        run(cluster, add_worker)
    assert has_message(resolve_interrupted(cluster.open_session(User(), dry_run=True), GROUP), "group_change.plan_undo")
    assert (cluster.settle().remedies, cluster.find_worker()) == (("hasys protect --group db",), [])
    resolve_interrupted(cluster.open_session(User()), GROUP)
    assert (cluster.settle(), cluster.find_worker()) == (PROTECTED, ["systemd on n1"])


# ------------------------------------------------------------ unprotect
def test_service_returns_to_systemd_on_the_node_with_the_current_data(cluster: ProtectionCluster) -> None:
    run(cluster, protect, prove, unprotect)
    assert cluster.settle() == State(in_systemd=("n2",))
    with pytest.raises(NotFound):
        run(cluster, unprotect)


@pytest.mark.parametrize(
    ("step", "expected"),
    [
        ("load", protected_on("n2")),
        ("save", replace(protected_on("n2"), remedies=("hasys unprotect db",))),
        ("hand-back", State(remedies=("hasys unprotect db",))),
    ],
)
def test_failed_unprotect_continues_on_the_node_with_the_data(
    cluster: ProtectionCluster, step: str, expected: State
) -> None:
    run(cluster, protect, prove)
    cluster.failing_steps = [("n2", f"service {step}")] * (1 if step == "load" else 2)
    with pytest.raises(Refused, match=pattern("unprotect.unfinished")):
        run(cluster, unprotect)
    assert cluster.settle() == expected
    run(cluster, unprotect)
    assert cluster.settle() == State(in_systemd=("n2",))


def test_standby_that_fails_is_a_warning_and_stays_in_the_status(cluster: ProtectionCluster) -> None:
    run(cluster, protect)
    cluster.failing_steps = [("n2", "service hand-back")]
    unprotect(cluster.open_session(user := User()))
    assert has_message(user.warnings[-1], "unprotect.standby_unfinished", names="n2")
    assert cluster.settle() == replace(UNPROTECTED, remedies=("hasys unprotect db",))
    run(cluster, unprotect)
    assert cluster.settle() == UNPROTECTED


# ------------------------------------------------------------ each step fails in turn
def fail_starts(cluster: ProtectionCluster) -> None:
    cluster.nodes.starts_fail = True


def fail_standby(cluster: ProtectionCluster) -> None:
    cluster.failing_steps = [("n2", "take-over")]


def fail_worker(cluster: ProtectionCluster) -> None:
    run(cluster, protect)
    cluster.nodes.failing_units = {WORKER}


ATTEMPTS: dict[str, tuple[Callable[[ProtectionCluster], None], Callable[[Session], None]]] = {
    "protect": (lambda cluster: None, protect),
    "module": (lambda cluster: None, protect_with_module),
    "disk": (lambda cluster: None, protect_disk),
    "rollback of a failed group": (fail_starts, protect),
    "rollback of a running group": (fail_standby, protect),
    "rollback of a module": (fail_starts, protect_with_module),
    "rollback of a disk": (fail_starts, protect_disk),
    "unprotect": (lambda cluster: run(cluster, protect, prove), unprotect),
    "unprotect a disk": (lambda cluster: run(cluster, protect_disk), unprotect),
    "addition": (lambda cluster: run(cluster, protect), add_worker),
    "rollback of an addition": (fail_worker, add_worker),
    "removal": (lambda cluster: run(cluster, protect, add_worker), remove_worker),
}
Step = tuple[int, str]
"""The number of changes before a request, and its description."""


def describe_command(node: str, command: Sequence[str]) -> str:
    call = parse_command(command)
    return f"{node}: {' '.join(command[:4] if call else command)}"


def describe_request(request: Any) -> str:
    if isinstance(request, api.CreateOperationRequest) and request.spec.command:
        return describe_command(request.spec.node, request.spec.command)
    return f"{type(request).__name__} {getattr(request, 'kind', '')}"


def attempt(name: str, *, lost: Step | None = None, is_answered: bool = False, broken: str = "") -> dict[Step, bool]:
    """Run a procedure with a fault, and check the service. Return its steps, and whether each changes something.

    The request ``lost``, or only its response if it ``is_answered``, is lost once. The command ``broken`` always fails.
    """

    def before(request: Any) -> None:
        step = (len(user.changes), describe_request(request))
        if step not in steps:
            steps[step], first[id(request)] = False, (step, request)
            if step == lost and not is_answered:
                raise Unavailable("there is no leader")

    def after(request: Any) -> None:
        if step := first.pop(id(request), [None])[0]:
            steps[step] = bool(user.changes) and user.changes[-1] is request
            if step == lost:
                raise Unknown("the response was lost")

    (prepare, procedure), user = ATTEMPTS[name], User()
    steps: dict[Step, bool] = {}
    first: dict[int, Any] = {}
    with protection_cluster() as cluster:
        prepare(cluster)
        holder, error = cluster.find_service(), ""
        cluster.watch_requests(before, after)
        cluster.is_broken = lambda node, command: describe_command(node, command) == broken
        try:
            procedure(cluster.open_session(user))
        except HasysError as raised:
            error = str(raised)
        story = "\n".join((f"fault: {lost or broken}, {is_answered=}", *user.lines, *user.warnings, error))
        cluster.watch_requests(lambda request: None, lambda request: None)
        cluster.is_broken = lambda node, command: False
        # Nothing can replace the start itself. test_handback.py makes its parts fail.
        is_start = broken.startswith(holder[0]) and (broken.endswith("hand-back") or "systemctl start" in broken)
        if is_start and (remedies := cluster.list_remedies()):
            assert remedies[0] in error, story
            run(cluster, unprotect if "unprotect" in remedies[0] else partial(resolve_interrupted, group=GROUP))
        assert cluster.find_service() == holder, story
        assert [place.split()[-1] for place in cluster.find_worker()] == ["n1"], story
        assert "disk" not in name or cluster.disk_users == {*holder} - {*cluster.settle().in_group}, story
    assert lost is None or lost in steps, story
    return steps


def list_faults() -> Iterator[Any]:
    """Yield each procedure with each kind of fault. Those that mostly repeat the steps of another case are deep."""
    for name in ATTEMPTS:
        for fault in ("broken command", "lost change", "lost response", "lost query"):
            is_fast = fault == "lost change" and name in ("protect", "rollback of a failed group", "unprotect")
            is_fast |= fault == "broken command" and not name.endswith(("running group", " disk"))
            yield pytest.param(name, fault, marks=[] if is_fast else [pytest.mark.deep])


@pytest.mark.timeout(600)  # It runs the procedure once for each step.
@pytest.mark.parametrize(("name", "fault"), list(list_faults()))
def test_service_runs_once_and_with_its_data_whichever_step_fails(name: str, fault: str) -> None:
    """The steps are those of a run without a fault, so a new step is covered by itself."""
    steps = attempt(name)
    commands = sorted({text for _, text in steps if text.startswith(NODES)})
    assert min(sum(steps.values()), len(commands)) > 3
    if fault == "broken command":
        for command in commands:
            attempt(name, broken=command)
    else:
        for step in (step for step, is_change in steps.items() if is_change != (fault == "lost query")):
            attempt(name, lost=step, is_answered=fault == "lost response")
