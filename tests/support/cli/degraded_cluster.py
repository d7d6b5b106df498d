"""API responses of a degraded factory cluster, with long names, IPv6, a partition and a failing program."""

from google.protobuf.timestamp_pb2 import Timestamp

from hasys.api.schema.prose_fields import set_prose
from hasys.model import event_catalog
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from tests.support.cli.simulated_cluster import SimulatedCluster
from tests.support.messages import english

NODE_A, NODE_B, WITNESS = "plant-a-server-01", "plant-a-server-02", "plant-a-witness"
DAY_START = 1766448000
"""The Unix time of 2025-12-23T00:00:00Z."""
CAUSE = f"{NODE_A} is lost: no keep-alive"
FAILURE_MESSAGE = (
    "exit status 1: could not bind to [fd00:10:77::100]:5432: Cannot assign requested address; "
    "is another postmaster already running on port 5432?"
)


def view() -> api.StatusResponse:
    """Return a status in which one of two nodes is partitioned. One group has moved, one has failed, one is paused."""
    response = api.StatusResponse()
    cluster = response.cluster
    cluster.name, cluster.leader, cluster.term, cluster.quorum = "plant-a-production", NODE_B, 17, True
    cluster.voters, cluster.profile = 3, "default"
    cluster.failover_bound.FromMilliseconds(1400)
    lost = response.nodes.add(name=NODE_A, role="Voter", state="Lost", version="0.1.0", message="no keep-alive")
    lost.cut.append("fd00:10:77::11")
    ready = response.nodes.add(name=NODE_B, role="Voter", state="Ready", version="0.1.0")
    ready.lease.valid, ready.lease.epoch, ready.guard.armed, ready.guard.watchdog = True, 12, True, "iTCO_wdt"
    response.nodes.add(name=WITNESS, role="Witness", state="Ready", version="0.1.0")
    response.groups.extend([_moved_group(), _failed_group(), _paused_group()])
    return response


def _moved_group() -> api.GroupView:
    group = _group("scada-historian", "Running", NODE_B, 8)
    group.alone = f"{NODE_A}: Lost, no keep-alive"
    group.hindered[NODE_A] = "Lost, no keep-alive"
    group.resources.add(kind="VirtualIP", name="historian-ip", node=NODE_B, state="Running")
    group.resources.add(kind="VirtualIP", name="historian-ip-v6", node=NODE_B, state="Running")
    group.resources.add(kind="Application", name="historian-web", node=NODE_B, state="Running")
    group.monitors.add(name="page", watches="http", node=NODE_B, state="Ok")
    return group


def _failed_group() -> api.GroupView:
    group = _group("warehouse-management-database", "Failed", NODE_B, 31)
    group.reason = english(
        "placement.retry_backoff",
        cause=english("placement.resource_failed", resource="wms-postgresql", node=NODE_B) + f": {FAILURE_MESSAGE}",
    )
    group.alone = f"{NODE_A}: Lost, no keep-alive"
    group.nodes[NODE_B] = "Failed"
    group.resources.add(kind="SharedDisk", name="wms-disk", node=NODE_B, state="Running")
    group.resources.add(kind="Database", name="wms-postgresql", node=NODE_B, state="Failed", message=FAILURE_MESSAGE)
    return group


def _paused_group() -> api.GroupView:
    group = _group("cctv", "Running", NODE_B, 2)
    group.paused, group.redundant = True, True
    group.resources.add(kind="VirtualIP", name="cctv-ip", node=NODE_B, state="Running")
    return group


def _group(name: str, phase: str, active: str, epoch: int) -> api.GroupView:
    group = api.GroupView(name=name, mode="Mirror", failover_mode="Auto", active=active, epoch=epoch, phase=phase)
    group.failover_bound.FromMilliseconds(1400)
    group.nodes[active], group.nodes[NODE_A] = "Active", "Unavailable"
    return group


def failover_events() -> list[pb.Event]:
    """Return the events of the failover and its consequences."""
    wms = {"group": "warehouse-management-database", "node": NODE_B}
    rows = [
        (-86400 * 40, "GroupRunning", "Group", {"group": "cctv", "node": NODE_B}, 1500),
        (-7200, "GroupPaused", "Group", {"group": "cctv"}, 0),
        (36000, "NodeLost", "Node", {"node": NODE_A, "cause": "no keep-alive"}, 701),
        (
            36000,
            "FailoverStarted",
            "Group",
            {"group": "scada-historian", "previous": NODE_A, "node": NODE_B, "cause": CAUSE},
            701,
        ),
        (
            36001,
            "GroupGranted",
            "Group",
            {"group": "scada-historian", "node": NODE_B, "cause": "the last grant ended"},
            0,
        ),
        (36001, "ResourceStarted", "VirtualIP", {"resource": "historian-ip-v6", "node": NODE_B}, 35),
        (36002, "GroupRunning", "Group", {"group": "scada-historian", "node": NODE_B}, 1423),
        (
            36004,
            "ResourceFailed",
            "Database",
            {"resource": "wms-postgresql", "node": NODE_B, "cause": FAILURE_MESSAGE},
            3120,
        ),
        (
            36004,
            "GroupFailed",
            "Group",
            {**wms, "cause": f"wms-postgresql failed on {NODE_B}: {FAILURE_MESSAGE}"},
            4000,
        ),
    ]
    return [_event(number, *row) for number, row in enumerate(rows, 1)]


def _event(number: int, second: int, reason: str, kind: str, fields: dict[str, str], duration_ms: int) -> pb.Event:
    event = pb.Event(reason=reason, node=fields.get("node", ""), epoch=8, clock=NODE_B)
    event.type = event_catalog.get_reason(reason).severity
    set_prose(event, message=event_catalog.format_message(reason, **fields))
    event.metadata.name, event.metadata.resource_version = f"event-{number}", number
    event.time.CopyFrom(timestamp(second))
    event.regarding.kind, event.regarding.group = kind, fields.get("group", "") if kind == "Group" else ""
    event.regarding.name = fields.get("resource") or fields.get("group") or fields["node"]
    event.duration.FromMilliseconds(duration_ms)
    return event


def timestamp(second: int) -> Timestamp:
    """Return the time ``second`` seconds after ``DAY_START``."""
    return Timestamp(seconds=DAY_START + second, nanos=787_000_000)


def operations() -> list[pb.Operation]:
    """Return the operations that operators requested."""
    result = []
    rows = (
        (-7200, "Pause", "cctv", "", "Succeeded", english("placement.paused", group="cctv"), "new cameras"),
        (
            35000,
            "Switchover",
            "scada-historian",
            NODE_A,
            "Failed",
            f"{NODE_A} cannot take scada-historian: Lost, no keep-alive",
            "",
        ),
    )
    for second, kind, group, node, state, message, reason in rows:
        operation = pb.Operation()
        operation.metadata.name = f"{kind.lower()}-dwsdmfj{second}"
        operation.spec.type, operation.spec.group, operation.spec.node = pb.OperationSpec.Type.Value(kind), group, node
        operation.spec.actor, operation.spec.reason = "kim.cheolsu", reason
        operation.status.state, operation.status.message = state, message
        operation.status.started.CopyFrom(timestamp(second))
        operation.status.duration.FromMilliseconds(12)
        result.append(operation)
    return result


def failed_group() -> pb.Group:
    """Return a failed group of the cluster as it is stored."""
    stored = pb.Group()
    stored.metadata.name = "web"
    stored.spec.nodes.add(name=NODE_A, priority=100)
    stored.spec.nodes.add(name=NODE_B, priority=50)
    stored.status.phase, stored.status.reason = "Failed", f"web-app failed on {NODE_B}: {FAILURE_MESSAGE}"
    stored.status.assignment.node, stored.status.assignment.epoch = NODE_B, 2
    return stored


def load_into(store: SimulatedCluster) -> None:
    """Give an idle cluster the events, the operations, the failed group and the status."""
    store.put(*failover_events(), *operations(), failed_group())
    store.give_status(view())
