"""Lay what one node observes over a status that was built without a majority."""

from hasys.api.schema.failure_history import FailureHistory
from hasys.api.schema.prose_fields import set_prose
from hasys.model.coded_messages import join_texts, msg
from hasys.model.farm_names import is_instance
from hasys.model.message_codes import Code
from hasys.model.placement_records import NodeState, Phase
from hasys.observation.groups import ObservedGroups
from hasys.observation.reader import GuardStatus, NodeObservation
from hasys.v1 import api_pb2 as api


def add_observation(status: api.StatusResponse, observation: NodeObservation, only: str = "") -> None:
    """Update the node and the groups. ``only`` is the name of a group if the status is limited to that group.

    Without the guard, nothing is known to run on the node.
    """
    if observation.guard is None:
        return
    groups = ObservedGroups(observation, [node.name for node in status.nodes if node.state != NodeState.LOST])
    reason = msg("group_status.no_quorum", t"{observation.node} cannot reach a majority")
    for name in sorted(groups.list_names() - {view.name for view in status.groups}):
        if only in ("", name) and not is_instance(name):
            set_prose(status.groups.add(name=name, phase=Phase.BLOCKED.value), reason=reason)
    history, events = FailureHistory(), observation.agent.events if observation.agent is not None else ()
    for event in events:
        history.observe(event)
    for view in status.groups:
        failover = api.GroupView(failover=view.failover) if view.HasField("failover") else api.GroupView()
        groups.update(view)
        view.MergeFrom(failover)
    for node in status.nodes:
        if node.name == observation.node:
            _update_node(node, observation, observation.guard, status.cluster)
    history.add_to_status(status)


def _update_node(
    node: api.NodeView, observation: NodeObservation, guard: GuardStatus, cluster: api.ClusterView
) -> None:
    node.version = guard.get("version", "")
    node.guard.armed, node.guard.watchdog = guard["armed"], guard["watchdog"]
    node.agent_down = not guard["agent"]["connected"]
    if observation.agent is not None and observation.agent.HasField("figures"):
        node.figures.CopyFrom(observation.agent.figures)
    faults = [fault for fault in guard["networks"] if guard.get("cut_off")]
    node.network_faults.update({fault["interface"]: fault["fault"] for fault in faults})
    set_prose(node, networks={fault["interface"]: fault["text"] for fault in faults})
    if node.message_code != Code.NO_LEADER:
        return
    if guard.get("cut_off"):
        node.message_code, texts = Code.CUT_OFF, join_texts("; ", (fault["text"] for fault in faults))
        set_prose(node, message=texts or msg("observation.no_router", "the router does not respond"))
    elif (cluster.policy or cluster.absent_voter) and node.guard.armed and not node.agent_down:
        node.state, node.message_code = NodeState.READY.value, ""  # One of two nodes needs no leader to serve.
        set_prose(node, message="")
