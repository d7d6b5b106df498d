"""Turn a node's request to change the shared state of a promotable resource into a mutation.

The agents decide the changes, and each one replaces the state that it was based on or has no effect. The server only
bounds the state, and reserves a new term for the node to which the group is assigned.
"""

from hasys.api.schema.kinds import Ref, copy_object
from hasys.api.schema.promotion import check_limits
from hasys.api.server.assignment_check import explain_not_assigned
from hasys.model.coded_messages import msg
from hasys.model.errors import NotFound, Refused
from hasys.store.state_machine import ClusterStateMachine
from hasys.v1 import api_pb2, store_pb2
from hasys.v1 import objects_pb2 as pb


def plan_promotion_change(
    request: api_pb2.ChangePromotionRequest, machine: ClusterStateMachine
) -> tuple[store_pb2.Mutation | None, api_pb2.ChangePromotionResponse]:
    """Return the mutation and the response. The mutation is None if the request is based on an older revision.

    Raise ``Refused`` if the change is not allowed.
    """
    stored, group = machine.get(Ref("OcfResource", request.group, request.name)), machine.group(request.group)
    resource = stored.ocf_resource if stored is not None else pb.OcfResource()
    if stored is None or group is None or resource.metadata.uid != request.uid or not resource.spec.promotable:
        raise NotFound(
            msg(
                "api.member_object_not_found",
                "{kind} {name!r} does not exist in group {group!r}",
                kind="OcfResource",
                name=request.name[:80],
                group=request.group[:80],
            )
        )
    old, new = resource.status.promotion, request.promotion
    if new.revision != old.revision:
        return None, api_pb2.ChangePromotionResponse(promotion=old, resource_version=machine.revision)
    _check_author(request, old, group)
    check_limits(new)
    updated = copy_object(stored)
    promotion = updated.ocf_resource.status.promotion
    promotion.CopyFrom(new)
    promotion.revision += 1
    mutation = store_pb2.Mutation(put_status=updated, expect_version=resource.metadata.resource_version)
    return mutation, api_pb2.ChangePromotionResponse(changed=True, promotion=promotion)


def _check_author(request: api_pb2.ChangePromotionRequest, old: pb.Promotion, group: pb.Group) -> None:
    """Refuse a claim from any node but the assigned one, and every change from a node that has no part in the group.

    The assigned node has a part even if the spec no longer lists it, because it serves until the group has moved.
    """
    new = request.promotion
    is_member = request.node in old.instances or any(node.name == request.node for node in group.spec.nodes)
    is_claim = (new.term, new.primary) != (old.term, old.primary) or new.promoted > old.promoted
    if (is_claim or not is_member) and (refusal := explain_not_assigned(group, request.node, request.epoch)):
        raise Refused(refusal)
