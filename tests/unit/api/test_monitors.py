"""Test Monitor objects: validation, the handling of reported results, and what the status shows."""

import pytest

from hasys.api.client.caller_certificate_identity import Caller
from hasys.api.schema import monitor_validation
from hasys.api.schema.deletion_checks import check_deletion
from hasys.api.schema.field_rules import fill_defaults
from hasys.api.schema.kinds import Ref, ref_of
from hasys.api.schema.manifest import load
from hasys.api.schema.validation import check_objects
from hasys.api.server.agent_reports import plan_report_mutations
from hasys.conversion.placement_input import group_of, monitor_failures_of
from hasys.conversion.preconditions import unmet_preconditions
from hasys.model.errors import Refused
from hasys.model.monitor_failures import MonitorAction
from hasys.store.commit_and_node_metrics_cache import MAX_AGE_SECONDS, StoreMetrics
from hasys.v1 import api_pb2 as api
from hasys.v1 import monitors_pb2 as mpb
from hasys.v1 import objects_pb2 as pb
from hasys.v1.store_pb2 import Mutation
from tests.support.messages import english
from tests.support.store.builders import CommandLog, group, vip

MONITOR_HEADER = "apiVersion: hasys/v1\nkind: Monitor\nmetadata: {name: m, group: web}\n"


@pytest.fixture
def log() -> CommandLog:
    log = CommandLog()
    for number, name in enumerate(("n1", "n2"), start=1):
        node = pb.Object()
        node.node.metadata.name = name
        node.node.spec.addresses.append(f"10.77.0.{number}")
        log.must_put(node)
    log.must_put(group("web"), vip())
    return log


def faults(spec: str, log: CommandLog) -> list[str]:
    """Return the faults that the client, or else the server, finds in a monitor with this spec."""
    try:
        loaded = load([("f", f"{MONITOR_HEADER}spec: {spec}\n")])
    except Refused as e:
        return str(e).splitlines()
    for obj in loaded.objects:
        fill_defaults(obj)
    return [loaded.format_fault(fault) for fault in check_objects(loaded.objects, log.machine)]


@pytest.mark.parametrize(
    ("spec", "fault"),
    [
        ("{}", "f:4: spec: " + english("field.one_required", names="process, ")),
        (
            "{cpu: {limit: 9}, memory: {limit: 9}}",
            "f:4: spec: " + english("field.conflicting_fields", names="cpu, memory"),
        ),
        ("{cpu: {limit: 101}}", "f:4: spec.cpu.limit: " + english("field.too_large", value=101, maximum=100)),
        ("{cpu: {}}", "f:4: spec.cpu.limit: " + english("field.missing")),
        ("{cpu: {limit: 9}, failures: 0}", "f:4: spec.failures: " + english("field.too_small", value=0, minimum=1)),
        (
            "{cpu: {limit: 9}, interval: 10ms}",
            "f:4: spec.interval: " + english("field.duration_too_short", value="10ms", minimum="200ms"),
        ),
        (
            "{process: {}}",
            "f:4: spec.process: "
            + english("validation.monitor_without_target", names=english("validation.process_targets")),
        ),
        (
            "{network: {need: Any}}",
            "f:4: spec.network: "
            + english("validation.monitor_without_target", names=english("validation.network_targets")),
        ),
        ("{ping: {}}", "f:4: spec.ping: " + english("validation.ping_without_target")),
        ("{processCount: {name: a}}", "f:4: spec.processCount: " + english("validation.no_limit")),
        (
            "{traffic: {interface: eth0, minimum: 2, maximum: 1}}",
            "f:4: spec.traffic.minimum: " + english("validation.minimum_above_maximum", minimum=2, maximum=1),
        ),
        (
            "{volume: {device: /dev/sda, write: true}}",
            "f:4: spec.volume.device: " + english("validation.device_without_path"),
        ),
        ("{tcp: {port: 80, send: x}}", "f:4: spec.tcp.send: " + english("validation.send_needs_expect")),
        ("{http: {url: ftp://a}}", "f:4: spec.http.url: " + english("validation.not_http_url")),
        ("{http: {url: 'http://me:secret@a'}}", "f:4: spec.http.url: " + english("validation.url_password")),
        (
            "{http: {url: 'http://a', statuses: [99]}}",
            "f:4: spec.http.statuses[0]: " + english("validation.invalid_http_status", status=99),
        ),
        (
            "{group: {name: web, phases: [Up]}}",
            "f:4: spec.group.phases[0]: " + english("field.unknown_value", value="'Up'", names="Stopped"),
        ),
        (
            "{hasys: {processes: [Stare]}}",
            "f:4: spec.hasys.processes[0]: " + english("field.unknown_value", value="'Stare'", names=""),
        ),
        (
            "{http: {url: 'http://a', statuses: [ok]}}",
            "f:4: spec.http.statuses[0]: "
            + english("manifest.type_mismatch", expected=english("manifest.integer"), actual="'ok'"),
        ),
        ("{group: {name: none}}", "f:4: spec.group.name: " + english("api.group_not_found", group="'none'")),
        (
            "{virtualIP: {resources: [app]}}",
            "f:4: spec.virtualIP.resources[0]: "
            + english("validation.monitor_resource_unknown", name="'app'", names="ip"),
        ),
        (
            "{replication: {volume: ip}}",
            "f:4: spec.replication.volume: "
            + english("validation.monitor_resource_unknown", name="'ip'", names="none"),
        ),
        (
            "{copy: {group: none, database: db}}",
            "f:4: spec.copy.group: " + english("api.group_not_found", group="'none'"),
        ),
        (
            "{copy: {group: web, database: ip}}",
            "f:4: spec.copy.database: "
            + english("validation.not_replicated", group="'web'", name="'ip'", names="none"),
        ),
        ("{copy: {group: web}}", "f:4: spec.copy.database: " + english("field.missing")),
        ("{replication: {}}", "f:4: spec.replication.volume: " + english("field.missing")),
        (
            "{replication: {volume: ip, inSync: 101}}",
            "f:4: spec.replication.inSync: " + english("field.too_large", value=101, maximum=100),
        ),
        ("{cpu: {limit: 9}, action: Prefer}", "f:4: spec.on: " + english("validation.prefer_needs_all")),
        ("{cpu: {limit: 9}, on: Standby, action: Stop}", "f:4: spec.action: " + english("validation.stop_on_standby")),
        (
            "{script: {command: [a], minimum: 2, maximum: 1}}",
            "f:4: spec.script.minimum: " + english("validation.minimum_above_maximum", minimum=2, maximum=1),
        ),
        (
            "{mount: {paths: [/a], unmounted: true, readOnlyAllowed: true}}",
            "f:4: spec.mount.unmounted: " + english("validation.unmounted_read_only"),
        ),
        ("{virtualIP: {}, on: All}", "f:4: spec.on: " + english("validation.virtual_ip_not_on_active", where="All")),
        (
            "{cpu: {limit: 9}, action: Restart}",
            "f:4: spec.restart: " + english("validation.restart_missing"),
        ),
        ("{cpu: {limit: 9}, restart: {resource: ip}}", "f:4: spec.restart: " + english("validation.restart_unused")),
        (
            "{cpu: {limit: 9}, action: Restart, restart: {resource: x}}",
            "f:4: spec.restart.resource: " + english("validation.monitor_resource_unknown", name="'x'", names="ip"),
        ),
        (
            "{cpu: {limit: 9}, action: Restart, restart: {resource: ip, retries: 100}}",
            "f:4: spec.restart.retries: " + english("field.too_large", value=100, maximum=99),
        ),
        (
            "{cpu: {limit: 9}, action: Restart, restart: {resource: ip, startTime: 2h}}",
            "f:4: spec.restart.startTime: " + english("field.duration_too_long", value="2h", maximum="1h"),
        ),
        (
            "{cpu: {limit: 9}, action: Restart, on: All, restart: {command: [a]}}",
            "f:4: spec.on: " + english("validation.restart_not_on_active", where="All"),
        ),
    ],
)
def test_invalid_monitor_is_rejected_with_line_and_field(spec: str, fault: str, log: CommandLog) -> None:
    messages = faults(spec, log)
    assert any(line.startswith(fault) for line in messages), messages


@pytest.mark.parametrize(
    "spec",
    [
        "{cpu: {limit: 90}, failures: 5, startDelay: 1m, action: Failover}",
        "{virtualIP: {}, action: Restart, restart: {resource: ip}}",
        "{service: {unit: a.service, crashed: Restart}, restart: {command: [systemctl, restart, a]}}",
        "{hasys: {processes: [Store, Guard]}, on: All}",
        "{http: {url: 'http://a/', statuses: [200, 204]}}",
    ],
)
def test_valid_monitor_is_accepted(spec: str, log: CommandLog) -> None:
    assert faults(spec, log) == []


def monitor(name: str = "m", **spec: object) -> pb.Object:
    obj = pb.Object()
    obj.monitor.metadata.name, obj.monitor.metadata.group = name, "web"
    obj.monitor.spec.CopyFrom(mpb.MonitorSpec(cpu=mpb.LoadMonitor(limit=90), **spec))  # type: ignore[arg-type]
    return obj


GROUP_WITH_PRECONDITION = """apiVersion: hasys/v1
kind: Group
metadata: {name: web}
spec: {nodes: [{name: n1}, {name: n2}], failover: {gates: [m]}}
"""


@pytest.mark.parametrize(
    ("monitor", "fault"),
    [
        ("", "f:4: spec.failover.gates[0]: " + english("validation.precondition_unknown", name="'m'")),
        (
            "{cpu: {limit: 9}}",
            "f:4: spec.failover.gates[0]: " + english("validation.precondition_on_active", name="'m'"),
        ),
        ("{cpu: {limit: 9}, on: Standby}", ""),
        ("{cpu: {limit: 9}, on: All}", ""),
    ],
)
def test_a15_failover_precondition_must_be_group_monitor_that_runs_on_standby(
    monitor: str, fault: str, log: CommandLog
) -> None:
    text = GROUP_WITH_PRECONDITION + (f"---\n{MONITOR_HEADER}spec: {monitor}\n" if monitor else "")
    loaded = load([("f", text)])
    for obj in loaded.objects:
        fill_defaults(obj)
    messages = [loaded.format_fault(problem) for problem in check_objects(loaded.objects, log.machine)]
    assert [line[: len(fault)] for line in messages] == ([fault] if fault else [])


def test_monitor_shares_group_namespace_and_keeps_resources_version(log: CommandLog) -> None:
    before = log.machine.group("web")
    log.must_put(monitor())
    after = log.machine.group("web")
    assert before is not None
    assert after is not None
    assert after.status.resources_version == before.status.resources_version
    assert [f.field for f in check_objects([monitor("ip")], log.machine)] == ["metadata.name"]
    assert not log.put(monitor("ip")).done


def test_monitor_is_removed_immediately_when_it_or_its_group_is_deleted(log: CommandLog) -> None:
    log.must_put(monitor())
    log.assign(node="n1", epoch=1)
    assert check_deletion(Ref("Monitor", "web", "m"), log.machine) == []
    assert log.apply(Mutation(delete=Ref("Monitor", "web", "m").key())).done
    assert log.machine.get(Ref("Monitor", "web", "m")) is None
    log.must_put(monitor())
    assert log.apply(Mutation(delete=Ref("Group", "", "web").key())).done
    assert log.machine.get(Ref("Monitor", "web", "m")) is None
    assert log.machine.group("web") is not None  # its resources must be stopped first


def report(log: CommandLog, node: str, **result: object) -> list[str]:
    """Report a monitor result, apply the resulting mutations and return the refusals."""
    request = api.ReportRequest(node=node)
    request.monitors.add(key=Ref("Monitor", "web", "m").key(), result=mpb.MonitorResult(**result))  # type: ignore[arg-type]
    refused, mutations = plan_report_mutations(request, Caller("node", node), log.machine)
    if mutations:
        assert log.apply(*mutations).done
    return refused


def stored_states(log: CommandLog) -> dict[str, str]:
    obj = log.machine.get(Ref("Monitor", "web", "m"))
    assert obj is not None
    return {node: result.state for node, result in obj.monitor.status.nodes.items()}


def test_results_are_stored_per_node(log: CommandLog) -> None:
    log.must_put(monitor())
    assert report(log, "n1", state="Ok") == []
    assert report(log, "n2", state="Failed", action="Failover", message="two\nlines") == []
    assert stored_states(log) == {"n1": "Ok", "n2": "Failed"}
    before = log.machine.revision
    report(log, "n1", state="Ok")
    assert log.machine.revision == before  # an unchanged result is not written


def test_concurrent_reports_do_not_overwrite_each_other(log: CommandLog) -> None:
    log.must_put(monitor())
    requests = []
    for node in ("n1", "n2"):
        request = api.ReportRequest(node=node)
        request.monitors.add(key=Ref("Monitor", "web", "m").key(), result=mpb.MonitorResult(state="Ok"))
        requests.append(plan_report_mutations(request, Caller("node", node), log.machine)[1])
    assert log.apply(*requests[0]).done
    late = log.apply(*requests[1])
    assert (late.done, late.code) == (False, "Conflict")  # the server rereads and retries


@pytest.mark.parametrize(
    ("node", "result", "reason"),
    [
        ("n1", {"state": "Fine"}, "state 'Fine' is not one of"),
        ("n1", {"state": "Failed", "action": "Explode"}, "action 'Explode' is not one of"),
        ("n3", {"state": "Ok"}, "node n3 is not a node of its group"),
        ("n1", {"state": "Ok", "epoch": 9}, "epoch 9 was never assigned"),
    ],
)
def test_invalid_result_is_refused(node: str, result: dict[str, object], reason: str, log: CommandLog) -> None:
    log.must_put(monitor())
    (refused,) = report(log, node, **result)
    assert reason in refused


def test_placement_sees_only_failed_monitors(log: CommandLog) -> None:
    log.must_put(monitor(on=mpb.MonitorSpec.All, interval={"seconds": 5}, timeout={"seconds": 3}))
    report(log, "n1", state="Ok")
    report(log, "n2", state="Failed", action="Failover", message="busy")
    web = log.machine.group("web")
    assert web is not None
    info = group_of(web, log.machine.members_of("web"))
    (finding,) = info.findings
    assert (finding.monitor, finding.node, finding.action) == ("m", "n2", MonitorAction.FAILOVER)
    assert finding.grace_period == 8.0
    assert [r.name for r in info.resources] == ["ip"]


def test_node_metrics_expire_and_are_bounded() -> None:
    now = 0.0
    metrics = StoreMetrics(lambda: now)
    assert metrics.get("n1") is None
    oversized = mpb.NodeFigures(cpu=5.0, monitors=[mpb.MonitorFigure(name="m")] * 10_000)
    metrics.put("n1", oversized)
    retained = metrics.get("n1")
    assert retained is not None
    assert (retained.cpu, len(retained.monitors)) == (5.0, 4000)
    now = MAX_AGE_SECONDS
    assert metrics.get("n1") is None


def test_monitor_type_is_derived_from_spec() -> None:
    spec = mpb.MonitorSpec(virtual_ip=mpb.VirtualIPMonitor())
    assert monitor_validation.monitor_type(spec) == "virtualIP"
    assert monitor_validation.monitor_type(mpb.MonitorSpec()) == ""
    assert len(monitor_validation.MONITOR_TYPES) == 19


def test_monitor_can_be_limited_to_existing_nodes(log: CommandLog) -> None:
    assert faults("{cpu: {limit: 9}, nodes: [n2]}", log) == []
    assert faults("{cpu: {limit: 9}, nodes: [n2, n9]}", log) == [
        "f:4: spec.nodes[1]: " + english("validation.monitor_node", node="'n9'", names="n1, n2")
    ]
    assert faults("{tcp: {port: 80}, proof: {}, nodes: [n2]}", log) == [
        "f:4: spec.nodes: " + english("validation.proof_nodes")
    ]


def test_limited_monitor_keeps_the_group_only_from_its_own_nodes() -> None:
    text = f"{GROUP_WITH_PRECONDITION}---\n{MONITOR_HEADER}spec: {{cpu: {{limit: 9}}, on: All, nodes: [n2]}}"
    web, limited = load([("f", text)]).objects
    for node in ("n1", "n2"):
        limited.monitor.status.nodes[node].CopyFrom(mpb.MonitorResult(state="Failed", action="Failover"))
    assert list(unmet_preconditions(web.group, {ref_of(limited): limited})) == ["n2"]
    assert [failure.node for failure in monitor_failures_of(limited)] == ["n2"]
