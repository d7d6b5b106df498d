"""A sample manifest and an event builder for the CLI tests."""

from __future__ import annotations

from hasys.api.schema.kinds import Ref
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


def make_event(reason: str, regarding: Ref, version: int = 1) -> pb.Event:
    event = pb.Event(type="Normal", reason=reason, message=f"{regarding.name}: {reason}", node="n1")
    event.metadata.name, event.metadata.resource_version = f"e{version}{reason}", version
    event.regarding.CopyFrom(regarding.key())
    return event
