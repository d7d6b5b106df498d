"""Sample manifests, objects and statuses for the CLI tests."""

from hasys.api.schema.kinds import Ref
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb

WEB_MANIFEST = """\
apiVersion: hasys/v1
kind: Group
metadata: {name: web}
spec: {nodes: [{name: n1, priority: 100}, {name: n2, priority: 50}]}
---
apiVersion: hasys/v1
kind: VirtualIP
metadata: {name: web-ip, group: web}
spec: {address: 10.77.0.100/24, interface: eth0}
"""


def manifest_of(kind: str, name: str, spec: str, group: str = "") -> str:
    """Return the manifest of one object. ``spec`` has its fields in YAML's flow style, without the outer braces."""
    metadata = f"name: {name}, group: {group}" if group else f"name: {name}"
    return f"---\napiVersion: hasys/v1\nkind: {kind}\nmetadata: {{{metadata}}}\nspec: {{{spec}}}\n"


def group_manifest(name: str, fields: str = "") -> str:
    """Return the manifest of a group that prefers n1 to n2."""
    return manifest_of("Group", name, f"nodes: [{{name: n1, priority: 100}}, {{name: n2, priority: 50}}], {fields}")


def make_event(reason: str, regarding: Ref, version: int = 1) -> pb.Event:
    event = pb.Event(type="Normal", reason=reason, message=f"{regarding.name}: {reason}", node="n1")
    event.metadata.name, event.metadata.resource_version = f"e{version}{reason}", version
    event.regarding.CopyFrom(regarding.key())
    return event


def web_group(phase: str = "Running", reason: str = "") -> pb.Group:
    """Return the example group of the public contract, assigned to n1."""
    group = pb.Group()
    group.metadata.name = "web"
    group.spec.nodes.add(name="n1", priority=100)
    group.spec.nodes.add(name="n2", priority=50)
    group.status.phase, group.status.reason = phase, reason
    group.status.assignment.node, group.status.assignment.epoch = "n1", 2
    return group


def web_ip(state: str = "Running", generation: int = 1, observed: int = 1, message: str = "") -> pb.VirtualIP:
    """Return the example virtual IP of the public contract."""
    address = pb.VirtualIP()
    address.metadata.name, address.metadata.group, address.metadata.generation = "web-ip", "web", generation
    address.spec.address, address.spec.interface.name = "10.77.0.100/24", "eth0"
    address.status.node, address.status.state, address.status.message = "n1", state, message
    address.status.observed_generation = observed
    return address


def contract_view() -> api.StatusResponse:
    """Return the status that the public contract uses as its JSON example."""
    view = api.StatusResponse()
    view.cluster.name, view.cluster.leader, view.cluster.term = "demo", "n1", 4
    view.cluster.quorum, view.cluster.voters, view.cluster.profile = True, 3, "default"
    view.cluster.failover_bound.FromMilliseconds(1400)
    node = view.nodes.add(name="n1", role="Voter", state="Ready", version="0.2.0")
    node.lease.valid, node.lease.epoch = True, 3
    node.guard.armed, node.guard.watchdog = True, "none"
    group = view.groups.add(name="web", mode="Mirror", failover_mode="Auto", active="n1", epoch=2, phase="Running")
    group.failover_bound.FromMilliseconds(1400)
    group.redundant = True
    group.nodes["n2"], group.nodes["n1"] = "Standby", "Active"
    group.resources.add(kind="VirtualIP", name="web-ip", node="n1", state="Running")
    return view
