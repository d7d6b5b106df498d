"""Test the plan and the steps of an adoption from Pacemaker, against a scripted cluster and in virtual time."""

from collections.abc import Callable, Sequence
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import pytest

from hasys.api.schema.adoption_records import Step
from hasys.features.migration.adoption import units
from hasys.features.migration.adoption.pacemaker import inspection
from hasys.features.migration.adoption.pacemaker.cib import Action, Cib, ClusterStatus, parse_actions
from hasys.features.migration.adoption.pacemaker.steps import Pacemaker
from hasys.features.migration.adoption.pacemaker.tools import PacemakerTools
from hasys.features.migration.adoption.product import AdoptionPlan, Inspection
from hasys.features.migration.importing.pacemaker import report
from hasys.model.errors import Refused
from hasys.util import systemd
from hasys.v1 import objects_pb2 as pb
from tests.proofs import proves
from tests.support.messages import has_message, pattern

NAMES = {"n1": "alpha.example.com", "n2": "beta.example.com"}
ALPHA, BETA = NAMES.values()
AGENTS = {"ip": "ocf:heartbeat:IPaddr2", "db": "ocf:heartbeat:pgsql", "web": "systemd:web"}
PREFER_BETA = f'<rsc_location id="l" rsc="shop" node="{BETA}" score="100"/>'


def primitive(name: str, agent: str, **parameters: str) -> str:
    agent_class, *provider, agent_type = agent.split(":")
    pairs = "".join(f'<nvpair id="{name}-{key}" name="{key}" value="{value}"/>' for key, value in parameters.items())
    return (
        f'<primitive id="{name}" class="{agent_class}" type="{agent_type}" '
        + "".join(f'provider="{text}"' for text in provider)
        + f'><instance_attributes id="{name}-parameters">{pairs}</instance_attributes></primitive>'
    )


class FakeCluster(PacemakerTools):
    """Pacemaker and systemd as n1 sees them. ``log`` has every change that a step has made."""

    def __init__(self) -> None:
        self.properties = {"stonith-enabled": "false"}
        self.agents = dict(AGENTS)
        self.parameters = {"ip": {"ip": "192.0.2.9"}, "db": {"pgdata": "/srv/db"}}
        self.other_resources = self.constraints = ""
        self.online = {ALPHA: 'online="true"', BETA: 'online="true"'}
        self.attributes: dict[str, dict[str, str]] = {ALPHA: {}, BETA: {}}
        self.seen_on = {name: [ALPHA] for name in AGENTS}
        self.runs_on = ALPHA
        """Where a probe finds the resources."""
        self.failed: set[str] = set()
        self.has_quorum = self.is_running = True
        self.idle_at = self.saved_at = self.now = 0.0
        self.actions_after_maintenance: list[Action] = []
        self.node_facts = {
            member: f"name {name}\nunit corosync.service\nunit pacemaker.service\n" for member, name in NAMES.items()
        }
        self.routes = "192.0.2.0/26 dev bond0 scope link\n"
        """The routes of n2 to the address."""
        self.log: list[str] = []

    def read_cib(self) -> Cib:
        def pairs(values: dict[str, str]) -> str:
            return "".join(f'<nvpair id="{name}" name="{name}" value="{value}"/>' for name, value in values.items())

        members = "".join(
            primitive(name, agent, **self.parameters.get(name, {})) for name, agent in self.agents.items()
        )
        nodes = "".join(f'<node id="{name}" uname="{name}"/>' for name in NAMES.values())
        states = "".join(
            f'<node_state uname="{name}"><transient_attributes>{pairs(values)}</transient_attributes></node_state>'
            for name, values in self.attributes.items()
        )
        return Cib(
            f'<cib><configuration><crm_config><cluster_property_set id="cib-bootstrap-options">{pairs(self.properties)}'
            f"</cluster_property_set></crm_config><nodes>{nodes}</nodes>"
            f'<resources><group id="shop">{members}</group>{self.other_resources}</resources>'
            f"<constraints>{self.constraints}</constraints></configuration><status>{states}</status></cib>"
        )

    def read_saved_cib(self) -> Cib:
        return self.read_cib() if self.now >= self.saved_at else self.read_cib().without_maintenance()

    def read_status(self) -> ClusterStatus:
        nodes = "".join(f'<node name="{name}" {state}/>' for name, state in self.online.items())
        resources = "".join(
            f'<resource id="{name}" resource_agent="{self.agents.get(name, "")}" failed="{name in self.failed}" '
            f'managed="{not self.read_cib().is_in_maintenance}">'
            + "".join(f'<node name="{node}"/>' for node in active)
            + "</resource>"
            for name, active in self.seen_on.items()
        )
        return ClusterStatus(
            f'<r><summary><current_dc name="{BETA}" with_quorum="{self.has_quorum}"/></summary>'
            f"<nodes>{nodes}</nodes><resources>{resources}</resources></r>"
        )

    def is_idle(self, coordinator: str) -> bool:
        return self.now >= self.idle_at

    def plan_actions(self, cib: Cib) -> list[Action]:
        return [] if cib.is_in_maintenance else self.actions_after_maintenance

    def enter_maintenance(self, cib: Cib) -> None:
        self.log.append("pause")
        self.properties |= {"maintenance-mode": "true", "hasys-adoption": "true"}

    def leave_maintenance(self, previous_value: str) -> None:
        self.log.append("resume")
        del self.properties["hasys-adoption"], self.properties["maintenance-mode"]
        self.properties |= {"maintenance-mode": previous_value} if previous_value else {}

    def set_transient_attribute(self, name: str, value: str) -> None:
        self.attributes[ALPHA][name] = value

    def probe_again(self, resource: str) -> None:
        self.seen_on[resource] = [self.runs_on]

    def sleep(self, seconds: float) -> None:
        self.now += seconds

    def systemctl(self, action: str, *arguments: str, **_: object) -> None:
        if action in ("start", "stop"):
            self.log += [f"{action} {unit}" for unit in arguments[1:]]
            self.is_running = action == "start"

    def run_on(self, member: str, command: Sequence[str]) -> tuple[int, str]:
        if "route" in command:
            return 0, self.routes
        return 0, "3: bond0    inet 192.0.2.9/26 scope global" if command[0] == "ip" else self.node_facts[member]

    def plan(self) -> AdoptionPlan:
        return Pacemaker(self).inspect(Inspection("n1", dict.fromkeys(NAMES, ()), {"w": ()}, self.run_on))

    def step(self) -> Step:
        plan = self.plan()
        assert not plan.obstacles
        return Step("n1", tuple(plan.nodes), plan.holders, plan.settings, {}, Path("/nonexistent"))

    def adopt(self) -> Step:
        step = self.step()
        Pacemaker(self).pause(step)
        Pacemaker(self).stop(step)
        self.log.clear()
        return step


@pytest.fixture
def cluster(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> FakeCluster:
    fake = FakeCluster()
    monkeypatch.setattr("hasys.util.waiting.clock", SimpleNamespace(now=lambda: fake.now, sleep=fake.sleep))
    monkeypatch.setattr(systemd, "RUNTIME_DIR", tmp_path)
    monkeypatch.setattr(report, "SECRET_DIRECTORY", str(tmp_path))
    monkeypatch.setattr(inspection, "read_installed_agent", lambda _: None)
    monkeypatch.setattr(systemd, "control", fake.systemctl)
    monkeypatch.setattr(units, "is_active", lambda _: fake.is_running)
    monkeypatch.setattr(units, "block", lambda unit, _, **__: fake.log.append(f"block {unit}"))
    monkeypatch.setattr(units, "unblock", lambda _: None)
    return fake


def specs(plan: AdoptionPlan) -> dict[str, dict[str, object]]:
    return {obj["metadata"]["name"]: obj["spec"] for obj in plan.result.objects}


@proves("J10")
def test_plan_has_the_names_of_members_and_the_address_as_it_is_configured(cluster: FakeCluster) -> None:
    plan = cluster.plan()
    assert (plan.obstacles, plan.holders, plan.nodes, cluster.log) == ([], {"shop": "n1"}, ["n1", "n2"], [])
    assert specs(plan)["ip"] == {"address": "192.0.2.9/26", "interface": "bond0"}


def test_each_node_gets_the_interface_that_the_agent_would_choose_there(cluster: FakeCluster) -> None:
    cluster.routes = "default via 192.0.2.1 dev wan\n192.0.0.0/16 dev wide\n192.0.2.0/26 dev ens3 proto kernel\n"
    assert specs(cluster.plan())["ip"]["interface"] == {"n1": "bond0", "n2": "ens3"}


def test_address_that_stays_with_its_agent_gets_no_interface(cluster: FakeCluster) -> None:
    cluster.parameters["ip"]["lvs_support"] = "true"
    assert specs(cluster.plan())["ip"]["parameters"] == cluster.parameters["ip"]


def test_plan_has_no_failback_to_a_node_in_standby(cluster: FakeCluster) -> None:
    cluster.constraints, cluster.attributes[BETA] = PREFER_BETA, {"standby": "on"}
    plan = cluster.plan()
    assert (plan.obstacles, "failback" in plan.result.render_objects()) == ([], False)


def test_init_script_that_systemd_runs_becomes_its_unit(cluster: FakeCluster) -> None:
    cluster.agents["web"] = "lsb:web"
    cluster.node_facts["n1"] += "running web\n"
    assert specs(cluster.plan())["web"]["unit"] == "web.service"


def test_parameter_that_the_agent_never_reads_is_left_out(
    cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(inspection, "read_installed_agent", lambda _: "$OCF_RESKEY_pgdata")
    cluster.parameters["db"]["obsolete"] = "1"
    plan = cluster.plan()
    assert (specs(plan)["db"]["parameters"], plan.obstacles) == ({"pgdata": "/srv/db"}, [])


def test_plan_does_not_advise_to_stop_pacemaker_first(cluster: FakeCluster) -> None:
    assert not has_message("\n".join(cluster.plan().result.notes), "pacemaker_import.stop_first")


@pytest.mark.parametrize("is_drbd_a_resource", [True, False])
def test_database_on_drbd_is_refused_with_one_reason(cluster: FakeCluster, is_drbd_a_resource: bool) -> None:
    cluster.agents = {"fs": "ocf:heartbeat:Filesystem", **cluster.agents}
    cluster.parameters["fs"] = {"device": "/dev/drbd0", "directory": "/srv", "fstype": "ext4"}
    cluster.seen_on["fs"] = [ALPHA]
    if is_drbd_a_resource:  # Otherwise DRBD 9 promotes the device when it is mounted.
        drbd = primitive("r0", "ocf:linbit:drbd", drbd_resource="r0")
        meta = '<meta_attributes id="m"><nvpair id="p" name="promotable" value="true"/></meta_attributes>'
        cluster.other_resources, cluster.seen_on["r0"] = f'<clone id="c">{drbd}{meta}</clone>', [ALPHA, BETA]
        cluster.constraints = (
            '<rsc_colocation id="w" rsc="shop" with-rsc="c" with-rsc-role="Promoted" score="INFINITY"/>'
            '<rsc_order id="o" first="c" first-action="promote" then="shop" then-action="start"/>'
        )
    [obstacle] = cluster.plan().obstacles
    assert has_message(obstacle, "pacemaker_adoption.drbd")


def add_resource(cluster: FakeCluster, name: str, xml: str) -> None:
    cluster.other_resources, cluster.seen_on[name] = xml, [ALPHA]


OBSTACLES: dict[str, Callable[[FakeCluster], object]] = {
    "offline_node": lambda c: c.online.update({BETA: 'online="false"'}),
    "remote_node": lambda c: c.online.update(guest='online="true" type="remote"'),
    "witness_node": lambda c: c.online.update(w='online="true"'),
    "foreign_node": lambda c: c.node_facts.update(n2=""),
    "node_in_maintenance": lambda c: c.online.update({BETA: 'online="true" maintenance="true"'}),
    "no_quorum": lambda c: setattr(c, "has_quorum", False),
    "in_maintenance": lambda c: c.properties.update({"maintenance-mode": "yes"}),
    "sbd": lambda c: c.properties.update({"have-watchdog": "true"}),
    "needs_corosync": lambda c: c.agents.update(db="ocf:pacemaker:controld"),
    "dependent_unit": lambda c: c.node_facts.update(n2=c.node_facts["n2"] + "unit dlm.service\n"),
    "enabled_unit": lambda c: c.node_facts.update(n2=c.node_facts["n2"] + "enabled web\n"),
    "busy": lambda c: setattr(c, "idle_at", 1),
    "unhealthy": lambda c: c.failed.add("db"),
    "split_group": lambda c: c.seen_on.update(web=[BETA]),
    "no_interface": lambda c: setattr(c, "routes", "default via 198.51.100.1 dev eth0"),
    "would_fail_back": lambda c: setattr(c, "constraints", PREFER_BETA),
    "init_script": lambda c: c.agents.update(web="lsb:web"),
    "cibsecret": lambda c: c.parameters["db"].update(monitor_password="lrm://"),
    "not_translated": lambda c: add_resource(c, "check", primitive("check", "nagios:check_tcp")),
    "not_in_place": lambda c: add_resource(c, "x", f'<clone id="c">{primitive("x", "ocf:heartbeat:Dummy")}</clone>'),
}


@pytest.mark.parametrize("code", OBSTACLES)
def test_obstacle_is_explained(cluster: FakeCluster, code: str) -> None:
    OBSTACLES[code](cluster)
    [obstacle] = cluster.plan().obstacles
    assert has_message(obstacle, f"pacemaker_adoption.{code}")


@pytest.mark.parametrize("properties", [{}, {"maintenance-mode": "off"}])
def test_repeated_steps_restore_the_properties(cluster: FakeCluster, properties: dict[str, str]) -> None:
    cluster.properties |= properties
    before, step, product = dict(cluster.properties), cluster.step(), Pacemaker(cluster)
    for action in (product.pause, product.stop, product.start, product.resume):
        action(step)
        action(step)
    assert cluster.properties == before
    assert list(dict.fromkeys(cluster.log)) == [
        "pause", "block corosync.service", "block pacemaker.service", "stop pacemaker.service",
        "stop corosync.service", "start corosync.service", "start pacemaker.service", "resume",
    ]  # fmt: skip


@pytest.mark.parametrize("event", ["idle_at", "saved_at"])
def test_pause_waits_for_running_actions_and_for_the_disk(cluster: FakeCluster, event: str) -> None:
    step = cluster.step()
    setattr(cluster, event, 30)
    Pacemaker(cluster).pause(step)
    assert cluster.now == 30


@pytest.mark.parametrize(
    ("change", "code"),
    [
        (lambda c: c.parameters["db"].update(pgport="5433"), "configuration_changed"),
        (lambda c: c.seen_on.update(db=[BETA]), "wrong_holder"),
        (lambda c: c.failed.add("db"), "resource_failed"),
        (lambda c: c.online.update({BETA: 'online="true" pending="true"'}), "nodes_offline"),
        (lambda c: c.online.update({BETA: 'online="true" unclean="true"'}), "nodes_offline"),
    ],
)
def test_pause_fails_if_the_plan_is_outdated(
    cluster: FakeCluster, change: Callable[[FakeCluster], object], code: str
) -> None:
    step = cluster.step()
    change(cluster)
    with pytest.raises(Refused, match=pattern(f"pacemaker_adoption.{code}")):
        Pacemaker(cluster).pause(step)
    assert cluster.now == 0  # Nothing recovers the service until the rollback.


def test_maintenance_mode_of_the_user_survives_the_rollback(cluster: FakeCluster) -> None:
    step = cluster.step()
    cluster.properties["maintenance-mode"] = "true"
    with pytest.raises(Refused, match=pattern("pacemaker_adoption.configuration_changed")):
        Pacemaker(cluster).pause(step)
    Pacemaker(cluster).resume(step)
    assert cluster.log == []


def test_secret_goes_from_the_cib_to_a_private_file_only(cluster: FakeCluster, tmp_path: Path) -> None:
    cluster.parameters["db"]["monitor_password"] = "s3cret"
    plan, step, file = cluster.plan(), cluster.step(), tmp_path / "shop-db.secret"
    assert "s3cret" not in repr(plan)
    Pacemaker(cluster).pause(step)
    assert (file.read_text(), file.stat().st_mode & 0o777) == ("monitor_password=s3cret\n", 0o600)
    file.write_text("monitor_password=other\n")
    with pytest.raises(Refused, match=pattern("pacemaker_adoption.secret_differs")):
        Pacemaker(cluster).pause(step)
    assert file.read_text() == "monitor_password=other\n"


def test_pacemaker_is_never_stopped_or_started_outside_maintenance_mode(cluster: FakeCluster) -> None:
    step = cluster.step()
    Pacemaker(cluster).stop(step)
    assert cluster.log[0] == "pause"
    cluster.log.clear()
    del cluster.properties["maintenance-mode"]
    with pytest.raises(Refused, match=pattern("pacemaker_adoption.not_saved")):
        Pacemaker(cluster).start(step)
    assert cluster.log == []


@pytest.mark.parametrize(
    ("actions", "code"),
    [
        ([Action("stop", "db", ALPHA), Action("start", "db", BETA)], "would_move"),
        ([Action("stop", "db", ALPHA), Action("start", "db", ALPHA)], "would_interrupt"),
    ],
)
def test_start_fails_if_pacemaker_would_interrupt_the_service(
    cluster: FakeCluster, actions: list[Action], code: str
) -> None:
    step = cluster.adopt()
    cluster.actions_after_maintenance = [Action("monitor", "db", ALPHA), Action("start", "fence", BETA)]
    Pacemaker(cluster).start(step)
    cluster.actions_after_maintenance += actions
    with pytest.raises(Refused, match=pattern(f"pacemaker_adoption.{code}")):
        Pacemaker(cluster).start(step)


def test_start_restores_the_attributes_that_rules_test(cluster: FakeCluster) -> None:
    cluster.other_resources = primitive("ping", "ocf:pacemaker:ping", host_list="192.0.2.1")
    cluster.constraints = (
        '<rsc_location id="l" rsc="shop"><rule id="r" score="10">'
        '<expression id="e" attribute="pingd" operation="defined"/></rule></rsc_location>'
    )
    cluster.attributes[ALPHA] = {"pingd": "1", "fail-count-db": "2"}
    step = cluster.adopt()
    cluster.attributes[ALPHA] = {}
    Pacemaker(cluster).start(step)
    assert cluster.attributes[ALPHA] == {"pingd": "1"}


def test_outdated_view_is_corrected_before_pacemaker_resumes(cluster: FakeCluster) -> None:
    step = replace(cluster.adopt(), holders={"shop": "n2"})
    cluster.runs_on = BETA
    Pacemaker(cluster).resume(step)
    assert cluster.seen_on == {name: [BETA] for name in AGENTS}
    assert cluster.log == ["start corosync.service", "start pacemaker.service", "resume"]


def test_pacemaker_without_quorum_stays_paused_because_it_would_stop_the_service(cluster: FakeCluster) -> None:
    step = cluster.adopt()
    cluster.has_quorum = False
    with pytest.raises(Refused, match=pattern("pacemaker_adoption.no_quorum")):
        Pacemaker(cluster).resume(step)
    assert "resume" not in cluster.log


@pytest.mark.parametrize("has_fencing", [True, False])
def test_pacemaker_is_resumed_without_the_holder_only_if_it_can_fence(cluster: FakeCluster, has_fencing: bool) -> None:
    step = replace(cluster.adopt(), holders={"shop": "n2"})
    cluster.online[BETA], cluster.properties["stonith-enabled"] = 'online="false"', str(has_fencing)
    if not has_fencing:
        with pytest.raises(Refused, match=pattern("pacemaker_adoption.holder_unreachable", node=BETA)):
            Pacemaker(cluster).resume(step)
        assert "resume" not in cluster.log
        cluster.properties["maintenance-mode"] = "false"  # The administrator has powered the node off.
    Pacemaker(cluster).resume(step)
    assert not cluster.read_cib().has_marker


def test_unit_has_the_drop_in_of_pacemaker_only_under_pacemaker(cluster: FakeCluster, tmp_path: Path) -> None:
    unit, file = (
        pb.SystemdUnit(spec=pb.SystemdUnitSpec(unit="web.service")),
        tmp_path / "web.service.d/50-pacemaker.conf",
    )
    step = replace(cluster.adopt(), resources={"shop": [unit]})
    Pacemaker(cluster).resume(step)
    assert "Restart=no" in file.read_text()
    Pacemaker(cluster).stop(step)
    assert not file.exists()


def test_pause_changes_the_property_where_the_user_defined_it() -> None:
    one = '<cluster_property_set id="own"><nvpair id="m" name="maintenance-mode" value="no"/></cluster_property_set>'
    document = "<cib><configuration><crm_config>{}</crm_config></configuration></cib>"
    cib = Cib(document.format(one))
    assert '<cluster_property_set id="own"><nvpair id="m" name="maintenance-mode" value="true"' in cib.render_pause()
    assert (cib.has_conditional_maintenance, Cib(document.format(one * 2)).has_conditional_maintenance) == (False, True)


def test_graph_yields_resource_and_fencing_actions_only() -> None:
    actions = (
        '<rsc_op operation="stop" on_node="a"><primitive id="db:1"/></rsc_op>',
        '<pseudo_event operation="stop"/>',
        '<crm_event operation="stonith" on_node="b"/>',
    )
    graph = "".join(f"<synapse><action_set>{action}</action_set></synapse>" for action in actions)
    assert parse_actions(f"<g>{graph}</g>") == [Action("stop", "db", "a"), Action("stonith", "", "b")]
