"""The statuses that one of two servers reports before, during and after a failover."""

from hasys.api.schema.prose_fields import set_prose
from hasys.model.coded_messages import msg
from hasys.model.display_name import DISPLAY_NAME_LABEL
from hasys.model.message_codes import ReasonKind
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb

FAILED_AT = "2030-01-31T10:27:00.000Z"
REPLACE_ADVICE = "if it is lost for good, run 'hasys node replace n2 n2 --address 192.0.2.12' on n1"


def healthy_pair() -> api.StatusResponse:
    """Return the status of two servers, of which n1 runs the group ``crm``."""
    view = api.StatusResponse(cluster=api.ClusterView(name="shop", leader="n1", quorum=True, policy="gateway"))
    for name in ("n1", "n2"):
        view.nodes.add(name=name, role="Voter", state="Ready", guard=api.GuardView(armed=True))
    group = view.groups.add(
        name="crm", phase="Running", active="n1", redundant=True, failover_mode="Auto", addresses=["192.0.2.100"],
        nodes={"n1": "Active", "n2": "Standby"}, labels={DISPLAY_NAME_LABEL: "Customers"},
    )  # fmt: skip
    directory = group.resources.add(kind="ReplicatedDirectory", name="files", node="n1", state="Running")
    directory.copies.extend([api.CopyView(node="n1", state="Writing"), api.CopyView(node="n2", state="InStep")])
    group.resources.add(kind="SystemdUnit", name="mariadb", node="n1", state="Running")
    group.monitors.add(name="query", node="n1", state="Ok")
    return view


def survivor() -> api.StatusResponse:
    """Return the status after n1 has taken the group over."""
    view = healthy_pair()
    view.cluster.quorum, view.cluster.leader, view.cluster.member, view.cluster.observed = False, "", "n1", True
    view.nodes[1].CopyFrom(api.NodeView(name="n2", role="Voter", state="Lost", message=REPLACE_ADVICE))
    view.nodes[1].lost_since.FromJsonString(FAILED_AT)
    group = view.groups[0]
    group.redundant, group.nodes["n2"], group.held_by = False, "Lost", "n1"
    group.typed_alone.CopyFrom(pb.TypedReason(kind=ReasonKind.STANDBYS_UNREACHABLE, nodes=["n2"]))
    set_prose(group, alone=msg("observation.no_standby", "no other node of the group responds"))
    group.failover.node = "n1"
    group.failover.time.FromJsonString(FAILED_AT)
    group.failover.took.FromMilliseconds(6800)
    directory = group.resources[0]
    directory.copies[1].state = "Behind"
    set_prose(directory.copies[1], why=msg("replica_status.node_lost", "its node is lost"))
    return view


def waiting(kind: str) -> api.StatusResponse:
    """Return the status while n1 does not hold the group, for a reason of this kind."""
    view, is_pending = survivor(), kind == ReasonKind.START_PENDING
    group = view.groups[0]
    group.CopyFrom(api.GroupView(name="crm", phase="FailingOver" if is_pending else "Blocked", reason="waiting"))
    group.typed_reason.CopyFrom(pb.TypedReason(kind=kind, nodes=["n1"]))
    group.resources.add(kind="SystemdUnit", name="mariadb", node="n2", state="Unknown", message="last reported")
    if is_pending:
        group.starts_in.FromSeconds(3)
    return view
