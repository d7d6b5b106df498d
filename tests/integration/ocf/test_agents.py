"""Test the lookup of OCF agents, their metadata, and the checks of parameters and fencing that build on them."""

from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from hasys.api.schema.kinds import wrap
from hasys.api.schema.kinds.ocf_resource import find_mount, instance_name
from hasys.api.schema.node_fencing import find_fencing_warnings
from hasys.api.schema.post_lease_stop_time import unmount_deadline
from hasys.api.schema.protobuf_time_conversion import duration
from hasys.node.doctor.host_checks import BAD, GOOD, WARN
from hasys.node.doctor.ocf import check_resources
from hasys.ocf import agents
from hasys.ocf.environment import action_timeout, monitor_interval
from hasys.ocf.exit_codes import exit_reason
from hasys.ocf.metadata import AgentError, parse_interval, parse_metadata
from hasys.ocf.parameters import check_parameters, find_warnings
from hasys.ocf.secrets import read_secret_file
from hasys.resources.ocf.processes import is_movable
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.manifests.warnings import find_warnings as find_manifest_warnings
from tests.proofs import proves
from tests.support.messages import has_message

XML = """<?xml version="1.0"?>
<!DOCTYPE resource-agent SYSTEM "ra-api-1.dtd">
<resource-agent name="Widget"><version>1.1</version>
<shortdesc lang="de">Ding</shortdesc><shortdesc lang="en">A
  widget</shortdesc>
<parameters>
<parameter name="address" required="1" unique-group="endpoint"><content type="string"/></parameter>
<parameter name="port" unique-group="endpoint"><content type="integer" default="80"/></parameter>
<parameter name="ip"><deprecated><replaced-with name="address"/></deprecated></parameter>
<parameter name="force"><longdesc lang="en">Or "safe".</longdesc><content type="boolean"/></parameter>
<parameter name="dampen" required="1"><content type="integer" default="5s"/></parameter>
<parameter name="mode"><content type="select"><option value="a"/><option value="b"/></content></parameter>
<parameter name="password"><content type="integer"/></parameter>
</parameters>
<actions>
<action name="start" timeout="2min"/>
<action name="monitor" timeout="11" interval="1" role="Master"/>
<action name="monitor" timeout="12s" interval="2s" depth="0"/>
<action name="monitor" timeout="13s" interval="3s" depth="10"/>
</actions></resource-agent>"""
METADATA = parse_metadata(XML)
GROUP = pb.Group(metadata=pb.Metadata(name="web"), spec={"nodes": [{"name": "n1"}, {"name": "n2"}]})  # type: ignore[arg-type]


def resource(agent: str, name: str = "it", **parameters: str) -> pb.OcfResource:
    spec = pb.OcfResourceSpec(agent=f"ocf:{agent}" if ":" in agent else f"ocf:heartbeat:{agent}", parameters=parameters)
    return pb.OcfResource(metadata=pb.Metadata(group="web", name=name), spec=spec)


@pytest.fixture
def widget(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("OCF_ROOT", str(tmp_path))
    path = tmp_path / "resource.d/acme/Widget"
    path.parent.mkdir(parents=True)
    path.write_text(f"#!/bin/sh\necho >>{tmp_path}/runs\n: $OCF_RESKEY_legacy\ncat <<END\n{XML}\nEND\n")
    path.chmod(0o755)
    return path


@proves("K4")
@pytest.mark.skipif(not agents.agent_path("ocf:heartbeat:Dummy").exists(), reason="needs resource-agents")
def test_metadata_of_every_debian_agent_is_parsed_and_accepts_its_own_defaults() -> None:
    names = [name for name in agents.list_agents() if name.startswith("ocf:heartbeat:")]
    assert len(names) >= 130
    with ThreadPoolExecutor(2) as pool:
        for name, metadata in zip(names, pool.map(agents.load_metadata, names), strict=True):
            assert all(getattr(metadata.action(action), "timeout", 0) for action in ("start", "stop", "monitor")), name
            defaults = {parameter.name: parameter.default for parameter in metadata.parameters}
            assert check_parameters(metadata, defaults, None) == [], name
    assert check_parameters(agents.load_metadata("ocf:heartbeat:Filesystem"), {"force_unmount": "safe"}, None) == []


def test_metadata_is_cached_until_the_agent_changes(widget: Path, tmp_path: Path) -> None:
    assert agents.load_metadata("ocf:acme:Widget") is agents.load_metadata("ocf:acme:Widget")
    assert agents.load_metadata("ocf:acme:Widget").summary == "A widget"
    assert check_parameters(agents.load_metadata("ocf:acme:Widget"), {"legacy": "1"}, None) == []
    assert (tmp_path / "runs").read_text() == "\n"
    widget.write_text("#!/bin/sh\necho 'no python' >&2; exit 5\n")
    with pytest.raises(AgentError, match=r"status 5 \(no python\)"):
        agents.load_metadata("ocf:acme:Widget")


@pytest.mark.parametrize(
    ("agent", "hint"),
    [
        ("ocf:acme:widget", "did you mean 'ocf:acme:Widget'"),
        ("ocf:other:Widget", "did you mean 'ocf:acme:Widget'"),
        ("ocf:heartbeat:nginx", "resource-agents"),
        ("ocf:acme:Other", "install it as"),
        ("ocf:..:Widget", "ocf:PROVIDER:TYPE"),
    ],
)
def test_missing_agent_has_a_hint(widget: Path, agent: str, hint: str) -> None:
    with pytest.raises(AgentError, match=hint):
        agents.find_agent(agent)


@pytest.mark.parametrize("text", ["", "usage: x", "<a/>", "<resource-agent><version>2.0</version></resource-agent>"])
def test_unusable_metadata_is_refused(text: str) -> None:
    with pytest.raises(AgentError):
        parse_metadata(text)


def test_times_come_from_the_spec_or_else_from_the_best_entry_of_the_metadata() -> None:
    spec = pb.OcfResourceSpec()
    assert [action_timeout(spec, METADATA, action) for action in ("start", "stop", "monitor")] == [120, 20, 12]
    assert (monitor_interval(spec, METADATA), monitor_interval(spec, METADATA, role="promoted")) == (2, 1)
    spec = pb.OcfResourceSpec(check_level=20, timeouts=pb.OcfTimeouts(start=duration(5)))
    assert (action_timeout(spec, METADATA, "start"), action_timeout(spec, METADATA, "monitor")) == (5, 13)
    assert [parse_interval(text) for text in ("500ms", "1h", "soon", "")] == [0.5, 3600, 0, 0]


@proves("K4")
@pytest.mark.parametrize(
    ("parameters", "expected"),
    [
        ({"address": "x", "port": "81", "force": "safe", "dampen": "2m", "mode": "a", "trace_ra": "1"}, ""),
        ({"ip": "x"}, ""),
        ({"address": ""}, "parameter address is required"),
        ({"address": "x", "prot": "1"}, "did you mean 'port'"),
        ({"address": "x", "port": "http"}, "expected an integer"),
        ({"address": "x", "force": "Yes"}, "expected true, false"),  # The agents' library takes that for false.
        ({"address": "x", "mode": "c"}, "expected a, b"),
        ({"address": "x", "password": "hunter2"}, "cannot be '***'"),
    ],
)
def test_parameters_are_checked_against_the_metadata(parameters: dict[str, str], expected: str) -> None:
    messages = [problem.message for problem in check_parameters(METADATA, parameters)]
    assert [expected in message for message in messages] == [True] * bool(expected), messages


def test_secret_file_supplies_required_parameters_and_is_never_quoted(tmp_path: Path) -> None:
    assert check_parameters(METADATA, {}, ["address"]) == check_parameters(METADATA, {}, None) == []
    assert [warning.parameter for warning in find_warnings(METADATA, {"ip": "x", "password": "1"})] == [
        "ip",
        "password",
    ]
    file = tmp_path / "secret"
    file.write_text("hunter2\n")
    for mode, expected in ((0o644, "chmod 600"), (0o600, "secret:1: expected name=value$")):
        file.chmod(mode)
        with pytest.raises(AgentError, match=expected):
            read_secret_file(str(file))


def test_exit_reason_prefers_what_the_agent_marked() -> None:
    log = "Jan 1 00:00:00 ERROR: mount failed\nJan 1 00:00:00 INFO: done\n"
    assert exit_reason(f"ocf-exit-reason:no device\n{log}") == "no device"
    assert exit_reason(log) == "mount failed"
    assert exit_reason("INFO: done") == ""


@pytest.mark.parametrize(
    ("device", "fstype", "expected"),
    [
        ("/dev/vg/lv", "ext4", "/dev/vg/lv"),
        ("-U 12-ab", "xfs", "/dev/disk/by-uuid/12-ab"),
        ("LABEL=data", "xfs", "/dev/disk/by-label/data"),
        ("/dev/../etc", "ext4", None),
        ("/dev/sdb", "gfs2", None),
        ("server:/export", "nfs", None),
    ],
)
def test_guard_unmounts_only_local_file_systems(device: str, fstype: str, expected: str | None) -> None:
    mounted = resource("Filesystem", device=device, directory="/srv/data/", fstype=fstype)
    assert find_mount(mounted.spec) == (expected and (expected, "/srv/data"))
    assert unmount_deadline([mounted]) == (expected and 6)


@proves("K4")
def test_resource_that_the_guard_cannot_stop_warns_about_each_node_without_fencing() -> None:
    objects = [wrap(GROUP), wrap(resource("LVM-activate")), wrap(resource("nginx", "web"))]
    watchdog = pb.Node(metadata=pb.Metadata(name="n1"), status=pb.NodeStatus(watchdog=duration(10)))
    fencing = pb.Fencing(metadata=pb.Metadata(name="n2"))
    (warning,) = find_fencing_warnings(objects, [wrap(watchdog), wrap(fencing)])
    assert has_message(warning, "fencing.node_fencing_missing", nodes="n2")
    fencing.spec.wait.FromSeconds(60)
    assert find_fencing_warnings(objects, [wrap(watchdog), wrap(fencing)]) == []


def test_apply_suggests_a_virtual_ip_and_a_longer_stop_timeout() -> None:
    address = resource("IPaddr2")
    address.spec.timeouts.stop.FromSeconds(121)
    assert len([*find_manifest_warnings([wrap(GROUP), wrap(address)])]) == 1, "the default timeout grows"
    group = pb.Group.FromString(GROUP.SerializeToString())
    group.spec.failover.stop_timeout.FromSeconds(100)
    first, second = find_manifest_warnings([wrap(group), wrap(address)])
    assert ("VirtualIP" in first, "failover.stopTimeout" in second) == (True, True)


def test_instances_of_a_farm_have_the_name_of_the_farm() -> None:
    assert instance_name(pb.OcfResource(metadata=pb.Metadata(group="web@n1", name="app"))) == "web_app"


def test_doctor_reports_missing_agents_and_duplicate_unique_parameters(widget: Path) -> None:
    alone = pb.Group(metadata=GROUP.metadata, spec=pb.GroupSpec(nodes=GROUP.spec.nodes[:1]))
    widgets = [resource("acme:Widget", name, address=address) for name, address in ("ax", "bx", "cy")]
    findings = check_resources("n1", [wrap(alone), *map(wrap, widgets), wrap(resource("acme:Missing"))])
    assert [finding.state for finding in findings] == [WARN, WARN, GOOD, BAD]


def test_processes_of_other_services_and_containers_are_not_moved() -> None:
    movable = ("/", "/system.slice/pacemaker.service", "/user.slice/user-1.slice/session-c4.scope")
    fixed = ("/system.slice/nginx.service", "/machine.slice/libpod-1.scope/container", "/docker/1", "/hasys.a-n1/agent")
    assert [location for location in (*movable, *fixed) if is_movable(location)] == list(movable)
