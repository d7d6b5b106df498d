"""Select objects by command-line arguments such as ``vip web-ip``, ``vip/web-ip app/web-app``, ``groups,nodes`` or
``all``.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from difflib import get_close_matches
from typing import Any

import click

from hasys.api.schema.kinds import (
    KINDS,
    MEMBER_KINDS,
    RESOURCE_KINDS,
    Ref,
    find_kind,
    has_labels,
    kind_of,
    metadata,
    ref_of,
)
from hasys.cli.cluster_connection import ClusterClient
from hasys.cli.name_completion import fetch_object_names
from hasys.model.coded_messages import join_texts, msg
from hasys.model.errors import NotFound, Refused
from hasys.model.farm_names import is_instance
from hasys.v1 import objects_pb2 as pb

_KIND_ALIASES = {
    **dict.fromkeys(("resources", "resource", "res"), RESOURCE_KINDS),
    "all": ("Group", *MEMBER_KINDS),
}


@dataclass(frozen=True, slots=True)
class Target:
    """An object name from the command line, with the kinds to search. An empty name selects all their objects."""

    kinds: tuple[str, ...]
    name: str = ""

    def matches(self, obj: pb.Object) -> bool:
        kind = kind_of(obj)
        return kind is not None and kind.name in self.kinds and self.name in ("", metadata(obj).name)


@dataclass(frozen=True, slots=True)
class Selection:
    """The objects that the arguments and options of a command select."""

    targets: tuple[Target, ...]
    group: str = ""
    labels: Mapping[str, str] | None = None
    stale: bool = False

    @property
    def kinds(self) -> tuple[str, ...]:
        """All selected kinds, without duplicates."""
        return tuple(dict.fromkeys(kind for target in self.targets for kind in target.kinds))

    @property
    def has_names(self) -> bool:
        """Whether the selection names individual objects instead of whole kinds."""
        return bool(self.targets[0].name)

    def matches(self, obj: pb.Object) -> bool:
        """Return whether the object is selected.

        The labels are checked again here, because an older leader ignores them. An object that hasys generated for a
        farm instance is selected only if it or its group is named explicitly.
        """
        meta = metadata(obj)
        is_explicit = self.group or any(target.name == meta.name for target in self.targets if is_instance(target.name))
        if is_instance(meta.group or meta.name) and not is_explicit:
            return False
        return has_labels(obj, self.labels or {}) and any(target.matches(obj) for target in self.targets)

    def matches_event(self, event: pb.Event) -> bool:
        """Return whether the event is about a selected object, which need not exist any longer."""
        subject = event.regarding
        if self.group not in ("", subject.group):
            return False
        return any(
            (subject.kind in target.kinds and target.name in ("", subject.name))
            or ("Node" in target.kinds and event.node and event.node == target.name)
            or ("Group" in target.kinds and subject.group and subject.group == target.name)
            for target in self.targets
        )

    async def fetch(self, cluster: ClusterClient) -> list[pb.Object]:
        """Return the selected objects, ordered by kind, group and name."""
        responses = [await cluster.list(kind, self.group, stale=self.stale, labels=self.labels) for kind in self.kinds]
        return [obj for response in responses for obj in response.objects if self.matches(obj)]

    async def fetch_named(self, cluster: ClusterClient) -> tuple[list[pb.Object], list[str]]:
        """Return the named objects, and an error line for each name that does not exist.

        Without names, all selected objects are returned. Raises ``Refused`` if a name exists in several groups.
        """
        candidates = await self.fetch(cluster)
        if not self.has_names:
            return candidates, []
        objects: dict[Ref, pb.Object] = {}
        not_found = []
        for target in self.targets:
            matching = [obj for obj in candidates if target.matches(obj)]
            if not matching:
                not_found.append(
                    msg(
                        "selection.not_found_in_group",
                        "{kind}/{name}: no such object in group {group}",
                        kind="/".join(target.kinds),
                        name=target.name,
                        group=self.group,
                    )
                    if self.group
                    else msg(
                        "selection.not_found",
                        "{kind}/{name}: no such object",
                        kind="/".join(target.kinds),
                        name=target.name,
                    )
                )
            elif len(matching) > 1:
                groups = ", ".join(sorted(metadata(obj).group for obj in matching))
                raise Refused(
                    msg(
                        "selection.ambiguous_name",
                        t"{target.name} exists in several groups ({groups}); select one with -g GROUP",
                    )
                )
            else:
                objects[ref_of(matching[0])] = matching[0]
        return list(objects.values()), not_found


def raise_if_not_found(errors: Sequence[str]) -> None:
    """Raise ``NotFound`` with the given error lines, if there are any."""
    if errors:
        raise NotFound(join_texts("\n", errors))


def is_event_about(event: pb.Event, ref: Ref) -> bool:
    """Return whether the event concerns the object that ``ref`` identifies."""
    if ref.kind == "Node":
        return event.node == ref.name or event.regarding == ref.key()
    if ref.kind == "Group":
        return ref.name in (event.regarding.group, event.regarding.name)
    return event.regarding == ref.key()


def parse_targets(args: Sequence[str]) -> tuple[Target, ...]:
    """Parse arguments of the form ``KIND``, ``KIND NAME...`` or ``KIND/NAME...``. Raises ``UsageError``."""
    if not args:
        raise click.UsageError(msg("selection.kind_required", "specify a KIND: {kinds}", kinds=_format_kind_list()))
    if len(args) == 1 and "/" not in args[0] and not _is_known_kind(args[0].split(",")[0]):
        suggestions = get_close_matches(args[0].lower(), _format_kind_list().split(", "), n=1)
        hint = (
            msg("selection.did_you_mean_kind", "did you mean {kind}?", kind=suggestions[0])
            if suggestions
            else msg(
                "selection.name_without_kind",
                "if it is a name, put its kind first, as in 'group {name}'.",
                name=args[0],
            )
        )
        raise click.UsageError(
            msg(
                "selection.unknown_kind_with_hint",
                "unknown kind {kind!r}; {advice} Valid kinds are {kinds}",
                kind=args[0],
                advice=hint,
                kinds=_format_kind_list(),
            )
        )
    qualified = [arg for arg in args if "/" in arg]
    if not qualified:
        kinds = _parse_kinds(args[0])
        return tuple(Target(kinds, name) for name in args[1:]) or (Target(kinds),)
    if len(qualified) != len(args) or not all(part for arg in args for part in arg.split("/", 1)):
        raise click.UsageError(msg("selection.invalid_arguments", "expected KIND NAME... or KIND/NAME..."))
    return tuple(Target(_parse_kinds(kind), name) for kind, _, name in (arg.partition("/") for arg in args))


def _parse_kinds(spelling: str) -> tuple[str, ...]:
    """Return the kinds that a spelling such as ``vip``, ``groups,nodes``, ``resources`` or ``all`` stands for."""
    kinds: dict[str, None] = {}
    for word in spelling.split(","):
        kind = find_kind(word)
        if kind is None and word.lower() not in _KIND_ALIASES:
            raise click.UsageError(
                msg(
                    "selection.unknown_kind",
                    "unknown kind {kind!r}; use one of {kinds}",
                    kind=word,
                    kinds=_format_kind_list(),
                )
                + "; "
                + msg("selection.settings_hint", "for the settings of a group or a node, see 'hasys config --help'")
            )
        kinds |= dict.fromkeys((kind.name,) if kind is not None else _KIND_ALIASES[word.lower()])
    return tuple(kinds)


def _is_known_kind(word: str) -> bool:
    return find_kind(word) is not None or word.lower() in _KIND_ALIASES


def _format_kind_list() -> str:
    return ", ".join((*(kind.plural for kind in KINDS.values()), "resources", "all"))


def complete_selection(ctx: click.Context, parameter: click.Parameter, incomplete: str) -> list[str]:
    """Complete a kind, then the names of its objects. The form ``KIND/NAME`` is completed as well."""
    previous_args: Sequence[str] = ctx.params.get(parameter.name or "") or ()
    spelling, slash, prefix = incomplete.partition("/")
    if not slash and not previous_args:
        before, comma, prefix = incomplete.rpartition(",")
        return [before + comma + word for word in _format_kind_list().split(", ") if word.startswith(prefix.lower())]
    try:
        kinds = _parse_kinds(spelling if slash else previous_args[0])
    except click.UsageError:
        return []
    names = fetch_object_names(ctx, kinds, ctx.params.get("group") or "")
    head = f"{spelling}/" if slash else ""
    return [
        head + name for name in names if name.startswith(prefix if slash else incomplete) and name not in previous_args
    ]


def complete_event_subject(ctx: click.Context, parameter: click.Parameter, incomplete: str) -> list[str]:
    """Complete the subject of events: a group or node by its bare name, or any object as ``KIND/NAME``."""
    if "/" in incomplete or ctx.params.get(parameter.name or ""):
        return complete_selection(ctx, parameter, incomplete)
    return [name for name in fetch_object_names(ctx, ("Group", "Node")) if name.startswith(incomplete)]


class LabelSelectorParam(click.ParamType[dict[str, str]]):
    """A click parameter type for a label selector of the form ``KEY=VALUE,KEY=VALUE``."""

    name = "labels"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> dict[str, str]:
        """Convert the selector to a dictionary. Raise ``BadParameter`` if it is malformed."""
        pairs = [term.replace("==", "=").partition("=") for term in str(value).split(",")]
        if not all(key and equals for key, equals, _ in pairs):
            self.fail(
                msg("selection.invalid_selector", t"invalid selector {value!r}; expected KEY=VALUE,KEY=VALUE"),
                param,
                ctx,
            )
        return {key: label_value for key, _, label_value in pairs}
