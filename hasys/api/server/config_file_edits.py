"""Changes to the content of a ConfigFile, which is stored in its spec.

The content can be changed by applying a manifest or by editing the file on the Active node.
"""

from hasys.api.schema.kinds import Ref, ref_of
from hasys.model.coded_messages import msg
from hasys.model.errors import Conflict, NotFound, Refused
from hasys.store.state_machine import ClusterStateMachine
from hasys.v1 import api_pb2
from hasys.v1 import objects_pb2 as pb


def keep_stored_content(obj: pb.Object, machine: ClusterStateMachine) -> None:
    """Copy the stored content into a ConfigFile whose manifest has none, so that applying it keeps the content."""
    if obj.HasField("config_file") and not obj.config_file.spec.content:
        stored = machine.get(ref_of(obj))
        if stored is not None:
            obj.config_file.spec.content = stored.config_file.spec.content
            obj.config_file.spec.encoding = stored.config_file.spec.encoding


def with_edited_content(request: api_pb2.SaveFileRequest, machine: ClusterStateMachine) -> pb.Object:
    """Return the ConfigFile with its new content. Raise ``Refused`` unless the sending node has the group."""
    stored = machine.get(Ref("ConfigFile", request.group, request.name))
    group = machine.get(Ref("Group", "", request.group))
    if stored is None or group is None:
        raise NotFound(
            msg(
                "api.member_object_not_found",
                "{kind} {name!r} does not exist in group {group!r}",
                kind="ConfigFile",
                name=request.name[:80],
                group=request.group[:80],
            )
        )
    assignment = group.group.status.assignment
    holders = [(assignment.node, assignment.epoch)]
    if not assignment.revoked:
        # The previous holder saves a last edit while it stops. The next holder starts with that content, because its
        # permit names the version of the group's resources.
        holders.append((assignment.previous_node, assignment.previous_epoch))
    if (request.node, request.epoch) not in holders:
        raise Refused(
            msg(
                "api.file_from_unassigned_node",
                "{group} is not assigned to {node} at epoch {epoch}: the file from that node is ignored",
                group=request.group,
                node=request.node,
                epoch=request.epoch,
            )
        )
    if stored.config_file.metadata.generation != request.generation:
        raise Conflict(msg("api.file_changed", "the content was changed in the store in the meantime"))
    new = pb.Object()
    new.CopyFrom(stored)
    new.config_file.spec.content, new.config_file.spec.encoding = request.content, request.encoding
    return new
