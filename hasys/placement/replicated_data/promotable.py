"""The adapter of promotable OCF resources."""

from dataclasses import replace
from typing import TYPE_CHECKING

from hasys.model.cluster_view import ClusterView, Group
from hasys.model.coded_messages import concat, join_texts, msg
from hasys.model.data_holders import DataHolders, of_promotion
from hasys.model.placement_records import RECOVERY_JUMP, GroupRecord
from hasys.model.promotion_record import PromotionRecord
from hasys.placement.replicated_data.base import ReplicatedData

if TYPE_CHECKING:
    from hasys.v1 import objects_pb2 as pb


class Promotable(ReplicatedData):
    """A service that replicates its own data. Its record is in the status of its resource."""

    keeps_diverged_data = False

    @staticmethod
    def list_names(group: Group) -> list[str]:
        return sorted(group.promotions)

    @property
    def _stored(self) -> PromotionRecord:
        return self.group.promotions[self.name]

    def _read_holders(self) -> DataHolders:
        return of_promotion(self._stored)

    @property
    def proves_sync(self) -> bool:
        return False

    def has_caught_up(self, node: str, *, is_remote: bool) -> bool:
        return node in self.holders.followers

    def is_usable(self, node: str) -> bool:
        # An instance that is outdated or has never followed a primary may be empty, and would erase the others.
        record = self._stored
        return node in record.successors | record.restarted and bool(record.followed_terms.get(node))

    def explain_loss(self, node: str, view: ClusterView) -> str:
        if self.is_recorded:
            reason = self._stored.find_obstacle(node)
            reason = reason and join_texts("; ", filter(None, (reason, self._stored.faults.get(node, ""))))
        else:  # The first primary overwrites the other nodes, so it must not depend on which node is up first.
            first = self.group.assignment.node or next(iter(self.group.nodes_by_priority), node)
            reason = (
                "" if node == first else msg("promotable.first_start", "the first start must be on {node}", node=first)
            )
        return reason and concat(self.name, ": ", reason)

    def explain_unprepared(self, node: str, view: ClusterView) -> str:
        reason = msg(
            "promotable.still_applying",
            "its instance has not applied the last writes of {node} yet",
            node=self.last_primary,
        )
        return concat(self.name, ": ", reason) if node in self._stored.unfinished else ""

    def forced_to(self, record: GroupRecord, node: str, view: ClusterView) -> GroupRecord:
        return replace(record, loss_accepted_epoch=record.assignment.epoch + 1)

    def reset_status(self, status: pb.ResourceStatus, source: str) -> None:
        """Forget the primary. ``source`` succeeds it as in a failover, so it first applies what it has received."""
        state = status.promotion
        for operation in ("demote", "stop") if state.promoted and source not in ("", state.primary) else ():
            sequence = max((entry.sequence for entry in state.notifications), default=0) + 1
            state.notifications.add(
                sequence=sequence, type="post", operation=operation, node=state.primary, term=state.term
            )
        state.revision += RECOVERY_JUMP
        state.term += RECOVERY_JUMP
        state.epoch = max(state.epoch, 1)
        if state.primary != source or not source:
            state.primary, state.promoted = "", False
        state.chosen = ""
        for node, instance in state.instances.items():
            if node != source:
                instance.data, instance.running = instance.Outdated, False
                instance.reboot_attributes.clear()  # Otherwise the resource agent could elect it.
        status.ClearField("copies")
