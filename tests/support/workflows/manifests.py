"""Build objects as they are read from manifests, for the tests that call a workflow."""

import json

from hasys.api.schema.manifest import load
from hasys.v1 import objects_pb2 as pb


def manifest(kind: str, name: str, group: str = "", **spec: object) -> pb.Object:
    """Return an object as it is read from a manifest with this spec."""
    metadata = {"name": name, "group": group} if group else {"name": name}
    text = json.dumps({"apiVersion": "hasys/v1", "kind": kind, "metadata": metadata, "spec": spec})
    (obj,) = load([(name, text)]).objects
    return obj


def group_manifest(name: str, *nodes: str, **spec: object) -> pb.Object:
    """Return a group that prefers its nodes in this order. The default nodes are n1 and n2."""
    entries = [{"name": node, "priority": 100 - rank} for rank, node in enumerate(nodes or ("n1", "n2"))]
    return manifest("Group", name, nodes=entries, **spec)


def web_manifests(*nodes: str, **spec: object) -> list[pb.Object]:
    """Return the group ``web`` with the virtual IP ``web-ip``."""
    address = manifest("VirtualIP", "web-ip", "web", address="192.0.2.100/24", interface="eth0")
    return [group_manifest("web", *nodes, **spec), address]
