"""Combine primitives into groups along their mandatory colocations, and turn the other constraints into rules.

A primitive that cannot be imported takes with it everything that must not run without it. A constraint between the
remaining ones may then prove impossible, so the plan is built again until nothing more is removed.
"""

import itertools
from collections.abc import Hashable, Iterable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from typing import NamedTuple

from hasys.features.migration.importing.pacemaker.members import Member, Mode
from hasys.features.migration.importing.pacemaker.model import Configuration, Relation, Resource
from hasys.features.migration.importing.pacemaker.reader import no_effect, no_equivalent, unsupported_constraint
from hasys.features.migration.importing.pacemaker.report import PacemakerImport, Severity, Unsupported
from hasys.features.migration.importing.pacemaker.values import INFINITY, PROMOTED, STOPPED, UNPROMOTED, parse_boolean
from hasys.model.coded_messages import msg

MAX_RELATED_GROUPS = 16
"""The limit of ``needs`` and of each list in ``placement``."""
_STOPPING = {"stop": "start", "demote": "promote"}
"""The actions that stop something, each with its inverse."""


class Link(NamedTuple):
    """A relation between two primitives."""

    dependent: Resource
    primary: Resource
    relation: Relation


@dataclass(eq=False)
class PlannedGroup:
    members: list[Member]
    nodes: list[str] = field(default_factory=list)
    after: dict[Member, list[Member]] = field(default_factory=dict)
    needs: list[PlannedGroup] = field(default_factory=list)
    placement: dict[str, list[PlannedGroup]] = field(default_factory=dict)
    """The groups that each field of ``spec.placement`` names."""
    local_farms: dict[PlannedGroup, bool] = field(default_factory=dict)
    """The farms that should run on the node of this group, and whether each one must."""

    @property
    def is_farm(self) -> bool:
        return self.members[0].mode is Mode.CLONED


def reachable[T: Hashable](edges: Mapping[T, Iterable[T]], start: T) -> set[T]:
    """Return everything to which a path of one or more edges leads from ``start``."""
    seen: set[T] = set()
    pending = [start]
    while pending:
        found = [item for item in edges.get(pending.pop(), ()) if item not in seen]
        seen.update(found)
        pending += found
    return seen


def plan_groups(
    config: Configuration,
    members: dict[Resource, Member],
    refused: dict[Resource, Unsupported],
    result: PacemakerImport,
) -> list[PlannedGroup]:
    """Return the groups. Move each member that cannot be part of one into ``refused``."""
    links = list(_links(config, {*members, *refused}, result))
    separate: set[Relation] = set()
    while True:  # Each round removes a member or adds to ``separate``.
        _refuse_dependents(links, members, refused)
        attempt = _Attempt(members, [link for link in links if {*link[:2]} <= members.keys()], separate)
        if attempt.failures and (relation := attempt.colocation_in_cycle):
            separate.add(relation)
        elif attempt.failures:
            for primitive, reason in attempt.failures.items():
                del members[primitive]
                refused[primitive] = Unsupported(reason)
        else:
            break
    result.merge(attempt.report)
    for link in links:
        if link.dependent in members and link.primary not in members:
            reason = msg("pacemaker_import.other_not_imported", "{name} is not imported", name=link.primary.id)
            # A resource that stays behind in Pacemaker could meet this one on a node.
            is_lost = link.relation.score == -INFINITY and refused[link.primary].severity is Severity.RESOURCE
            severity = Severity.CONSTRAINT if is_lost else Severity.HARMLESS
            result.omit(link.relation.line, link.relation.id, reason, severity)
    return attempt.groups


def _links(config: Configuration, known: set[Resource], result: PacemakerImport) -> Iterator[Link]:
    """Yield the relations between the known primitives, beginning with those that their groups imply."""
    for group in (item for item in config.resources.values() if item.tag == "group"):
        role = PROMOTED if group.clone and config.is_promotable(group.clone) else ""
        implied = [
            Relation(group.id, group.line, is_order, group, group, dependent_state=state, primary_state=state)
            for is_order, state, name in ((True, "start", "ordered"), (False, role, "collocated"))
            if parse_boolean(group.meta.value(name), True) or (group.clone and not is_order)
        ]
        for primary, dependent in itertools.pairwise(leaf for leaf in group.leaves() if leaf in known):
            yield from (Link(dependent, primary, relation) for relation in implied)
            if (critical := config.meta(dependent, "critical")) and not parse_boolean(critical.value, True):
                result.omit(critical.line, f"{dependent.id} critical", no_equivalent(), Severity.CONSTRAINT)
    for relation in _bypass_unknown(config.relations, known):
        dependents, primaries = relation.dependent.leaves(), relation.primary.leaves()
        pairs = [
            pair for pair in itertools.product(dependents, primaries) if {*pair} <= known and pair[0] is not pair[1]
        ]
        if not pairs or (relation.score == 0 and not relation.is_order):
            result.omit(relation.line, relation.id, no_effect(), Severity.HARMLESS)
        elif relation.is_symmetrical and {relation.dependent_state, relation.primary_state} <= {*_STOPPING}:
            # "Stop A, then B" is the same constraint as "start B, then A".
            inverse = replace(
                relation,
                dependent=relation.primary,
                primary=relation.dependent,
                dependent_state=_STOPPING[relation.primary_state],
                primary_state=_STOPPING[relation.dependent_state],
            )
            yield from (Link(primary, dependent, inverse) for dependent, primary in pairs)
        else:
            yield from (Link(dependent, primary, relation) for dependent, primary in pairs)


def _bypass_unknown(relations: list[Relation], known: set[Resource]) -> Iterator[Relation]:
    """Yield the relations, and those that follow from a mandatory chain through sensors and fence devices."""
    yield from relations
    for is_order in (True, False):
        chain = [
            item
            for item in relations
            if item.score == INFINITY and (_is_start_order(item) if is_order else not item.is_order)
        ]
        # A clone runs on every node, so two resources that are colocated with it need not share one.
        hidden = [
            item
            for item in chain
            if known.isdisjoint(item.dependent.leaves()) and (is_order or item.dependent.clone is None)
        ]
        edges: dict[Resource, list[Resource]] = {}
        for item in hidden:
            edges.setdefault(item.dependent, []).append(item.primary)
        for relation in (item for item in chain if item.primary in edges and item not in hidden):
            passed = {relation.primary, *reachable(edges, relation.primary)}
            for item in (item for item in hidden if item.dependent in passed):
                yield replace(relation, primary=item.primary, primary_state=item.primary_state)


def _is_start_order(relation: Relation) -> bool:
    return relation.is_order and not {relation.dependent_state, relation.primary_state} & {*_STOPPING}


def _refuse_dependents(
    links: list[Link], members: dict[Resource, Member], refused: dict[Resource, Unsupported]
) -> None:
    dependents: dict[Resource, list[Resource]] = {}
    for dependent, primary, relation in links:
        if relation.score == INFINITY and (_is_start_order(relation) or not relation.is_order):
            dependents.setdefault(primary, []).append(dependent)
    pending = list(refused)
    for primary in pending:
        for dependent in dependents.get(primary, ()):
            if members.pop(dependent, None):
                reason = msg(
                    "pacemaker_import.needs_refused", "depends on {name}, which is not imported", name=primary.id
                )
                refused[dependent] = Unsupported(reason, refused[primary].severity)
                pending.append(dependent)


class _Attempt:
    """One attempt to place the members in groups. It has succeeded if ``failures`` is empty."""

    def __init__(self, members: Mapping[Resource, Member], links: list[Link], separate: set[Relation]) -> None:
        self.failures: dict[Resource, str] = {}
        self.colocation_in_cycle: Relation | None = None
        """A colocation that has merged two groups between which a third group must start."""
        self.report = PacemakerImport()
        self._members, self._links, self._separate = members, links, separate
        self._group_of = {primitive: PlannedGroup([member]) for primitive, member in members.items()}
        self._after: dict[Member, list[Member]] = {}
        self._needs: dict[PlannedGroup, list[PlannedGroup]] = {}
        self._yields_to: dict[PlannedGroup, list[PlannedGroup]] = {}
        self._merge()
        self.groups = list(dict.fromkeys(self._group_of.values()))
        for group in self.groups:
            self._choose_nodes(group)
        # Mandatory constraints come first, so that a conflict costs only an optional one.
        by_strength = sorted(links, key=lambda link: abs(link.relation.score) != INFINITY)
        for link in (link for link in by_strength if _is_start_order(link.relation)):
            self._add_order(link)
        for link in by_strength:
            if not link.relation.is_order:
                self._add_colocation(link)
            elif not _is_start_order(link.relation):
                self._check_stop_order(link)
        for group in self.groups:
            group.needs = self._needs.get(group, [])
            group.after = {member: self._direct_predecessors(member) for member in group.members}

    def _role(self, primitive: Resource, role: str) -> str:
        """Return the role that a colocation requires of a primitive, or "" if any instance satisfies it."""
        return role if self._members[primitive].mode is Mode.PROMOTABLE and role in (PROMOTED, UNPROMOTED) else ""

    def _runs_once(self, primitive: Resource, role: str) -> bool:
        return self._members[primitive].mode is Mode.SINGLE or self._role(primitive, role) == PROMOTED

    def _is_merging(self, link: Link) -> bool:
        dependent, primary, relation = link
        if relation.is_order or relation.score != INFINITY:
            return False
        if self._members[dependent].mode is self._members[primary].mode is Mode.CLONED:
            return True
        # DRBD is usable only where it is promoted, so a colocation that omits the role means that role.
        is_drbd = primary.type == "drbd" and self._members[primary].mode is Mode.PROMOTABLE
        primary_role = PROMOTED if is_drbd and relation.primary_state != UNPROMOTED else relation.primary_state
        return (
            relation.has_influence
            and relation not in self._separate
            and STOPPED not in (relation.dependent_state, relation.primary_state)
            and self._runs_once(dependent, relation.dependent_state)
            and self._runs_once(primary, primary_role)
        )

    def _merge(self) -> None:
        for link in filter(self._is_merging, self._links):
            kept, merged = self._group_of[link.primary], self._group_of[link.dependent]
            if kept is not merged:
                kept.members += merged.members
                self._group_of |= {member.primitive: kept for member in merged.members}

    def _choose_nodes(self, group: PlannedGroup) -> None:
        first, *others = (member.placement.scores for member in group.members)
        group.nodes = [node for node in first if all(node in scores for scores in others)]
        preferred = {node for scores in (first, *others) for node, score in scores.items() if score > 0}
        for member in group.members:
            for node in sorted(member.placement.avoided & preferred):
                reason = msg(
                    "pacemaker_import.opposing_scores",
                    t"its negative score excludes {node}, but in Pacemaker a resource that runs with it may outweigh "
                    t"that; use -INFINITY, or remove the score",
                )
                self.report.omit(member.primitive.line, member.primitive.id, reason, Severity.CONSTRAINT)
        if not set(group.nodes).difference(*(member.placement.unpromotable for member in group.members)):
            reason = msg(
                "pacemaker_import.no_common_node", "has no node in common with the resources that it must run with"
            )
            self.failures |= dict.fromkeys((member.primitive for member in group.members), reason)
        elif group.is_farm and any(len(member.placement.scores) > len(group.nodes) for member in group.members):
            self._note(
                group.members[0].primitive.line,
                msg(
                    "pacemaker_import.farm_nodes",
                    "colocated clones form one farm, which runs only on their common nodes",
                ),
            )

    def _note(self, line: int, text: str) -> None:
        self.report.record_behavior_difference(text, line)

    def _give_up(self, link: Link) -> None:
        """Refuse the dependent of a mandatory constraint that cannot be expressed, or report an optional one."""
        relation = link.relation
        if abs(relation.score) == INFINITY:
            self.failures.setdefault(link.dependent, unsupported_constraint(relation.id, relation.line))
        else:
            self.report.omit(relation.line, relation.id, no_equivalent())

    def _add_order(self, link: Link) -> None:
        dependent, primary, relation = link
        member, first = self._members[dependent], self._members[primary]
        group, other = self._group_of[dependent], self._group_of[primary]
        if member.mode is Mode.PROMOTABLE and relation.dependent_state != "promote":
            reason = msg(
                "pacemaker_import.order_of_instances",
                "only the promotion waits, because hasys starts the unpromoted instances independently",
            )
            self.report.omit(
                relation.line, relation.id, reason, Severity.CONSTRAINT if relation.score else Severity.SETTING
            )
        if group is other:
            if first in self._after.get(member, ()):
                return
            if member in reachable(self._after, first):
                self._give_up(link)
                return
            self._after.setdefault(member, []).append(first)
        elif relation.score == 0:
            self._give_up(link)
        elif group in reachable(self._needs, other):
            self.colocation_in_cycle = self.colocation_in_cycle or self._find_colocation_in_cycle(group, other)
            self._give_up(link)
        else:
            needs = self._needs.setdefault(group, [])
            if other not in needs and other not in reachable(self._needs, group):
                needs.append(other)
            if len(needs) > MAX_RELATED_GROUPS:
                self._give_up(link)
            if other.is_farm:
                text = msg(
                    "pacemaker_import.needs_farm",
                    "a group waits for one instance of a farm, not for all of them or for the local one",
                )
                self._note(relation.line, text)
            self._note(
                relation.line,
                msg(
                    "pacemaker_import.needs_start_only",
                    "an order between groups controls only the start; a group keeps running when the other one stops",
                ),
            )

    def _find_colocation_in_cycle(self, group: PlannedGroup, other: PlannedGroup) -> Relation | None:
        """Return a colocation whose dependent starts after another group of the cycle, which follows its primary."""
        cycle = {item for item in reachable(self._needs, other) if group in reachable(self._needs, item)} | {
            group,
            other,
        }
        orders: dict[Resource, list[Resource]] = {}
        for dependent, primary, relation in self._links:
            if _is_start_order(relation) and relation.score:
                orders.setdefault(dependent, []).append(primary)
        for link in self._links:
            home = self._group_of[link.dependent]
            is_implied = link.relation.dependent is link.relation.primary
            if home in cycle and not home.is_farm and not is_implied and self._is_merging(link):
                earlier = reachable(orders, link.dependent)
                outside = (item for item in earlier if self._group_of[item] is not home)
                if any(link.primary in reachable(orders, item) for item in outside):
                    return link.relation
        return None

    def _check_stop_order(self, link: Link) -> None:
        """Report an order of stops, unless it is the reverse of the start order, which hasys follows by itself."""
        relation = link.relation
        is_reverse = {relation.dependent_state, relation.primary_state} <= {*_STOPPING} and (
            self._members[link.dependent] in reachable(self._after, self._members[link.primary])
        )
        if not is_reverse:
            reason = msg("pacemaker_import.stop_order", "hasys always stops a group in the reverse of its start order")
            self.report.omit(
                relation.line, relation.id, reason, Severity.CONSTRAINT if relation.score else Severity.SETTING
            )

    def _add_colocation(self, link: Link) -> None:
        dependent, primary, relation = link
        group, other = self._group_of[dependent], self._group_of[primary]
        role, is_mandatory = self._role(primary, relation.primary_state), abs(relation.score) == INFINITY
        runs_once = self._runs_once(dependent, relation.dependent_state)
        is_promotable = self._members[primary].mode is Mode.PROMOTABLE
        if STOPPED in (relation.dependent_state, relation.primary_state):
            self._give_up(link)
        elif group is other:
            if relation.score < 0 or role == UNPROMOTED:
                self._give_up(link)
        elif relation.score < 0:
            if runs_once and self._runs_once(primary, role):
                self._add_rule(link, "apartFrom" if is_mandatory else "preferApartFrom")
            else:
                self._give_up(link)
        elif other.is_farm and not group.is_farm:
            group.local_farms[other] = group.local_farms.get(other, False) or is_mandatory
            if is_mandatory:
                self._restrict_nodes(link)
        elif runs_once and self._runs_once(primary, role):
            self._add_rule(link, "with" if is_mandatory else "preferWith")
        elif is_promotable and role != PROMOTED and (runs_once or not role) and is_mandatory:
            self._restrict_nodes(link)
            if role:
                self._add_rule(link, "apartFrom")
            reason = msg(
                "pacemaker_import.with_instance",
                "the group runs on a node of {name}, but hasys does not check that its instance there is running",
                name=primary.id,
            )
            self.report.omit(relation.line, relation.id, reason, Severity.CONSTRAINT)
        elif runs_once and role == UNPROMOTED:
            self._add_rule(link, "preferApartFrom")
        else:
            self._give_up(link)

    def _restrict_nodes(self, link: Link) -> None:
        group = self._group_of[link.dependent]
        group.nodes = [node for node in group.nodes if node in self._group_of[link.primary].nodes]
        if not set(group.nodes).difference(*(member.placement.unpromotable for member in group.members)):
            self._give_up(link)

    def _add_rule(self, link: Link, rule: str) -> None:
        group, other = self._group_of[link.dependent], self._group_of[link.primary]
        named = group.placement.get(rule, [])
        if other in named or (rule != "with" and group in other.placement.get(rule, ())):
            return
        if rule == "with":
            self._restrict_nodes(link)
        is_contradiction = (
            other in self._yields_to.get(group, ())
            or group in reachable(self._yields_to, other)
            or len(named) >= (1 if rule == "with" else MAX_RELATED_GROUPS)
            or (rule.startswith("prefer") and "with" in group.placement)
            or (rule == "apartFrom" and len({*group.nodes, *other.nodes}) == 1)
        )
        if not is_contradiction:
            group.placement[rule] = [*named, other]
            self._yields_to.setdefault(group, []).append(other)
        if is_contradiction or self._separates_followers():
            if not is_contradiction:
                group.placement[rule] = named
                self._yields_to[group].pop()
            self._give_up(link)

    def _separates_followers(self) -> bool:
        """Return whether a rule keeps apart two groups that ``with`` rules keep together."""

        def leader(group: PlannedGroup) -> PlannedGroup:
            while followed := group.placement.get("with"):
                group = followed[0]
            return group

        return any(
            leader(group) is leader(other)
            for group in self._yields_to
            for rule in ("apartFrom", "preferApartFrom")
            for other in group.placement.get(rule, ())
        )

    def _direct_predecessors(self, member: Member) -> list[Member]:
        """Return the members that must start first, without those that the others already wait for."""
        predecessors = self._after.get(member, [])
        implied: set[Member] = set()
        for item in reversed(predecessors) if len(predecessors) > 1 else ():
            if item not in implied:
                implied |= reachable(self._after, item)
        return [item for item in predecessors if item not in implied]
