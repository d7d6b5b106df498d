"""Test what the agent of a pair tells its guard about failed groups."""

from types import SimpleNamespace

import pytest

from hasys.guard.service_report import ServiceReport
from hasys.reconciler.guard.service_reporter import ServiceReporter
from hasys.v1 import objects_pb2 as pb


def test_report_lists_failures_with_their_companions_and_the_groups_that_could_start():
    specs = {
        "db": {},
        "app": {"placement": {"with_group": "db"}},
        "web": {},
        "manual": {"failover": {"mode": "Manual"}},
        "gated": {"failover": {"gates": ["ping"]}},
        "drbd": {},
        "incomplete": {},
        "unplugged": {},
        "unsteady": {},
    }
    nodes, resources = [{"name": "n1"}, {"name": "n2"}], {"db": pb.PostgreSQL(), "drbd": pb.ReplicatedVolume()}
    agent = SimpleNamespace(
        cache=SimpleNamespace(
            groups={name: pb.Group(spec={"nodes": nodes, **spec}) for name, spec in specs.items()},
            resources=lambda name: {name: resources.get(name, pb.Application())},
        ),
        groups={name: SimpleNamespace(failure="exited" * (name in ("app", "manual"))) for name in specs},
        monitors=SimpleNamespace(describe_failover_demand=lambda name: "503" * (name == "web"), is_ok=lambda *_: False),
        readiness=SimpleNamespace(problems={"incomplete": "no program"}),
        roles=SimpleNamespace(problems={}),
        held_groups=set(),
        isolation=SimpleNamespace(
            observe=lambda name: "no carrier" * (name == "unplugged"), has_fault="unsteady".__eq__
        ),
    )
    report = ServiceReporter(agent, ()).build_report()
    assert report.failures == {"app": "exited", "web": "503", "unplugged": "no carrier"}
    assert report.companions == {"app": {"app", "db"}, "web": {"web"}, "unplugged": {"unplugged"}}
    assert report.ready == specs.keys() - report.unreplicated == {"db"}


@pytest.mark.parametrize(
    ("members", "has_directory", "is_passed"),
    [("", True, True), ("n1", True, False), ("n1 n2", True, True), ("n1", False, True)],
)
def test_failure_is_passed_on_unless_only_this_node_has_the_files(members, has_directory, is_passed):
    """The directory has no reports, as in a disk cache that was written before the first one."""
    status = {"directories": {"members": dict.fromkeys(members.split(), "1"), "writer": "n1"}}
    group = pb.Group(spec={"nodes": [{"name": "n1"}, {"name": "n2"}]}, status=status)
    resources = {"files": pb.ReplicatedDirectory()} if has_directory else {}
    agent = SimpleNamespace(
        cache=SimpleNamespace(groups={"web": group}, resources=lambda _: resources),
        groups={"web": SimpleNamespace(failure="exited")},
        held_groups=set(),
    )
    assert ("web" in ServiceReporter(agent, ()).build_report().failures) is is_passed


def test_vital_resources_of_the_last_agent_count_until_the_objects_have_arrived(tmp_path):
    resources = {"app": pb.Application(), "exporter": pb.Application(spec={"on_start_failure": "Continue"})}
    cache = SimpleNamespace(synced=False, stale=False, groups={}, resources=lambda name: resources)
    reporter = ServiceReporter(SimpleNamespace(cache=cache, config=SimpleNamespace(run_dir=tmp_path)), ())
    ServiceReport(vital=frozenset({"web/old"})).write(tmp_path)
    assert reporter._list_vital_resources() == {"web/old"}
    cache.synced, cache.groups = True, {"web": pb.Group()}
    assert reporter._list_vital_resources() == {"web/app"}
