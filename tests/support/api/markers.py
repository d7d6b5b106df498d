"""Messages with a marker in every field that a user of the group ``web`` must not receive.

The fields come from the descriptors, so a new field gets its marker without a change here. A marker names its field.
"""

import re
from collections.abc import Callable
from typing import Any

from google.protobuf.descriptor import FieldDescriptor

from hasys.api.schema.kinds import KINDS, wrap
from hasys.api.schema.prose_fields import CODES_FIELD, prose_fields
from hasys.manager.notifications.manager_event_reasons import SEVERITIES
from hasys.model.coded_messages import concat, encode_codes, node_text
from hasys.model.event_catalog import CATALOG
from hasys.v1 import api_pb2 as api
from hasys.v1 import monitors_pb2 as mpb
from hasys.v1 import objects_pb2 as pb

OWN, OTHER, DELETED = "web", "payroll", "bonuses"
SECRET, COMMAND = "groupsecret", "rootsecret"
"""The markers for the data of another group, and for what only administrators may read."""

Text = Callable[[FieldDescriptor], str]


def find_markers(data: bytes, *markers: str) -> set[str]:
    return set(re.findall(rf"(?:{'|'.join(markers)})[\w.]*", data.decode("latin-1"), re.ASCII))


def marked(marker: str) -> Text:
    return lambda field: f"{marker}.{field.containing_type.name}.{field.name}"


def shared(field: FieldDescriptor) -> str:
    """Fill a message about a node or the cluster, each of whose texts has a path of a group that it does not name."""
    return f"/srv/{marked(SECRET)(field)}" if field.name in prose_fields(field.containing_type) else "n1"


def own(field: FieldDescriptor) -> str:
    """Fill a message about the user's group, each of whose texts names the other groups and quotes a node."""
    if field.name not in prose_fields(field.containing_type):
        return OWN
    return concat(f"{marked(OTHER)(field)} {DELETED} /{SECRET}; ", node_text(shared(field)))


def filled(message_type: Any, text: Text, /, **values: Any) -> Any:
    """Return a message with a text in every string and bytes field, at any depth, and with the given ``values``."""
    message = message_type()
    _fill(message, text)
    for name in values:
        message.ClearField(name)
    message.MergeFrom(message_type(**values))
    return message


def _fill(message: Any, text: Text) -> None:
    for field in message.DESCRIPTOR.fields:
        value, nested = getattr(message, field.name), field.message_type
        content = {field.TYPE_STRING: text(field), field.TYPE_BYTES: text(field).encode()}
        if nested is not None and nested.GetOptions().map_entry:
            key_field, value_field = nested.fields
            key = text(key_field) if key_field.type == field.TYPE_STRING else 1
            if value_field.message_type is not None:
                _fill(value[key], text)
            else:
                value[key] = content.get(value_field.type, 1)
        elif nested is not None:
            _fill(value.add() if field.is_repeated else value, text)
        elif field.type in content and field.is_repeated:
            value.append(content[field.type])
        elif field.type in content and field.name != CODES_FIELD:
            setattr(message, field.name, content[field.type])
    if names := prose_fields(message.DESCRIPTOR):
        message.codes = encode_codes(*(text(message.DESCRIPTOR.fields_by_name[name]) for name in names))


def _joint_drill() -> pb.DrillReport:
    steps = [filled(pb.DrillStep, own), filled(pb.DrillStep, marked(SECRET), group=OTHER)]
    return filled(pb.DrillReport, shared, groups=[OWN, OTHER], steps=steps)


def _unfinished_commands() -> list[pb.UnfinishedCommand]:
    hidden = [filled(pb.UnfinishedCommand, marked(SECRET), group=group) for group in (OTHER, "")]
    return [filled(pb.UnfinishedCommand, own, undo=COMMAND), *hidden]


def status() -> api.StatusResponse:
    metrics = filled(
        mpb.NodeFigures, shared, unable={OTHER: SECRET, f"{OTHER}@n1": SECRET},
        monitors=[filled(mpb.MonitorFigure, marked(SECRET), group=OTHER)],
        connections=[filled(mpb.ConnectionFigures, marked(SECRET), group=OTHER)],
        volumes={SECRET: filled(mpb.VolumeFigures, marked(SECRET))},
    )  # fmt: skip
    node = filled(api.NodeView, shared, figures=metrics)
    node.MergeFromString(b"\xfa\x7f" + bytes([len(COMMAND)]) + COMMAND.encode())  # a field of a newer version
    groups = [
        filled(
            api.GroupView, own, drill=_joint_drill(), sandbox=_joint_drill(), adoption=filled(api.AdoptionView, shared)
        ),
        filled(api.GroupView, marked(SECRET), name=OTHER),
    ]
    cluster = filled(api.ClusterView, shared, unfinished_commands=_unfinished_commands())
    return filled(
        api.StatusResponse,
        shared,
        cluster=cluster,
        nodes=[node],
        groups=groups,
        gone_groups=[DELETED],
        figures={"n1": metrics},
    )


def operations() -> list[pb.Operation]:
    def operation(text: Text, operation_type: str, group: str, **spec: Any) -> pb.Operation:
        return filled(pb.Operation, text, spec=filled(pb.OperationSpec, text, type=operation_type, group=group, **spec))

    own_drill = operation(own, "Run", "", command=["hasys", "drill", OWN], user="")
    own_drill.status.run.reply = f"{COMMAND}.RunResult.reply"
    return [
        operation(own, "Switchover", OWN),
        own_drill,
        operation(marked(SECRET), "Switchover", OTHER, actor="lee"),  # from before lee lost the role in that group
        operation(marked(SECRET), "Drain", ""),
        operation(marked(SECRET), "Run", "", command=["hasys", "drill", OWN, OTHER], user=""),
        operation(marked(COMMAND), "Run", "", actor="lee"),
        operation(marked(COMMAND), "Fence", ""),
    ]


def events(start: int = 0) -> list[pb.Event]:
    """Return events of every reason about every subject, 10 ms apart from ``start``, in seconds since 1970."""
    node, result = pb.Key(kind="Node", name="n1"), []

    def add(text: Text, reason: str, regarding: pb.Key, **values: Any) -> None:
        event = filled(pb.Event, text, type="Warning", reason=reason, regarding=regarding, node="n1", epoch=1, **values)
        result.append(event)
        event.metadata.name, event.metadata.resource_version = f"e{len(result)}", len(result)
        event.time.FromMilliseconds(start * 1000 + 10 * len(result))
        event.metadata.created.CopyFrom(event.time)

    for reason in (*CATALOG, *SEVERITIES):
        add(own, reason, pb.Key(kind="Group", name=OWN))
        add(marked(SECRET), reason, pb.Key(kind="Group", name=OTHER))
        add(shared, reason, node, before=SECRET)
        add(shared, reason, pb.Key(kind="Cluster", name="demo"))
    quote = concat("n1: ", node_text(f"/srv/{SECRET}"))
    add(own, "RedundancyLost", pb.Key(kind="Group", name=OWN), message=quote, cause="", codes=encode_codes(quote))
    add(marked(SECRET), "GroupDeleted", pb.Key(kind="Group", name=DELETED))
    add(shared, "NodeNotReady", node, message=f"{DELETED}의 {SECRET}", cause="")
    add(marked(SECRET), "ReasonOfANewerVersion", node)
    for kind in ("Access", "Manager", "Fencing", ""):
        add(marked(SECRET), "ObjectChanged", pb.Key(kind=kind, name=SECRET))
    for reason in ("OperationSucceeded", "OperationFailed"):
        cause = f"true --password={COMMAND} on n1: exit status 0"  # as version 0.3.0 stores it
        add(shared, reason, node, message=f"run-57nxj6d: {cause}", cause=cause)
    return result


def objects() -> list[pb.Object]:
    """Return objects of every kind except Event and Operation."""
    group, node = filled(pb.Group, own), filled(pb.Node, shared)
    group.status.drill.CopyFrom(_joint_drill())
    group.status.sandbox.CopyFrom(_joint_drill())
    group.status.adoption.CopyFrom(filled(pb.Adoption, shared, id=OTHER, holders={OTHER: "n1"}, settings={"a": SECRET}))
    node.status.reboot.CopyFrom(filled(pb.NodeReboot, marked(SECRET)))
    cluster = filled(pb.Cluster, shared)
    cluster.status.unfinished_commands.extend(_unfinished_commands())
    bodies = [group, node, cluster]
    for kind in KINDS.values():
        if kind.name not in ("Node", "Cluster", "Event", "Operation"):
            body = filled(kind.message, marked(SECRET))
            body.metadata.name, body.metadata.group = OTHER, OTHER if kind.grouped else ""
            bodies += [body, filled(kind.message, own)] if kind.grouped else [body]
    return [wrap(body) for body in bodies]
