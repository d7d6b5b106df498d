"""Reduce API messages to what one user may see. The cluster's servers and the web manager share this filter.

It runs when data is read, so it also covers what earlier versions stored. Its allow-lists are in
:mod:`hasys.api.schema.visible_fields`.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from functools import cache, cached_property
from typing import Any

from google.protobuf.descriptor import Descriptor
from google.protobuf.message import Message

from hasys.api.schema.hidden_environment import ENVIRONMENT_FIELD, hide_in_previous_manifest, hide_values
from hasys.api.schema.kinds import group_of
from hasys.api.schema.operation_validation import drilled_groups
from hasys.api.schema.prose_fields import CODES_FIELD, get_prose, prose_fields, set_prose, transform_texts
from hasys.api.schema.redaction import (
    HIDDEN,
    hide_command,
    hide_node_texts,
    keep_public,
    keep_public_parts,
    replace_names,
)
from hasys.api.schema.visible_fields import JOINT_REASONS, PUBLIC_REASONS, VISIBLE_FIELDS, WHOLE_MESSAGES, Fields
from hasys.model.coded_messages import NODE_TEXT
from hasys.v1 import objects_pb2 as pb


@dataclass
class Visibility:
    """What a user who is not an administrator may see of one cluster. An instance serves one response."""

    can_view: Callable[[str], bool]
    """Whether the user may view a group. The empty name stands for all groups."""
    list_groups: Callable[[], Iterable[str]] = tuple
    """Returns the names of all groups, including deleted ones that events still mention."""
    list_members: Callable[[], Iterable[pb.Metadata]] = tuple
    """Returns the metadata of all resources and monitors."""
    actor: str | None = None
    """The user's name in operations."""
    is_own_access: Callable[[pb.Access], bool] = lambda access: False
    hides_environment: bool = True
    """False while a member of 0.6.0 may lead, which would store the placeholders that an editor writes back."""

    @cached_property
    def sees_all_groups(self) -> bool:
        return self.can_view("")

    # ------------------------------------------------------------ messages
    def allows(self, message: Any) -> bool:
        """Return whether the user may know that this object, event or list entry exists."""
        match message.DESCRIPTOR.name:
            case "Change":
                return not message.HasField("object") or self.allows(message.object)
            case "Object":
                kind = message.WhichOneof("kind")
                if kind in ("event", "operation", "access"):
                    return self.allows(getattr(message, kind))
                return kind in ("node", "cluster") or self.can_view(group_of(message))
            case "Event":
                return (_is_shared(message) and message.reason in PUBLIC_REASONS) or self._allows_key(message.regarding)
            case "Operation":
                return self._allows_operation(message.spec)
            case "Access":
                return self.sees_all_groups or self.is_own_access(message)
            case "GroupView" | "GroupForecast":
                return self.can_view(message.name)
            case "MonitorFigure" | "ConnectionFigures" | "DrillStep" | "UnfinishedCommand":
                return self.can_view(message.group)
        return True

    def _allows_key(self, key: pb.Key) -> bool:
        return self.can_view(key.name if key.kind == "Group" else key.group)

    def _allows_operation(self, spec: pb.OperationSpec) -> bool:
        if spec.type in (pb.OperationSpec.Run, pb.OperationSpec.Fence):
            groups = drilled_groups(spec)
            return bool(groups) and all(map(self.can_view, groups))
        # A user who may drain a node must be able to follow that operation.
        return self.can_view(spec.group) or (not spec.group and spec.actor == self.actor)

    def filtered[MessageT: Message](self, message: MessageT, *, is_of_group: bool = False) -> MessageT:
        """Return a copy of an allowed message without the parts that the user may not see.

        ``is_of_group`` says that the whole message belongs to one group, like those in ``WHOLE_MESSAGES``.
        """
        result = type(message)()
        for _ in self.filter_into(result, message, is_of_group=is_of_group):
            pass
        return result

    def filter_into[MessageT: Message](
        self, result: MessageT, message: MessageT, *, is_of_group: bool = False
    ) -> Iterator[None]:
        """Like :meth:`filtered`, but in short steps between which the caller can do other work."""
        result.CopyFrom(message)
        result.DiscardUnknownFields()  # A newer version wrote them, so their audience is unknown.
        return self._apply(_plan(message.DESCRIPTOR, self.sees_all_groups, is_of_group), result)

    def _apply(self, plan: _Plan, message: Any) -> Iterator[None]:
        if isinstance(message, pb.Event):
            self._redact_event(message)
        elif plan.name == "ApplyResult" and message.waits_for.kind and not self._allows_key(message.waits_for):
            message.waits_for.group = message.waits_for.name = HIDDEN
        is_changed = False
        is_own_drill = plan.name == "DrillReport" and all(map(self.can_view, message.groups or [""]))
        for descriptor, value in message.ListFields() if plan.has_field_rules else ():
            name = descriptor.name
            if name in plan.hidden:
                message.ClearField(name)
                is_changed = True
                continue
            if name == plan.environment and self.hides_environment:
                hide_values(value)
            if name in plan.keyed:
                is_changed |= self._remove_entries(
                    value, self.can_view if plan.keyed[name] else self._uids.__contains__
                )
            if name in plan.texts:
                self._redact_field(message, name, is_shared=plan.texts[name] and not is_own_drill)
            elif name in plan.children:
                yield from self._apply_to_field(plan.children[name], value)
        if is_changed and prose_fields(message.DESCRIPTOR):
            set_prose(message)  # The codes hold the checksums and lengths of the removed texts.

    def _apply_to_field(self, plan: _Plan, value: Any) -> Iterator[None]:
        if isinstance(value, Message):
            yield from self._apply(plan, value)
            return
        for key in list(value) if isinstance(value, Mapping) else reversed(range(len(value))):
            if self.allows(item := value[key]):
                yield from self._apply(plan, item)
            else:
                del value[key]
            yield

    @staticmethod
    def _remove_entries(entries: Any, is_visible: Callable[[str], bool]) -> bool:
        hidden = [key for key in entries if not is_visible(key)]
        for key in hidden:
            if isinstance(entries, Mapping):
                del entries[key]  # type: ignore[attr-defined]
            else:
                entries.remove(key)
        return bool(hidden)

    def _redact_event(self, event: pb.Event) -> None:
        hide_command(event)
        if self.hides_environment:
            hide_in_previous_manifest(event)
        if self.sees_all_groups or not (_is_shared(event) or event.reason in JOINT_REASONS):
            return
        event.ClearField("before")
        keep_public_parts(event)

    # ------------------------------------------------------------ texts
    def _redact_field(self, message: Any, name: str, *, is_shared: bool) -> None:
        """Redact a text field. The codes of a group's text are decoded only if it may change, which is rare."""
        value, redact = getattr(message, name), self.redact_shared_text if is_shared else self.redact_group_text
        if is_shared or NODE_TEXT in message.codes or transform_texts(value, redact) != transform_texts(value, str):
            set_prose(message, **{name: transform_texts(get_prose(message, name), redact)})

    def redact_names(self, text: str) -> str:
        """Hide the names of hidden groups and of their members, and what the text quotes about a node."""
        return text if self.sees_all_groups or not text else replace_names(hide_node_texts(text), self._hidden_names)

    def redact_group_text(self, text: str) -> str:
        """Redact a text about a visible group. A word in it means a hidden member only next to a hidden group."""
        text = text if self.sees_all_groups else hide_node_texts(text)
        return text if replace_names(text, self.hidden_groups) == text else self.redact_names(text)

    def redact_shared_text(self, text: str) -> str:
        """Redact a text that can be about any group."""
        return text if self.sees_all_groups else keep_public(text)

    @cached_property
    def hidden_groups(self) -> frozenset[str]:
        return frozenset(() if self.sees_all_groups else (g for g in self.list_groups() if not self.can_view(g)))

    @cached_property
    def _hidden_names(self) -> frozenset[str]:
        names = {True: set(self.list_groups()) - self.hidden_groups, False: set(self.hidden_groups)}
        for member in self.list_members():
            names[self.can_view(member.group)].add(member.name)
        return frozenset(names[False] - names[True])

    @cached_property
    def _uids(self) -> frozenset[str]:
        return frozenset(member.uid for member in self.list_members() if self.can_view(member.group))


def _is_shared(event: pb.Event) -> bool:
    return event.regarding.kind in ("Node", "Cluster")


@dataclass(slots=True)
class _Plan:
    """The work that one type of message needs for one audience. Fields that pass unchanged do not appear."""

    name: str
    hidden: set[str] = field(default_factory=set)
    keyed: dict[str, bool] = field(default_factory=dict)
    """For each list or map, whether its keys are group names and not UIDs."""
    texts: dict[str, bool] = field(default_factory=dict)
    """For each text field, whether it can be about any group."""
    children: dict[str, _Plan] = field(default_factory=dict)
    environment: str = ""
    """The field with environment variables, if the message has one."""

    @property
    def has_field_rules(self) -> bool:
        return bool(self.hidden or self.keyed or self.texts or self.children or self.environment)


@cache
def _plan(descriptor: Descriptor, sees_all_groups: bool, is_whole: bool) -> _Plan:
    plan, fields = _Plan(descriptor.name), VISIBLE_FIELDS.get(descriptor.name)
    is_whole = fields is None and (is_whole or descriptor.name in WHOLE_MESSAGES)
    fields = fields or Fields(" ".join(descriptor.fields_by_name) if is_whole else "")
    visible = f"{fields.everyone} {fields.shared_text} {fields.by_group} {fields.by_resource} {CODES_FIELD}".split()
    if sees_all_groups:
        visible += fields.all_groups.split()
    else:
        plan.keyed = dict.fromkeys(fields.by_group.split(), True) | dict.fromkeys(fields.by_resource.split(), False)
        plan.texts = dict.fromkeys(prose_fields(descriptor), False) | dict.fromkeys(fields.shared_text.split(), True)
    for entry in descriptor.fields:
        if entry.name not in visible:
            plan.hidden.add(entry.name)
        elif entry.name == ENVIRONMENT_FIELD:
            plan.environment = entry.name
        elif (child_type := nested_type(entry)) is not None:
            child = _plan(child_type, sees_all_groups, is_whole)
            has_hidden_entries = entry.is_repeated and not sees_all_groups
            if child.has_field_rules or has_hidden_entries or child.name in ("Event", "Operation"):
                plan.children[entry.name] = child
    return plan


def nested_type(entry: Any) -> Descriptor | None:
    """Return the type of the hasys messages in a field, list or map, or None if it holds plain values or times."""
    child: Descriptor | None = entry.message_type
    if child is not None and child.GetOptions().map_entry:
        child = child.fields_by_name["value"].message_type
    return child if child is not None and child.full_name.startswith("hasys.") else None
