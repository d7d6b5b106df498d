"""Validate the placement rules of groups (``spec.placement``) against each other."""

from collections.abc import Iterator, Mapping

from hasys.api.schema.cycle_detection import find_cycle
from hasys.api.schema.errors import Fault
from hasys.api.schema.kinds import Ref
from hasys.api.schema.resource_claims import StateReader
from hasys.model.coded_messages import msg
from hasys.v1 import objects_pb2 as pb

_Groups = Mapping[str, pb.Group]


def named_groups(spec: pb.GroupSpec) -> dict[str, str]:
    """Return the groups that the placement rules name, keyed by their path below ``spec``."""
    rules = spec.placement
    named = {"placement.with": rules.with_group} if rules.with_group else {}
    lists = {"apartFrom": rules.apart_from, "preferWith": rules.prefer_with, "preferApartFrom": rules.prefer_apart_from}
    for field, names in lists.items():
        named |= {f"placement.{field}[{index}]": name for index, name in enumerate(names)}
    return named


def check_rules(view: StateReader, applied: Mapping[Ref, pb.Object]) -> Iterator[Fault]:
    """Yield the faults that the applied groups cause in their own rules or in the rules of stored groups."""
    changed = {ref.name: obj.group for ref, obj in applied.items() if ref.kind == "Group"}
    if not changed:
        return
    stored = {obj.group.metadata.name: obj.group for obj in view.list("Group")}
    groups = {name: group for name, group in stored.items() if not group.metadata.HasField("deleting")} | changed
    faults = [fault for name in changed for fault in _check_names(name, groups)] or _check_no_cycle(groups, changed)
    if faults:
        yield from faults
        return
    # A contradiction that is already stored, for example after the removal of a node, must not block other changes.
    known = set(_find_contradictions(stored))
    yield from (fault for fault in _find_contradictions(groups) if fault not in known)


def check_not_named(ref: Ref, view: StateReader) -> list[Fault]:
    """Return a fault if the rules of other groups name the group that is to be deleted."""
    names = sorted(
        obj.group.metadata.name
        for obj in view.list("Group")
        if ref.name in named_groups(obj.group.spec).values() and not obj.group.metadata.HasField("deleting")
    )
    message = msg(
        "validation.group_named_in_placement",
        "is named in spec.placement of {names}: remove those rules, or delete those groups first",
        names=", ".join(names),
    )
    return [Fault(ref, "", message)] if names else []


def _check_names(name: str, groups: _Groups) -> Iterator[Fault]:
    ref, spec = Ref("Group", "", name), groups[name].spec
    seen: set[str] = set()
    for path, other in named_groups(spec).items():
        if other == name:
            problem = msg("validation.placement_itself", "a group cannot name itself: remove this entry")
        elif other in seen:
            problem = msg("validation.duplicate_group", "group {group!r} is listed twice", group=other)
        elif other not in groups:
            problem = msg(
                "validation.group_not_applied",
                "group {group!r} does not exist: apply it first or in the same request",
                group=other,
            )
        elif farm := next((g for g in (name, other) if _is_farm(groups[g])), ""):
            problem = msg(
                "validation.placement_farm",
                "group {group!r} is a Farm, which runs on all of its nodes: remove this entry",
                group=farm,
            )
        elif spec.placement.with_group and path.startswith("placement.prefer"):
            problem = msg(
                "validation.preference_of_follower",
                "has no effect, because group {group!r} determines the node: move this entry to that group",
                group=spec.placement.with_group,
            )
        else:
            problem = ""
        if problem:
            yield Fault(ref, f"spec.{path}", problem, missing_group="" if other in groups or other in seen else other)
        seen.add(other)


def _is_farm(group: pb.Group) -> bool:
    return group.spec.mode == pb.GroupSpec.Farm or bool(group.metadata.owner)


def _check_no_cycle(groups: _Groups, changed: _Groups) -> list[Fault]:
    cycle = find_cycle({name: named_groups(group.spec).values() for name, group in groups.items()})
    if not cycle:
        return []
    message = msg(
        "validation.placement_cycle",
        "each group of the cycle {cycle} would yield to the next: keep a rule only on the group that should yield",
        cycle=" -> ".join(cycle),
    )
    return [
        Fault(Ref("Group", "", next((name for name in cycle if name in changed), cycle[0])), "spec.placement", message)
    ]


def _find_contradictions(groups: _Groups) -> Iterator[Fault]:
    """Yield a fault for each rule that no placement could satisfy."""
    for name, group in sorted(groups.items()):
        if not group.spec.HasField("placement"):
            continue
        ref, chain = Ref("Group", "", name), _with_chain(name, groups)
        nodes = _common_nodes(chain, groups)
        if not nodes:
            yield Fault(
                ref,
                "spec.placement.with",
                msg(
                    "validation.placement_no_common_node",
                    "groups {names} have no node in common: add one to their spec.nodes",
                    names=", ".join(chain),
                ),
            )
        for path, other in named_groups(group.spec).items():
            if other not in groups or not path.startswith(("placement.apartFrom", "placement.preferApartFrom")):
                continue
            other_chain = _with_chain(other, groups)
            if other_chain[-1] == chain[-1]:
                yield Fault(
                    ref,
                    f"spec.{path}",
                    msg(
                        "validation.placement_contradiction",
                        "'with' rules keep {group!r} and {other!r} on the same node: remove one of the rules",
                        group=name,
                        other=other,
                    ),
                )
            elif "prefer" not in path and len(nodes) == 1 and nodes == _common_nodes(other_chain, groups):
                yield Fault(
                    ref,
                    f"spec.{path}",
                    msg(
                        "validation.placement_single_node",
                        "{group!r} and {other!r} can both run only on {node}: add a node to one of them",
                        group=name,
                        other=other,
                        node=min(nodes),
                    ),
                )


def _with_chain(name: str, groups: _Groups) -> list[str]:
    """Return the group, the group that it runs with, and so on."""
    chain = [name]
    while (name := groups[name].spec.placement.with_group) in groups and name not in chain:
        chain.append(name)
    return chain


def _common_nodes(names: list[str], groups: _Groups) -> set[str]:
    return set.intersection(*({node.name for node in groups[name].spec.nodes} for name in names))
