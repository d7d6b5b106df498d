"""Evaluate one command against the stored state, and stage its changes or refuse it.

Every invariant that two valid but concurrent requests could break is checked here, at apply time, in the same way on
every member.
"""

from collections.abc import Iterable, Mapping

from hasys.api.schema.cycle_detection import find_cycle
from hasys.api.schema.farm_expansion import forbidden_changed_field, is_run_by_group_itself
from hasys.api.schema.kinds import KINDS, Ref, Resource, copy_object, has_same_labels, ref_of, unwrap, unwrap_resource
from hasys.api.schema.protobuf_time_conversion import duration, seconds, timing_of
from hasys.api.schema.resource_claims import are_both_farms
from hasys.model.addresses import strip_prefix_length
from hasys.model.coded_messages import msg
from hasys.model.farm_names import farm_of
from hasys.model.timing import InvalidTiming
from hasys.store import old_formats
from hasys.store.indexed_objects import ObjectIndex
from hasys.store.limits import MAX_EVENT_BYTES, MAX_GROUP_MEMBERS, MAX_MUTATIONS, MAX_OBJECT_BYTES, MAX_STATE_BYTES
from hasys.v1 import objects_pb2 as pb
from hasys.v1 import store_pb2

FINISHED_STATES = ("Succeeded", "Failed")
"""The final states of an operation."""


class CommandRefused(Exception):
    """The command is refused and changes nothing. ``code`` is the value for ``Outcome.code``."""

    def __init__(self, code: str, message: str) -> None:
        super().__init__(message)
        self.code = code
        self.message = message


class Transaction:
    """Evaluates one command. After :meth:`run`, ``staged`` maps each reference to its new object, or to None if
    removed.
    """

    def __init__(
        self, store: ObjectIndex, index: int, command: store_pb2.Command, event_serial: int, min_epoch: int
    ) -> None:
        self._store = store
        self._index = index
        self._command = command
        self.event_serial = event_serial
        self.min_epoch = min_epoch
        self.staged: dict[Ref, pb.Object | None] = {}
        self._reordered_groups: dict[str, None] = {}
        """The groups whose ``after`` dependencies must be validated, in order of appearance."""
        self._grown_groups: dict[str, None] = {}
        """The groups that gain a resource or monitor, in order of appearance."""

    def run(self) -> None:
        """Stage every mutation. Raises :class:`CommandRefused`."""
        if len(self._command.mutations) > MAX_MUTATIONS:
            raise CommandRefused(
                "TooLarge",
                msg("transaction.too_many_changes", "more than {count} changes in one request", count=MAX_MUTATIONS),
            )
        for obj in self._store.by_kind("Cluster").values():
            if successor := obj.cluster.status.heir:
                raise CommandRefused(
                    "Conflict",
                    msg(
                        "transaction.site_switchover",
                        "site switchover to {node} is in progress; retry shortly",
                        node=successor,
                    ),
                )
        for ordinal, mutation in enumerate(self._command.mutations):
            action = mutation.WhichOneof("action")
            if action == "put_spec":
                self._put_spec(mutation, ordinal)
            elif action == "put_status":
                self._put_status(mutation)
            elif action == "delete":
                self._delete_object(mutation)
            elif action == "record":
                self._record_event(mutation.record)
            else:
                raise CommandRefused("Invalid", msg("transaction.unknown_change", "unknown kind of change"))
        for group in self._grown_groups if old_formats.limits_group_size(self._store.level) else ():
            if len(self._group_resources_and_monitors(group)) > MAX_GROUP_MEMBERS:
                raise CommandRefused(
                    "TooLarge",
                    msg(
                        "transaction.group_too_large",
                        "Group/{group}: more than {count} resources and monitors; create another group",
                        group=group,
                        count=MAX_GROUP_MEMBERS,
                    ),
                )
        for group in self._reordered_groups:
            self._check_start_order(group)

    # ------------------------------------------------------------ reads that include staged changes
    def _get_staged_or_stored(self, ref: Ref) -> pb.Object | None:
        if ref in self.staged:
            return self.staged[ref]
        return self._store.get(ref)

    def _group(self, name: str) -> pb.Group | None:
        obj = self._get_staged_or_stored(Ref("Group", "", name))
        return obj.group if obj is not None else None

    def _group_resources_and_monitors(self, group: str) -> Mapping[Ref, pb.Object]:
        """Return the resources and monitors that a group will have after this transaction."""
        members = dict(self._store.by_group(group))
        for ref, obj in self.staged.items():
            if ref.group == group and KINDS[ref.kind].grouped:
                if obj is None:
                    members.pop(ref, None)
                else:
                    members[ref] = obj
        return members

    def _ref_of(self, obj: pb.Object) -> Ref:
        try:
            return ref_of(obj)
        except ValueError:
            raise CommandRefused(
                "Invalid", msg("transaction.unknown_kind", "the object is of an unknown kind")
            ) from None

    def _check_expectations(self, mutation: store_pb2.Mutation, ref: Ref, old: pb.Object | None) -> None:
        """Raise :class:`CommandRefused` unless the mutation's ``expect_absent`` and ``expect_version`` hold."""
        if mutation.expect_absent and old is not None:
            raise CommandRefused("Exists", msg("transaction.exists", t"{ref}: already exists"))
        if mutation.expect_version:
            if old is None:
                raise CommandRefused(
                    "Conflict", msg("transaction.deleted_concurrently", t"{ref}: was deleted in the meantime")
                )
            if unwrap(old).metadata.resource_version != mutation.expect_version:
                raise CommandRefused(
                    "Conflict",
                    msg("transaction.changed_concurrently", t"{ref}: was modified in the meantime; read it again"),
                )

    # ------------------------------------------------------------ spec
    def _put_spec(self, mutation: store_pb2.Mutation, ordinal: int) -> None:
        desired = mutation.put_spec
        ref = self._ref_of(desired)
        old = self._get_staged_or_stored(ref)
        self._check_expectations(mutation, ref, old)
        if not ref.name or bool(ref.group) != KINDS[ref.kind].grouped:
            raise CommandRefused(
                "Invalid",
                msg(
                    "transaction.invalid_key",
                    t"{ref}: the name is missing, or the group is missing or not allowed for this kind",
                ),
            )
        if desired.ByteSize() > MAX_OBJECT_BYTES:
            raise CommandRefused(
                "TooLarge",
                msg(
                    "transaction.object_too_large", "{ref}: larger than {count} bytes", ref=ref, count=MAX_OBJECT_BYTES
                ),
            )
        if ref.kind == "Event":
            raise CommandRefused(
                "Invalid", msg("transaction.event_put", t"{ref}: events can only be recorded, not applied")
            )
        if old is None:
            self._create_object(ref, desired, ordinal)
        else:
            self._update_object(ref, old, desired)

    def _create_object(self, ref: Ref, desired: pb.Object, ordinal: int) -> None:
        if self._store.total_bytes + desired.ByteSize() > MAX_STATE_BYTES:
            raise CommandRefused(
                "TooLarge",
                msg(
                    "transaction.store_full",
                    "{ref}: the store is full ({size} MiB)",
                    ref=ref,
                    size=MAX_STATE_BYTES >> 20,
                ),
            )
        new = copy_object(desired)
        meta = unwrap(new).metadata
        meta.uid = f"{self._index:x}-{ordinal:x}"
        meta.generation = 1
        meta.resource_version = self._index
        meta.created.CopyFrom(self._command.time)
        meta.ClearField("deleting")
        res = unwrap_resource(new)
        if KINDS[ref.kind].grouped:
            self._check_can_add_to_group(ref, res)
            getattr(new, KINDS[ref.kind].field).ClearField("status")
        elif ref.kind == "Group":
            new.group.ClearField("status")
            new.group.status.phase = "Stopped"
            if desired.group.status.HasField("adoption"):  # No agent may ever see the group without it.
                new.group.status.adoption.CopyFrom(desired.group.status.adoption)
            new.group.status.assignment.epoch = self.min_epoch
            new.group.status.resources_version = self._index
        elif ref.kind == "Cluster":
            self._update_ttl_max(new.cluster, None)
        self.staged[ref] = new
        if ref.group and KINDS[ref.kind].grouped:
            self._grown_groups[ref.group] = None
        if res is not None:
            self._bump_resources_version(ref.group)
            if res.spec.after:
                self._reordered_groups[ref.group] = None

    def _update_object(self, ref: Ref, old: pb.Object, desired: pb.Object) -> None:
        current, requested = unwrap(old), unwrap(desired)
        if current.metadata.HasField("deleting"):
            raise CommandRefused(
                "Conflict",
                msg("transaction.being_deleted", t"{ref}: is being deleted; wait until the deletion has finished"),
            )
        if isinstance(current, pb.Event | pb.Operation) or isinstance(requested, pb.Event | pb.Operation):
            raise CommandRefused(
                "Invalid",
                msg("transaction.spec_immutable", t"{ref}: the spec is immutable; create another object"),
            )
        spec_changed = current.spec != requested.spec
        labels_changed = not has_same_labels(current, requested)
        if not spec_changed and not labels_changed:
            return
        may_change_sticky = old_formats.allows_sticky_changes(self._store.level)
        if field := forbidden_changed_field(old, desired, may_change_sticky=may_change_sticky):
            subject = (
                msg("transaction.the_virtual_ip", "the virtual IP")
                if ref.kind == "VirtualIP"
                else msg("transaction.the_group", "the group")
            )
            raise CommandRefused(
                "Invalid",
                msg("transaction.field_immutable", t"{ref}: {field} is immutable; delete {subject} and create another"),
            )
        new = copy_object(old)
        target = unwrap(new)
        if labels_changed:
            target.metadata.ClearField("labels")
            target.metadata.labels.update(requested.metadata.labels)
        target.metadata.resource_version = self._index
        if spec_changed:
            target.metadata.generation += 1
            getattr(target, "spec").CopyFrom(getattr(requested, "spec"))  # noqa: B009  # the spec types differ by kind
        if ref.kind == "Group" and spec_changed:
            new.group.status.resources_version = self._index
        elif ref.kind == "Cluster" and spec_changed:
            self._update_ttl_max(new.cluster, old.cluster)
        self.staged[ref] = new
        res, old_res = unwrap_resource(new), unwrap_resource(old)
        if res is not None and old_res is not None and spec_changed:
            self._bump_resources_version(ref.group)
            if res.spec.after != old_res.spec.after:
                self._reordered_groups[ref.group] = None

    def _update_ttl_max(self, new: pb.Cluster, old: pb.Cluster | None) -> None:
        """Set the cluster's ``ttl_max`` to the longest lease TTL so far, since older leases may still be running.

        It applies until the leader records that the old grants have expired.
        """
        try:
            ttls = [timing_of(new.spec).ttl]
            if old is not None:
                ttls += [timing_of(old.spec).ttl, seconds(old.status.ttl_max)]
        except InvalidTiming as e:
            raise CommandRefused("Invalid", str(e)) from None
        new.status.ttl_max.CopyFrom(duration(max(ttls)))
        new.status.timing_version = self._index

    # ------------------------------------------------------------ resources of a group
    def _check_can_add_to_group(self, ref: Ref, res: Resource | None) -> None:
        group = self._group(ref.group)
        if group is None:
            raise CommandRefused(
                "Invalid",
                msg("transaction.group_missing", t"{ref}: group {ref.group!r} does not exist"),
            )
        if group.metadata.HasField("deleting"):
            raise CommandRefused(
                "Conflict",
                msg("transaction.group_being_deleted", t"{ref}: group {ref.group!r} is being deleted"),
            )
        for kind in KINDS.values():
            if (
                kind.grouped
                and kind.name != ref.kind
                and self._get_staged_or_stored(Ref(kind.name, ref.group, ref.name)) is not None
            ):
                raise CommandRefused(
                    "Invalid",
                    msg(
                        "transaction.name_taken",
                        "{ref}: {kind}/{name} has the same name in group {group!r}",
                        ref=ref,
                        kind=kind.name,
                        name=ref.name,
                        group=ref.group,
                    ),
                )
        if isinstance(res, pb.VirtualIP):
            self._check_address_valid_and_unclaimed(ref, res, group)

    def _check_address_valid_and_unclaimed(self, ref: Ref, res: pb.VirtualIP, group: pb.Group) -> None:
        """Raise :class:`CommandRefused` if the address is invalid or another virtual IP claims it."""
        try:
            claims = self._store.virtual_ips_by_address(res.spec.address)
        except ValueError:
            raise CommandRefused(
                "Invalid",
                msg(
                    "transaction.invalid_address",
                    "{ref}: spec.address {address!r} is not a valid IP address",
                    ref=ref,
                    address=res.spec.address[:60],
                ),
            ) from None
        address = res.spec.address.partition("/")[0]
        staged = [
            other for other, obj in self.staged.items()
            if obj is not None and other.kind == "VirtualIP" and other != ref
            and strip_prefix_length(obj.virtual_ip.spec.address) == strip_prefix_length(res.spec.address)
        ]  # fmt: skip
        for other in (*claims, *staged):
            if self._get_staged_or_stored(other) is None or (
                other.group != ref.group and farm_of(other.group) == farm_of(ref.group)
            ):
                continue  # the instances of a farm share its addresses
            if other.group == ref.group or not are_both_farms(group, self._group(other.group)):
                raise CommandRefused(
                    "Invalid",
                    msg(
                        "transaction.address_taken",
                        t"{ref}: address {address} is already used by {other} of group {other.group!r}",
                    ),
                )

    def _bump_resources_version(self, group: str) -> None:
        """Record that this log entry changes the group's resources, and so what a node must remove to fence it."""
        ref = Ref("Group", "", group)
        old = self._get_staged_or_stored(ref)
        if old is not None and old.group.status.resources_version != self._index:
            new = self.staged[ref] = copy_object(old)
            new.group.status.resources_version = self._index
            new.group.metadata.resource_version = self._index

    def _check_start_order(self, group: str) -> None:
        """Check that every ``after`` names a resource that is not being deleted, and that there is no cycle."""
        dependencies: dict[str, Iterable[str]] = {}
        for obj in self._group_resources_and_monitors(group).values():
            res = unwrap_resource(obj)
            if res is not None and not res.metadata.HasField("deleting"):
                dependencies[res.metadata.name] = res.spec.after
        for name, after in sorted(dependencies.items()):
            for other in after:
                if other not in dependencies:
                    raise CommandRefused(
                        "Invalid",
                        msg(
                            "transaction.unknown_dependency",
                            t"{name} of group {group!r} starts after {other!r}, which does not exist",
                        ),
                    )
        if cycle := find_cycle(dependencies):
            raise CommandRefused(
                "Invalid",
                msg(
                    "transaction.dependency_cycle",
                    "group {group!r}: spec.after has a cycle: {names}",
                    group=group,
                    names=" -> ".join(cycle),
                ),
            )

    # ------------------------------------------------------------ status
    def _put_status(self, mutation: store_pb2.Mutation) -> None:
        desired = mutation.put_status
        ref = self._ref_of(desired)
        old = self._get_staged_or_stored(ref)
        if old is None:
            raise CommandRefused("NotFound", msg("transaction.not_found", t"{ref}: does not exist"))
        self._check_expectations(mutation, ref, old)
        if desired.ByteSize() > MAX_OBJECT_BYTES:
            raise CommandRefused(
                "TooLarge",
                msg(
                    "transaction.object_too_large", "{ref}: larger than {count} bytes", ref=ref, count=MAX_OBJECT_BYTES
                ),
            )
        current, requested = unwrap(old), unwrap(desired)
        if isinstance(current, pb.Event) or isinstance(requested, pb.Event):
            raise CommandRefused("Invalid", msg("transaction.event_immutable", t"{ref}: events are immutable"))
        self._validate_status_change(ref, old, desired)
        new = copy_object(old)
        target = unwrap(new)
        # the status types differ by kind
        getattr(target, "status").CopyFrom(getattr(requested, "status"))  # noqa: B009
        if ref.kind == "Group":
            new.group.status.resources_version = old.group.status.resources_version
        if new == old:
            return
        target.metadata.resource_version = self._index
        self.staged[ref] = new
        res = unwrap_resource(new)
        if res is not None and self._is_deleted_resource_gone(res):
            self.staged[ref] = None
        elif ref.kind == "Group" and is_unassigned(new.group) and new.group.metadata.HasField("deleting"):
            self._delete_group(ref, new, purge=True)
        elif ref.kind == "Group":
            self._purge_deleted_resources(ref.name, unassigned=is_unassigned(new.group))

    def _validate_status_change(self, ref: Ref, old: pb.Object, desired: pb.Object) -> None:
        """Raise :class:`CommandRefused` if the new status would go back in epoch or break a rule of the object's
        kind.
        """
        res, requested = unwrap_resource(old), unwrap_resource(desired)
        if res is not None and requested is not None:
            if requested.status.epoch < res.status.epoch:
                raise CommandRefused(
                    "Conflict",
                    msg(
                        "transaction.stale_status",
                        "{ref}: the status of epoch {epoch} is older than epoch {current}",
                        ref=ref,
                        epoch=requested.status.epoch,
                        current=res.status.epoch,
                    ),
                )
        elif ref.kind == "Group":
            before, after = old.group.status.assignment, desired.group.status.assignment
            if after.epoch < before.epoch:
                raise CommandRefused(
                    "Invalid",
                    msg(
                        "transaction.stale_epoch",
                        "{ref}: epoch {epoch} is older than epoch {current}",
                        ref=ref,
                        epoch=after.epoch,
                        current=before.epoch,
                    ),
                )
            if after.node and after.node != before.node and after.epoch == before.epoch:
                raise CommandRefused(
                    "Invalid",
                    msg(
                        "transaction.epoch_reused",
                        t"{ref}: an assignment to another node requires an epoch above {before.epoch}",
                    ),
                )
        elif ref.kind == "Cluster" and desired.cluster.status.heir:
            self._require_all_groups_unassigned()
        elif ref.kind == "Operation":
            ended = old.operation.status.state in FINISHED_STATES
            if ended and old.operation.status != desired.operation.status:
                raise CommandRefused(
                    "Conflict",
                    msg("transaction.operation_finished", t"{ref}: has already finished: {old.operation.status.state}"),
                )

    def _require_all_groups_unassigned(self) -> None:
        """Refuse to hand the cluster over to another site while any node may hold a group.

        The successor, the member that continues the cluster there, waits for no lease to expire.
        """
        for obj in self._store.by_kind("Group").values():
            assignment = obj.group.status.assignment
            if not is_unassigned(obj.group) or assignment.earlier:
                raise CommandRefused(
                    "Conflict",
                    msg(
                        "transaction.group_still_held",
                        "{node} still holds group {group}",
                        node=assignment.node or assignment.previous_node,
                        group=obj.group.metadata.name,
                    ),
                )

    def _is_deleted_resource_gone(self, res: Resource) -> bool:
        """Return whether a deleted resource can be removed: the only node that could have it reports it as gone."""
        group = self._group(res.metadata.group)
        if group is None or not res.metadata.HasField("deleting") or not res.status.gone:
            return False
        assignment = group.status.assignment
        return not assignment.previous_node and (res.status.node, res.status.epoch) == (
            assignment.node,
            assignment.epoch,
        )

    # ------------------------------------------------------------ deletion and events
    def _delete_object(self, mutation: store_pb2.Mutation) -> None:
        ref = Ref.of_key(mutation.delete)
        old = self._get_staged_or_stored(ref)
        if old is None:
            raise CommandRefused("NotFound", msg("transaction.not_found", t"{ref}: does not exist"))
        self._check_expectations(mutation, ref, old)
        if ref.kind == "Group":
            self._delete_group(ref, old, purge=mutation.purge)
        elif KINDS[ref.kind].grouped:
            self._delete_resource_or_monitor(ref, old, purge=mutation.purge)
            if unwrap_resource(old) is not None:
                self._reordered_groups[ref.group] = None
        else:
            self.staged[ref] = None

    def _delete_group(self, ref: Ref, old: pb.Object, *, purge: bool) -> None:
        purge = purge or is_unassigned(old.group)
        for member, obj in sorted(self._group_resources_and_monitors(ref.name).items()):
            self._delete_resource_or_monitor(member, obj, purge=purge)
        if purge:
            self.min_epoch = max(self.min_epoch, old.group.status.assignment.epoch)
            self.staged[ref] = None
        elif not old.group.metadata.HasField("deleting"):
            new = copy_object(old)
            new.group.metadata.deleting.CopyFrom(self._command.time)
            new.group.metadata.resource_version = self._index
            new.group.status.resources_version = self._index
            self.staged[ref] = new

    def _purge_deleted_resources(self, group: str, *, unassigned: bool) -> None:
        """Remove the group's deleted resources if no node holds the group or its only node reports them gone.

        That report may have come earlier, while a previous node could still have had the resource.
        """
        for member, obj in sorted(self._group_resources_and_monitors(group).items()):
            res = unwrap_resource(obj)
            if (
                res is not None
                and res.metadata.HasField("deleting")
                and (unassigned or self._is_deleted_resource_gone(res))
            ):
                self.staged[member] = None

    def _delete_resource_or_monitor(self, ref: Ref, old: pb.Object, *, purge: bool) -> None:
        group = self._group(ref.group)
        if unwrap_resource(old) is None or not is_run_by_group_itself(group, old):  # nothing of it remains on any node
            self.staged[ref] = None
            return
        marked = unwrap(old).metadata.HasField("deleting")
        if purge or group is None or is_unassigned(group):
            self.staged[ref] = None
        elif not marked:
            new = copy_object(old)
            meta = unwrap(new).metadata
            meta.deleting.CopyFrom(self._command.time)
            meta.resource_version = self._index
            self.staged[ref] = new
        if not marked:
            self._bump_resources_version(ref.group)

    def _record_event(self, event: pb.Event) -> None:
        if event.ByteSize() > MAX_EVENT_BYTES:
            raise CommandRefused(
                "TooLarge",
                msg("transaction.event_too_large", "the event is larger than {count} bytes", count=MAX_EVENT_BYTES),
            )
        self.event_serial += 1
        name, new = f"e{self.event_serial}", pb.Object(event=event)
        meta = new.event.metadata
        meta.Clear()
        meta.name, meta.uid, meta.resource_version = name, name, self._index
        meta.created.CopyFrom(self._command.time)
        if not event.HasField("time"):
            new.event.time.CopyFrom(self._command.time)
        self.staged[Ref("Event", "", name)] = new


def is_unassigned(group: pb.Group) -> bool:
    """Return whether the group is assigned to no node, and no previous node may still hold it.

    The writer that clears the assignment's ``node`` and ``previous_node`` has the proof: a release, or expired grants.
    """
    assignment = group.status.assignment
    return not assignment.node and not assignment.previous_node
