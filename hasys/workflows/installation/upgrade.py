"""Merge the objects of a module with those of its stored group, so that an upgrade keeps the user's additions."""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING

from google.protobuf.message import Message

from hasys.api.schema.field_rules import fill_defaults
from hasys.api.schema.kinds import MEMBER_KINDS, Ref, copy_object, metadata, ref_of, unwrap_resource
from hasys.api.schema.monitor_validation import monitored_nodes
from hasys.api.schema.postgresql_replication import keep_replication_settings
from hasys.api.schema.prose_fields import get_prose
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.model.protected_paths import is_within
from hasys.modules import templates
from hasys.modules.definition import Module
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.group_settings import layout

if TYPE_CHECKING:
    from hasys.api.client import Client


SITE_ADDRESS_KEY = "site-address"
"""The key under which a group's addresses at other sites are saved with its parameter values."""
OBJECTS_KEY = "module.objects"
"""The key under which the objects that the module created are saved. No parameter can have this name."""
CHANGED_KEY = "module.changed"
"""The key that marks a group whose parts were changed later. It lists the members that were removed, and the
directories whose exclusions were changed.
"""
WRITE_MODE_KEY = "write-mode"
"""The parameter of the library's ``parts/storage`` that selects the write mode of the directory ``GROUP-data``."""
_STORAGE_TYPES = frozenset({"copies", "directory", "disk", "volume"})
"""The values of the parameter ``data`` in the library's modules."""


@dataclass(frozen=True, slots=True)
class StoredGroup:
    """A group that was created from a module, with its resources and monitors."""

    group: pb.Group
    members: Mapping[Ref, pb.Object]

    @property
    def active(self) -> str:
        """The node that runs the group, or "" if the group is stopped or has no single node."""
        assignment = self.group.status.assignment
        return "" if assignment.stopped else assignment.node

    @property
    def directories(self) -> set[str]:
        """The paths of the group's replicated directories."""
        return directory_paths(self.members.values())

    @property
    def data_directory(self) -> Ref:
        """The name that the library's ``parts/storage`` gives to the replicated directory. It need not exist."""
        return Ref("ReplicatedDirectory", self.group.metadata.name, f"{self.group.metadata.name}-data")

    @property
    def values(self) -> dict[str, str]:
        """The saved parameter values, with the current write mode, which a user may have changed in the manifest."""
        values = dict(self.group.spec.module.answers)
        if directory := self.members.get(self.data_directory):
            values[WRITE_MODE_KEY] = pb.ReplicatedDirectorySpec.WriteMode.Name(
                directory.replicated_directory.spec.write_mode
            )
        return values


@dataclass(frozen=True, slots=True)
class MergedObjects:
    """The result of :func:`merge_objects`."""

    objects: Sequence[pb.Object]
    """The module's objects with the settings that the upgrade keeps."""
    kept: Sequence[pb.Object]
    """The stored objects that the module did not create."""
    obsolete: Sequence[Ref]
    """The objects that the module created earlier and no longer defines."""


async def fetch_stored_group(cluster: Client, name: str) -> StoredGroup:
    """Return a group and its members. Raises :class:`NotFound`."""
    group = (await cluster.get("Group", name)).group
    objects = [obj for kind in MEMBER_KINDS for obj in (await cluster.list(kind, name)).objects]
    members = {ref_of(obj): obj for obj in objects if not metadata(obj).HasField("deleting")}
    return StoredGroup(group, {ref: obj for ref, obj in members.items() if ref.group == name})


def check_same_storage(stored: StoredGroup, values: Mapping[str, str]) -> None:
    """Refuse another type of storage, on which the service would start without its data."""
    types = {stored.values.get("data"), values.get("data")}
    if len(types) > 1 and types <= _STORAGE_TYPES:
        raise Refused(
            msg(
                "module_install.storage_changed",
                "the storage type of {group} cannot change, because its data would not move; see "
                "'hasys help databases' for how to move the files and protect the service again",
                group=stored.group.metadata.name,
            )
        )


def directory_paths(objects: Iterable[pb.Object]) -> set[str]:
    """Return the paths of the replicated directories among the objects."""
    return {obj.replicated_directory.spec.path for obj in objects if obj.HasField("replicated_directory")}


def _unversioned(obj: pb.Object) -> pb.Object:
    """Return a copy of a stored object that can be applied even if the object's status changes in between."""
    result = copy_object(obj)
    metadata(result).resource_version = 0
    return result


def format_object_list(objects: Iterable[pb.Object]) -> str:
    """Return the value to save under :data:`OBJECTS_KEY`."""
    return " ".join(f"{ref.kind}/{ref.name}" for ref in map(ref_of, objects) if ref.group)


def merge_objects(definition: Module, rendered: Sequence[pb.Object], stored: StoredGroup) -> MergedObjects:
    """Merge the newly rendered objects of a module with the stored group."""
    rendered = _with_later_changes(rendered, stored)
    defined, created = {ref_of(obj) for obj in rendered}, _created_by_module(definition, stored.group)
    others = {ref: obj for ref, obj in stored.members.items() if ref not in defined}
    kept = {ref: obj for ref, obj in others.items() if (ref.kind, ref.name) not in created}
    objects = [copy_object(obj) for obj in rendered]
    has_write_mode = any(parameter.name == WRITE_MODE_KEY for parameter in definition.parameters)
    replaced = {ref.name: obj for ref, obj in others.items() if ref not in kept}
    for obj in objects:
        before = stored.members.get(ref_of(obj))
        if obj.HasField("group"):
            _keep_group_settings(obj.group, stored.group)
        else:
            _keep_member_settings(obj, before or replaced.get(ref_of(obj).name), {ref.name for ref in kept})
        is_mode_chosen = has_write_mode and ref_of(obj) == stored.data_directory
        if obj.HasField("replicated_directory") and before is not None and not is_mode_chosen:
            obj.replicated_directory.spec.write_mode = before.replicated_directory.spec.write_mode
    return MergedObjects(objects, list(kept.values()), [ref for ref in others if ref not in kept])


def _with_later_changes(rendered: Sequence[pb.Object], stored: StoredGroup) -> Sequence[pb.Object]:
    """Return the module's objects with the changes that 'hasys protect' and 'hasys unprotect' have made since."""
    record = stored.group.spec.module.answers.get(CHANGED_KEY)
    if record is None:
        return rendered
    objects = layout.layout_of(rendered)
    changed = {ref for ref in objects if ref.group and ref.name in record.split()}
    objects = layout.without(objects, changed - stored.members.keys())
    for ref, directory in layout.directories(objects).items():
        if ref in changed:
            directory.exclude[:] = stored.members[ref].replicated_directory.spec.exclude
    spec = objects[layout.group_ref(stored.group.metadata.name)].group.spec
    spec.module.answers[CHANGED_KEY] = record
    timeout = spec.failover.stop_timeout
    timeout.seconds = max(timeout.seconds, stored.group.spec.failover.stop_timeout.seconds)
    return list(objects.values())


def additions_to_apply(objects: Sequence[pb.Object], obsolete: Sequence[Ref], stored: StoredGroup) -> list[pb.Object]:
    """Return the user's objects that must be applied together with the module's ``objects``.

    These are the ones whose start order changes, or all of them if the upgrade prunes ``obsolete`` objects. A
    ConfigFile must start after a new directory that contains it, and nothing can start after a deleted directory.
    """
    covered = {*obsolete, *map(ref_of, objects)}
    deleted = {ref.name for ref in obsolete if ref.kind == "ReplicatedDirectory"}
    added = [
        obj.replicated_directory
        for obj in objects
        if obj.HasField("replicated_directory") and ref_of(obj) not in stored.members
    ]
    result = []
    for original in (obj for ref, obj in stored.members.items() if ref not in covered):
        obj = _unversioned(original)
        if (resource := unwrap_resource(obj)) is not None:
            resource.spec.after[:] = [name for name in resource.spec.after if name not in deleted]
        if obj.HasField("config_file"):
            file = obj.config_file.spec
            file.after.extend(item.metadata.name for item in added if is_within(file.path, item.spec.path))
        if obsolete or obj != _unversioned(original):
            result.append(obj)
    return result


async def check_changed_monitors(cluster: Client, objects: Iterable[pb.Object], stored: StoredGroup) -> None:
    """Raise :class:`Refused` if a new or changed monitor would restart or move a service that is running now."""
    if stored.group.status.phase != "Running" or not stored.active:
        return
    for obj in objects:
        if not obj.HasField("monitor") or obj.monitor.spec.action == obj.monitor.spec.Alert:
            continue
        ref, desired = ref_of(obj), copy_object(obj)
        fill_defaults(desired)
        is_unchanged = ref in stored.members and stored.members[ref].monitor.spec == desired.monitor.spec
        is_target_new = obj.monitor.spec.restart.resource not in ("", *(member.name for member in stored.members))
        if is_unchanged or is_target_new or not monitored_nodes(obj.monitor.spec, [stored.active], stored.active):
            continue
        response = await cluster.try_monitor(stored.active, ref.group, ref.name, desired.monitor.spec)
        if response.trouble:
            raise Refused(
                msg(
                    "module_install.monitor_would_fail",
                    "{node}: monitor {name} would fail after the change: {error}; correct the service or the "
                    "parameters, and run this command again; nothing was changed",
                    node=stored.active,
                    name=ref.name,
                    error=get_prose(response, "trouble"),
                )
            )


def _created_by_module(definition: Module, group: pb.Group) -> set[tuple[str, str]]:
    """Return the kind and name of the objects that the module created.

    Groups from the web manager and from earlier versions have no record of them, so the module's template is used.
    """
    answers, name = group.spec.module.answers, group.metadata.name
    if OBJECTS_KEY in answers:
        return {(item.partition("/")[0], item.partition("/")[2]) for item in answers[OBJECTS_KEY].split()}
    possible = templates.possible_objects(definition, name)
    sites = [option.partition("=")[0] for option in answers.get(SITE_ADDRESS_KEY, "").split()]
    return possible | {(kind, f"{base}-{site}") for kind, base in possible if kind == "VirtualIP" for site in sites}


def _keep_group_settings(group: pb.Group, stored: pb.Group) -> None:
    """Copy the nodes, the labels and every setting that the module leaves open from the stored group."""
    group.metadata.labels.update({**stored.metadata.labels, **group.metadata.labels})
    group.spec.ClearField("nodes")
    is_sticky = group.spec.farm.sticky if group.spec.HasField("farm") else None
    _fill_unset_fields(group.spec, stored.spec)
    if is_sticky is not None:  # A flag that the module sets to false cannot be told from an unset one.
        group.spec.farm.sticky = is_sticky


def _fill_unset_fields(target: Message, source: Message) -> None:
    present = {field.name for field, _ in target.ListFields()}
    missing = type(source)()
    missing.CopyFrom(source)
    for name in present:
        missing.ClearField(name)
    for name in present & {"failover", "farm", "network"}:
        _fill_unset_fields(getattr(target, name), getattr(source, name))
    target.MergeFrom(missing)


def _keep_member_settings(obj: pb.Object, stored: pb.Object | None, kept_names: set[str]) -> None:
    """Copy the settings that describe this installation rather than the module from the stored object."""
    before = stored or pb.Object()
    # The preferred node need not be the one that supplied the data. A new directory takes the files of the Active.
    if obj.HasField("replicated_directory"):
        obj.replicated_directory.spec.first_copy = before.replicated_directory.spec.first_copy
        obj.replicated_directory.spec.both_may_write |= before.replicated_directory.spec.both_may_write
    if stored is None:
        return
    if obj.HasField("postgresql") and stored.HasField("postgresql"):
        obj.postgresql.spec.shared_config = stored.postgresql.spec.shared_config
        obj.postgresql.spec.first_copy = stored.postgresql.spec.first_copy
        keep_replication_settings(obj.postgresql.spec, stored.postgresql.spec)
        if stored.postgresql.spec.HasField("backup") and not obj.postgresql.spec.HasField("backup"):
            obj.postgresql.spec.backup.CopyFrom(stored.postgresql.spec.backup)
    metadata(obj).labels.update({**metadata(stored).labels, **metadata(obj).labels})
    resource, stored_resource = unwrap_resource(obj), unwrap_resource(stored)
    if resource is not None and stored_resource is not None:
        after = resource.spec.after
        after.extend(name for name in stored_resource.spec.after if name in kept_names and name not in after)
