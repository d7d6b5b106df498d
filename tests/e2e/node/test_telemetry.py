"""Test how a failover on real nodes is reported afterwards: its timeline and the metrics of a surviving node."""

import json
import sys
from typing import Any

import pytest
from prometheus_client.parser import text_string_to_metric_families

from hasys.api.schema.protobuf_time_conversion import nanoseconds, parse_duration
from hasys.lab.cluster import address_manifest, group_manifest
from hasys.lab.shell import until
from tests.proofs import proves
from tests.support.lab.instrumented import Cluster, Lab
from tests.support.messages import has_message

pytestmark = pytest.mark.lab

HTTP_GET_SCRIPT = "import sys, urllib.request; print(urllib.request.urlopen(sys.argv[1], timeout=10).read().decode())"


def scrape_metrics(cluster: Cluster, node: str) -> dict[tuple[str, ...], float]:
    """Fetch the node's metrics from the client machine, and return the samples by name and label values."""
    page = cluster.lab.client.run(
        sys.executable, "-c", HTTP_GET_SCRIPT, f"http://{cluster.machine(node).address()}:7414/metrics"
    )
    return {
        (s.name, *sorted(s.labels.values())): s.value for f in text_string_to_metric_families(page) for s in f.samples
    }


def timeline_of(cluster: Cluster, group: str, kind: str) -> dict[str, Any]:
    """Return the timeline of the group's only change of this kind."""
    rows = json.loads(cluster.hasys("events", "--history", group, "-o", "json"))
    (timeline,) = [row["timeline"] for row in rows if row.get("timeline", {}).get("what") == kind]
    assert isinstance(timeline, dict)
    return timeline


@proves("I6")
def test_i6_failover_has_timeline_and_is_counted_by_surviving_node(lab: Lab) -> None:
    """The cluster has a witness, because only a leader records the grant of a group in the timeline."""
    cluster = Cluster(lab)
    for node in cluster.nodes:
        with (cluster.folder / node / "node.yaml").open("a") as file:
            file.write("telemetry: {prometheus: {}}\n")
    cluster.start()
    cluster.wait_ready()
    cluster.apply(group_manifest() + address_manifest("10.77.0.100/24"))
    active = cluster.wait_redundant("web")
    (standby,) = set(cluster.nodes) - {active}
    before = scrape_metrics(cluster, standby)
    assert (before["hasys_up",], before["hasys_group_active", active, "web"]) == (1, 1)

    lab.power_off(active)
    cluster.wait_running("web", standby)

    timeline = timeline_of(cluster, "web", "failover")
    times = {mark["reason"]: nanoseconds(parse_duration(mark["end"])) for mark in timeline["marks"]}
    leader_times = [times[reason] for reason in ("FailoverStarted", "GroupGranted", "GroupRunning")]
    assert leader_times == sorted(leader_times), timeline
    for reported in ("GroupPermitted", "ResourceStarted"):  # Never dated before it happened or after it was received.
        assert times["GroupGranted"] <= times[reported] <= times["GroupRunning"], timeline
    assert timeline["marks"][0]["reason"] == "Detected"
    assert (timeline["from"], timeline["to"], timeline["served"]) == (active, standby, True)
    assert has_message(json.dumps(timeline), "placement.handover_lease_expired", node=active)

    def is_counted() -> bool:
        page = scrape_metrics(cluster, standby)
        moved = (page.get(("hasys_group_active", active, "web")), page.get(("hasys_group_active", standby, "web")))
        return (page.get(("hasys_events_total", "FailoverStarted", "Warning")), moved) == (1, (0, 1))

    until(is_counted, 20, "the failover to be counted by the node that is left")
