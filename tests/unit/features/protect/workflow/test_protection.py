"""The manifest that ``hasys protect`` renders, and the decisions of ``hasys unprotect``."""

import subprocess
from dataclasses import replace
from ipaddress import ip_interface

import pytest

from hasys.api.schema.field_rules import fill_defaults
from hasys.api.schema.kinds import ref_of
from hasys.features.protect.workflow import service_manifest
from hasys.features.protect.workflow.protect import load_manifest
from hasys.features.protect.workflow.service_manifest import default_group_name, render_manifest
from hasys.features.protect.workflow.unprotect import describe_group, find_holder
from hasys.model.errors import Refused
from hasys.model.service_protection import Listener, Prerequisites, ServiceProfile, SingleFile, UnitProfile
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.per_site_virtual_ips import GroupAddresses
from tests.support.messages import has_message

ADDRESS = ip_interface("192.0.2.120/24")
PROFILE = ServiceProfile(
    "dns.service",
    Prerequisites("n1", "dns.service"),
    listeners=(
        Listener("tcp", 22, "127.0.0.1"),
        Listener("tcp", 53, "::"),
        Listener("udp", 53, "::"),
    ),
    config_directories=("/etc/dns",),
    data_directories=("/srv/zones: all", "/var/lib/dns"),
    files=(SingleFile("/etc/default/dns", "A=1\n---\n\t# 설정\n", "root", "root", "0644"),),
    excluded=("/var/lib/dns/cache",),
    stop_seconds=600,
)

DATA = [
    pb.Object(replicated_directory={"metadata": {"name": "data"}}),
    pb.Object(postgresql={"metadata": {"name": "db", "group": "db"}}),
]


def render(nodes: list[str], addresses: GroupAddresses | None) -> dict[str, pb.Object]:
    return {ref_of(obj).name: obj for obj in load_manifest(render_manifest(PROFILE, "dns", nodes, addresses)).objects}


def group(**status: object) -> pb.Group:
    nodes = [pb.GroupNode(name="n2", priority=90), pb.GroupNode(name="n1", priority=100)]
    return pb.Group(metadata={"name": "db"}, spec={"nodes": nodes}, status=status)


@pytest.mark.parametrize(("drill", "status"), [("", 1), ("1", 0)])
def test_only_a_drill_passes_without_the_routes_of_replies(drill: str, status: int) -> None:
    command = render(["n1", "n2"], GroupAddresses(ADDRESS))["dns-routes"].monitor.spec.script.command
    environment = {"PATH": "/usr/sbin:/usr/bin:/sbin:/bin", "HASYS_DRILL": drill}
    assert subprocess.run(list(command), env=environment, check=False, capture_output=True).returncode == status


def test_service_starts_after_its_files_and_address() -> None:
    objects = render(["n1", "n2"], GroupAddresses(ADDRESS))
    service = objects["dns-service"].systemd_unit.spec
    assert set(service.after) == objects.keys() - {"dns", "dns-service", "dns-answers", "dns-routes"}
    assert "dns-replies" in service.after
    assert objects["dns"].group.spec.failover.stop_timeout.seconds > service.stop_timeout.seconds == 600
    assert objects["dns-answers"].monitor.spec.tcp.port == 53
    monitor = objects["dns-answers"].monitor.spec
    assert monitor.timeout.seconds == 9 < monitor.interval.seconds
    assert objects["dns-file"].config_file.spec.content == PROFILE.files[0].content
    first, second = (objects[name].replicated_directory.spec for name in ("dns-data", "dns-data-2"))
    assert (first.path, first.first_copy, list(first.exclude)) == ("/srv/zones: all", "n1", [])
    assert list(second.exclude) == ["cache"]


def test_application_starts_in_order_and_is_handed_back_as_it_was_enabled() -> None:
    database = UnitProfile("data.service", local_endpoint="127.0.0.1:5432", reports_readiness=True, stop_seconds=600)
    worker = UnitProfile("worker.service", after=(database.unit,), boot_units=("shop.target",))
    web = UnitProfile("web.service", after=(database.unit,), listeners=(Listener("tcp", 80, "::"),))
    profile = ServiceProfile(
        web.unit, Prerequisites("n1", web.unit), data_directories=("/srv/a",), parts=(database, worker, web)
    )
    head, *members = load_manifest(render_manifest(profile, "g", ["n1"], GroupAddresses(ADDRESS))).objects
    units = {ref_of(obj).name: obj.systemd_unit.spec for obj in members if obj.HasField("systemd_unit")}
    assert {name: (list(spec.after), spec.on_start_failure) for name, spec in units.items()} == {
        "g-data-2": (["g-data"], pb.Stop),
        "g-worker": (["g-data", "g-data-2"], pb.Continue),
        "g-web": (["g-data", "g-ip", "g-data-2"], pb.Stop),
    }
    assert units["g-data-2"].restart.HasField("start_time")
    monitors = (obj.monitor.spec for obj in members if obj.HasField("monitor"))
    assert {spec.restart.resource: (spec.tcp.port, spec.at_virtual_ip) for spec in monitors} == {
        "g-data-2": (5432, False),
        "g-web": (80, True),
    }
    assert head.group.spec.failover.stop_timeout.seconds > 600 + 90
    assert describe_group(head.group, members).handback.boot_units == {
        part.unit: part.boot_units for part in profile.parts
    }


def test_remote_site_gets_its_address_only_when_its_node_is_in_the_group() -> None:
    addresses = GroupAddresses(ADDRESS, {"dr1": "busan"}, {"busan": ip_interface("198.51.100.120/24")})
    assert "dns-ip-busan" not in render(["n1"], addresses)
    objects = render(["n1", "n2", "dr1"], addresses)
    assert list(objects["dns-ip"].virtual_ip.spec.nodes) == ["n1", "n2"]
    assert list(objects["dns-ip-busan"].virtual_ip.spec.nodes) == ["dr1"]
    assert "dns-replies" not in objects


@pytest.mark.parametrize(
    ("unit", "name"),
    [("mariadb", "mariadb"), ("postgresql@15-main.service", "postgresql-15-main"), ("My_App.socket", "my-app")],
)
def test_group_is_named_after_the_unit(unit: str, name: str) -> None:
    assert default_group_name(unit) == name


def test_holder_is_the_last_primary_even_if_the_group_was_assigned_elsewhere() -> None:
    elsewhere = {"node": "n1"}
    assert find_holder(group(assignment=elsewhere, directories={"writer": "n2", "members": {"n2": "a"}}), DATA) == "n2"
    assert find_holder(group(assignment=elsewhere, copies={"db": pb.Copies(primary="n2")}), DATA) == "n2"
    assert find_holder(group(assignment={"last_node": "n2"}), []) == "n2"


def test_holder_is_unknown_if_the_replica_records_disagree() -> None:
    directories = {"writer": "n1", "members": {"n1": "a"}}
    for status in (
        {"directories": directories, "copies": {"db": pb.Copies(primary="n2")}},
        {"directories": directories | {"writer": "n2"}},
    ):
        with pytest.raises(Refused) as refusal:
            find_holder(group(**status), DATA)
        assert has_message(str(refusal.value), "unprotect.holder_unknown", group="db")


def test_data_of_a_group_that_never_started_is_on_its_first_copy() -> None:
    directory = pb.ReplicatedDirectory(metadata={"name": "data"}, spec={"path": "/srv/db", "first_copy": "n2"})
    assert (
        describe_group(group(assignment={"node": "n1"}), [pb.Object(replicated_directory=directory)]).handback.holder
        == "n2"
    )


def test_units_are_handed_back_in_start_order_and_programs_are_named() -> None:
    objects = [
        pb.Object(systemd_unit={"metadata": {"name": "a"}, "spec": {"unit": "web.service", "after": ["b"]}}),
        pb.Object(systemd_unit={"metadata": {"name": "b"}, "spec": {"unit": "db.service", "after": ["c"]}}),
        pb.Object(application={"metadata": {"name": "c"}}),
    ]
    plan = describe_group(group(), objects)
    assert plan.handback.units == ("db.service", "web.service")
    assert [ref.name for ref in plan.abandoned] == ["c"]


@pytest.mark.parametrize(("spec", "expected"), [({}, False), ({"backup": {"stanza": "db"}}, True)])
def test_plan_says_whether_backups_end(spec: dict[str, object], expected: bool) -> None:
    database = pb.Object(postgresql={"metadata": {"name": "server"}, "spec": {"cluster": "15/main", **spec}})
    assert describe_group(group(), [database]).has_backups is expected


@pytest.mark.parametrize(
    ("disk", "commands"),
    [
        (
            pb.Object(
                shared_disk={"metadata": {"name": "data"}, "spec": {"device": "/dev/sdb", "mount_point": "/srv/db"}}
            ),
            ["hasys config delete group db", "mount /dev/sdb /srv/db"],
        ),
        (
            pb.Object(
                replicated_volume={
                    "metadata": {"name": "data"},
                    "spec": {"drbd_resource": "r0", "mount_point": "/srv/db"},
                }
            ),
            [
                "disk_data=$(drbdadm sh-ll-dev r0)",
                "hasys config delete -g db systemdunit/server",
                "hasys data volume remove data -g db",
                "hasys config delete group db",
                "mount $disk_data /srv/db",
            ],
        ),
    ],
)
def test_group_with_a_disk_is_refused_with_the_commands_to_run(disk: pb.Object, commands: list[str]) -> None:
    unit = pb.Object(systemd_unit={"metadata": {"name": "server"}, "spec": {"unit": "db.service"}})
    with pytest.raises(Refused) as refusal:
        describe_group(group(), [disk, unit])
    assert [line.strip() for line in str(refusal.value).splitlines()[1:]] == [
        *commands,
        "systemctl enable --now db.service",
    ]


@pytest.mark.parametrize(("setting", "retries"), [("always", 99), ("on-success", 99), ("on-failure", 3), ("no", 0)])
def test_worker_is_repeated_only_if_systemd_would_repeat_it(setting: str, retries: int) -> None:
    parts = (UnitProfile("web.service"), UnitProfile("import.service", restart=setting))
    profile = ServiceProfile("web.service", Prerequisites("n1", "web.service"), parts=parts)
    unit = load_manifest(render_manifest(profile, "g", ["n1"], None)).objects[-1].systemd_unit
    assert unit.spec.on_success == (unit.spec.Repeat if retries == 99 else unit.spec.GiveUp)
    fill_defaults(spec := unit.spec)
    assert (spec.unit, spec.on_start_failure, spec.restart.retries) == ("import.service", pb.Continue, retries)


def test_every_wildcard_udp_socket_may_reply_from_another_address() -> None:
    listeners = (*PROFILE.listeners, Listener("udp", 123, "192.0.2.120"))
    assert service_manifest.udp_ports_without_reply_address(replace(PROFILE, listeners=listeners)) == [53]
