"""Build the model from the elements of a CIB, and report the elements that have no place in it."""

import itertools
import re
from collections.abc import Iterable, Iterator

from hasys.features.migration.importing.pacemaker.elements import Element
from hasys.features.migration.importing.pacemaker.model import (
    Configuration,
    Location,
    Node,
    Operation,
    Relation,
    Resource,
    Setting,
    Settings,
)
from hasys.features.migration.importing.pacemaker.report import PacemakerImport, Severity
from hasys.features.migration.importing.pacemaker.values import INFINITY, parse_boolean, parse_role, parse_score
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused

MAX_RESOURCES = 2000
MAX_RELATIONS = 50_000
"""The limit for pairs of primitives, which bounds the time that large resource sets take."""

_RESOURCE_TAGS = ("primitive", "group", "clone", "master", "bundle", "undefined")
_CHILD_TAGS = {"group": ("primitive", "undefined"), "clone": ("primitive", "group", "undefined")}
_CHILD_TAGS["master"] = _CHILD_TAGS["clone"]
_META_OF_PRIMITIVE = (
    "target-role|is-managed|resource-stickiness|migration-threshold|failure-timeout|allow-migrate|multiple-active|"
    "globally-unique|(clone|master|promoted)(-node)?-max"
)
_META_OF_CONTAINER = f"{_META_OF_PRIMITIVE}|notify|ordered|collocated|interleave|priority|promotable"
_CONSTRAINT_ATTRIBUTES = frozenset(
    {"id", "description", "score", "rsc", "rsc-pattern", "role", "node", "resource-discovery", "with-rsc", "rsc-role",
     "with-rsc-role", "node-attribute", "influence", "first", "then", "first-action", "then-action", "kind",
     "symmetrical", "require-all"}
)  # fmt: skip
"""The attributes whose meaning the importer knows. Any other one could restrict the resources of its constraint."""
_SET_TAGS = ("instance_attributes", "meta_attributes", "operations")
_SECTIONS = ("crm_config", "rsc_defaults", "op_defaults", "nodes", "resources", "constraints", "tags", "unreadable",
             "fencing-topology")  # fmt: skip


def read_configuration(root: Element, result: PacemakerImport) -> Configuration:
    """Return the configuration in a ``cib`` or ``configuration`` element."""
    sections = [root] if root.tag == "configuration" else root.find_all("configuration")
    if len(sections) != 1:
        raise Refused(
            msg(
                "pacemaker_import.not_a_cib",
                "the XML is not a complete CIB; export one with 'cibadmin --query' or 'pcs cluster cib'",
            )
        )
    return _Reader(sections[0], result).read()


def no_equivalent() -> str:
    return msg("pacemaker_import.no_equivalent", "has no equivalent in hasys")


def no_effect() -> str:
    return msg("pacemaker_import.no_effect", "has no effect on the imported resources")


def matches_pattern(pattern: str, name: str) -> bool | None:
    """Return whether a POSIX regular expression matches, or None if it is invalid or could take too long."""
    pattern = pattern.replace("[:digit:]", "0-9").replace("[:alpha:]", "a-zA-Z").replace("[:alnum:]", "a-zA-Z0-9")
    if re.search(r"\)[*+{]|\[[:\[]|\(\?|--|&&|~~|\|\|", pattern) or len(re.findall(r"[*+?{|]", pattern)) > 8:
        return None
    if len(re.findall(r"[*+{]", pattern)) > 3:
        return None
    try:
        return re.search(pattern, name[:128]) is not None
    except re.error, OverflowError, RecursionError:
        return None


class _Reader:
    def __init__(self, root: Element, result: PacemakerImport) -> None:
        self._root, self._result = root, result
        self._config = Configuration()
        self._by_id = {(item.tag, item.get("id")): item for item in root.walk() if "id-ref" not in item.attributes}
        self._aliases: dict[str, list[str]] = {}
        """The ids for which each tag or template stands in a constraint."""
        self._pair_count = 0

    def read(self) -> Configuration:
        config = self._config
        config.properties = self._settings(self._section("crm_config"), "cluster_property_set")
        config.resource_defaults = self._settings(self._section("rsc_defaults"), "meta_attributes")
        config.operation_defaults = self._settings(self._section("op_defaults"), "meta_attributes")
        for element in self._section("nodes"):
            self._read_node(element)
        for element in self._section("resources"):
            if element.tag in _RESOURCE_TAGS:
                self._read_resource(element, None)
            elif element.tag != "template":
                self._report_unknown(element, Severity.RESOURCE)
        for tag in self._section("tags"):
            self._aliases[tag.get("id")] = [item.get("id") for item in tag.children]
        for element in self._section("constraints"):
            self._read_constraint(element)
        config.fencing_levels = self._section("fencing-topology")
        for element in self._root.children:
            if element.tag == "unreadable":
                self._read_unreadable(element)
            elif element.tag == "continuation":
                text = msg("pacemaker_import.joined", "is read as part of the previous line, which lacks a backslash")
                self._result.record_behavior_difference(text, element.line)
            elif element.tag in ("alerts", "acls"):
                for child in element.children:
                    self._report_unknown(child)
            elif element.tag not in _SECTIONS:
                self._report_unknown(element, Severity.CONSTRAINT)
        return config

    def _section(self, tag: str) -> list[Element]:
        return [child for section in self._root.find_all(tag) for child in section.children]

    def _report_unknown(self, element: Element, severity: Severity = Severity.SETTING) -> None:
        self._result.omit(element.line, f"{element.tag} {element.get('id')}".strip(), no_equivalent(), severity)

    def _resolve(self, element: Element) -> Element | None:
        """Return the element to which ``id-ref`` refers, or the element itself if it is not a reference."""
        return self._by_id.get((element.tag, element.get("id-ref"))) if "id-ref" in element.attributes else element

    def _settings(self, elements: Iterable[Element], *tags: str) -> Settings:
        """Merge sets of name-value pairs. The set with the highest score wins, and then the first."""
        settings = Settings()
        sets = [(item, self._resolve(item)) for item in elements if item.tag in tags]
        sets.sort(
            key=lambda entry: (
                entry[0].get("id") != "cib-bootstrap-options",
                -(parse_score((entry[1] or entry[0]).get("score")) or 0),
            )
        )
        for reference, pairs in sets:
            # Before Pacemaker 1.0, the pairs were inside an element "attributes".
            found = [(item, self._resolve(item)) for item in (pairs or reference).walk() if item.tag == "nvpair"]
            if pairs is None or pairs.find_all("rule") or any(pair is None for _, pair in found):
                settings.conditional_lines.append(reference.line)
                continue
            for item, pair in found:
                assert pair is not None
                name, value = item.get("name") or pair.get("name"), pair.get("value")
                if settings.pairs.setdefault(name, Setting(value, item.line)).value != value:
                    reason = msg(
                        "pacemaker_import.overridden",
                        "the value in line {line} applies",
                        line=settings.pairs[name].line,
                    )
                    self._result.omit(item.line, name, reason)
        return settings

    def _read_node(self, element: Element) -> None:
        name = element.get("uname") or element.get("id")
        if element.tag != "node" or element.get("type") in ("remote", "ping"):
            self._report_unknown(element)
        elif all(node.name != name for node in self._config.nodes):
            attributes = self._settings(element.children, "instance_attributes")
            self._config.nodes.append(Node(name, element.get("id"), element.line, attributes))
            self._report_other_children(element, ("instance_attributes",))

    def _report_other_children(self, element: Element, known: tuple[str, ...]) -> None:
        for child in element.children:
            if child.tag not in known and (child.children or child.tag != "utilization"):
                strategy = self._config.properties.pairs.get("placement-strategy")
                is_limit = child.tag == "utilization" and strategy is not None and strategy.value != "default"
                self._report_unknown(child, Severity.CONSTRAINT if is_limit else Severity.SETTING)

    def _read_resource(self, element: Element, parent: Resource | None) -> None:
        resource = Resource(element.get("id"), element.tag, element.line, parent)
        if element.tag == "undefined" and ("primitive", resource.id) in self._by_id:
            resource.id = f"{parent.id if parent else ''}/{resource.id}"  # Another group has this member already.
        if other := self._config.resources.get(resource.id):
            if other.tag != "undefined" or resource.tag != "undefined":
                raise Refused(
                    msg(
                        "pacemaker_import.duplicate_id",
                        "line {line}: the id {id!r} is already used in line {other}; keep one definition",
                        line=element.line,
                        id=resource.id,
                        other=other.line,
                    )
                )
            resource.id += f"/{len(self._config.resources)}"
        self._add(resource)
        if parent is not None:
            parent.children.append(resource)
        definition, children = element, element.children
        if name := element.get("template"):
            self._aliases.setdefault(name, []).append(resource.id)
            if template := self._by_id.get(("template", name)):
                definition, children = template, children + template.children
            else:
                resource.tag = "undefined"
        resource.agent_class, resource.type = definition.get("class").lower(), definition.get("type")
        resource.provider = definition.get("provider") if resource.agent_class == "ocf" else ""
        resource.parameters = self._settings(children, "instance_attributes")
        resource.meta = self._settings(children, "meta_attributes")
        _move_meta_attributes(resource)
        for operations in (child for child in children if child.tag == "operations"):
            self._read_operations(operations, resource)
        members = _CHILD_TAGS.get(element.tag, ())
        for child in element.find_all(*members):
            self._read_resource(child, resource)
        for child in element.find_all(*_RESOURCE_TAGS) if element.tag != "bundle" else ():
            if child.tag not in members:
                self._report_unknown(child, Severity.RESOURCE)
        if element.tag != "bundle":
            self._report_other_children(element, (*_SET_TAGS, *_RESOURCE_TAGS))

    def _add(self, resource: Resource) -> Resource:
        if len(self._config.resources) >= MAX_RESOURCES:
            raise _too_large()
        self._config.resources[resource.id] = resource
        return resource

    def _read_operations(self, element: Element, resource: Resource) -> None:
        resolved = self._resolve(element)
        if resolved is None:
            self._report_unknown(element)
        for item in resolved.find_all("op") if resolved else ():
            settings = self._settings(item.children, "instance_attributes", "meta_attributes")
            for name, value in item.attributes.items():
                if name not in ("id", "name", "description"):
                    settings.pairs[name] = Setting(value, item.line)
            resource.operations.append(Operation(item.get("name"), item.line, settings))

    def _read_unreadable(self, element: Element) -> None:
        """Report a statement that was not understood, and refuse the resources that it may concern."""
        keyword, names = element.get("keyword"), element.get("names").split()
        reason = msg("pacemaker_import.unreadable", "is not valid crm syntax; check it with 'crm configure load'")
        subject = " ".join([keyword, *names[:1]]) if keyword else "?"
        severity = Severity.RESOURCE if keyword in ("primitive", "group", "clone", "ms") else Severity.CONSTRAINT
        self._result.omit(element.line, subject, reason, severity)
        for name in names if keyword != "primitive" else ():
            if name in self._config.resources:
                self._obstruct(
                    [self._config.resources[name]],
                    msg("pacemaker_import.in_unreadable", t"line {element.line} names it and cannot be read"),
                )

    def _obstruct(self, resources: Iterable[Resource], reason: str) -> None:
        for resource in resources:
            for leaf in resource.leaves():
                self._config.obstacles.setdefault(leaf, reason)

    def _refuse_constraint(self, element: Element, resources: Iterable[Resource], is_mandatory: bool = True) -> None:
        """Report a constraint that does not fit the model. Resources must not run without a mandatory one."""
        self._report_unknown(element, Severity.CONSTRAINT if is_mandatory else Severity.SETTING)
        if is_mandatory:
            self._obstruct(resources, unsupported_constraint(element.get("id"), element.line))

    def _named(self, name: str, line: int) -> list[Resource]:
        """Return the resources for which an id in a constraint stands."""
        if name not in self._aliases and ("template", name) in self._by_id:
            return []
        names = self._aliases.get(name, [name])
        return [self._config.resources.get(item) or self._add(Resource(item, "undefined", line)) for item in names]

    def _members(self, resource_set: Element) -> list[Resource]:
        references = (self._resolve(resource_set) or resource_set).children
        return [resource for item in references for resource in self._named(item.get("id"), item.line)]

    def _read_constraint(self, element: Element) -> None:
        sets = element.find_all("resource_set")
        names = [element.get(name) for name in ("rsc", "then") if element.get(name)]
        subjects = [item for name in names for item in self._named(name, element.line)]
        subjects += [item for resource_set in sets for item in self._members(resource_set)]
        score = parse_score(element.get("score", "INFINITY"))
        is_unknown = element.find_all("lifetime") or element.attributes.keys() - _CONSTRAINT_ATTRIBUTES
        if is_unknown or score is None or any(self._resolve(item) is None for item in sets):
            self._refuse_constraint(element, subjects)
        elif element.tag == "rsc_location":
            self._read_location(element, subjects, score)
        elif element.tag == "rsc_colocation" and element.get("node-attribute", "#uname") != "#uname":
            self._refuse_constraint(element, subjects, abs(score) == INFINITY)
        elif element.tag == "rsc_colocation" and (sets or (names and element.get("with-rsc"))):
            self._add_relations(self._colocations(element, score if "score" in element.attributes else 0))
        elif element.tag == "rsc_order" and "Serialize" in (item.get("kind") for item in (element, *sets)):
            self._report_unknown(element, Severity.CONSTRAINT)
        elif element.tag == "rsc_order" and (sets or (names and element.get("first"))):
            self._add_relations(self._orders(element, score))
        else:
            self._refuse_constraint(element, subjects)

    def _add_relations(self, relations: Iterable[Relation]) -> None:
        for relation in relations:
            self._pair_count += max(1, len(relation.dependent.leaves()) * len(relation.primary.leaves()))
            if self._pair_count > MAX_RELATIONS:
                raise _too_large()
            self._config.relations.append(relation)

    def _read_location(self, element: Element, subjects: list[Resource], score: int) -> None:
        if pattern := element.get("rsc-pattern"):
            top_level = [item for item in self._config.resources.values() if item.parent is None]
            found = [(item, matches_pattern(pattern.removeprefix("!"), item.id)) for item in top_level]
            if any(is_match is None for _, is_match in found):
                self._refuse_constraint(element, top_level)
                return
            subjects = [item for item, is_match in found if is_match != pattern.startswith("!")]
        rules = [self._resolve(rule) for rule in element.find_all("rule")]
        if None in rules or not (rules or element.get("node")):
            self._refuse_constraint(element, subjects)
            return
        if not subjects:
            self._result.omit(element.line, element.get("id"), no_effect(), Severity.HARMLESS)
        if (discovery := element.get("resource-discovery", "always")) != "always":
            text = msg(
                "pacemaker_import.discovery", "resource-discovery does not apply; hasys probes the nodes of a group"
            )
            self._result.record_behavior_difference(text, element.line)
        roles = {item: entry.get("role") for entry in element.find_all("resource_set") for item in self._members(entry)}
        for resource in subjects:
            role = parse_role(roles.get(resource) or element.get("role"))
            self._config.locations.append(
                Location(element.get("id"), element.line, resource, role, element.get("node"), score,
                         [rule for rule in rules if rule is not None], discovery == "exclusive")
            )  # fmt: skip

    def _colocations(self, element: Element, score: int) -> Iterator[Relation]:
        def relate(
            dependents: list[Resource], role: str, primaries: list[Resource], other: str, score: int
        ) -> Iterator[Relation]:
            for dependent, primary in itertools.product(dependents, primaries):
                critical = self._config.meta_value(dependent, "critical")
                yield Relation(
                    element.get("id"), element.line, False, dependent, primary, score, parse_role(role),
                    parse_role(other), has_influence=parse_boolean(element.get("influence") or critical, True),
                )  # fmt: skip

        sets = [(self._resolve(item) or item, self._members(item)) for item in element.find_all("resource_set")]
        if not sets:
            dependents, primaries = (self._named(element.get(name), element.line) for name in ("rsc", "with-rsc"))
            yield from relate(dependents, element.get("rsc-role"), primaries, element.get("with-rsc-role"), score)
        # Within a set, each resource depends on the previous one. Between sets, each set depends on the next one.
        for item, members in sets:
            own_score, role = parse_score(item.get("score")), item.get("role")
            own_score = score if own_score is None else own_score
            members = members if item.get("ordering", "group") == "group" else members[::-1]
            for index in range(1, len(members)) if _is_sequential(item) else ():
                earlier = members[:index] if own_score < 0 else [members[index - 1]]
                yield from relate([members[index]], role, earlier, role, own_score)
        for (item, members), (other, others) in itertools.pairwise(sets):
            dependents = members[:1] if _is_sequential(item) else members
            primaries = others[-1:] if _is_sequential(other) else others
            yield from relate(dependents, item.get("role"), primaries, other.get("role"), score)

    def _orders(self, element: Element, score: int) -> Iterator[Relation]:
        def relate(
            firsts: list[Resource], action: str, thens: list[Resource], then_action: str, source: Element
        ) -> Iterator[Relation]:
            kind = source.get("kind") or element.get("kind") or ("Mandatory" if score else "Optional")
            symmetrical = parse_boolean(source.get("symmetrical") or element.get("symmetrical"), True)
            for first, then in itertools.product(firsts, thens):
                yield Relation(
                    element.get("id"), element.line, True, then, first, 0 if kind == "Optional" else INFINITY,
                    then_action.lower() or "start", action.lower() or "start", symmetrical,
                )  # fmt: skip

        sets = [(self._resolve(item) or item, self._members(item)) for item in element.find_all("resource_set")]
        if not sets:
            firsts, thens = (self._named(element.get(name), element.line) for name in ("first", "then"))
            action = element.get("first-action")
            yield from relate(firsts, action, thens, element.get("then-action") or action, element)
        for item, members in sets:
            for first, then in itertools.pairwise(members) if _is_sequential(item) else ():
                yield from relate([first], item.get("action"), [then], item.get("action"), item)
        for (item, members), (other, others) in itertools.pairwise(sets):
            if not parse_boolean(item.get("require-all"), True) and len(members) > 1:
                self._result.record_behavior_difference(
                    msg(
                        "pacemaker_import.require_all",
                        "hasys waits for all resources of the set, not for any one of them",
                    ),
                    item.line,
                )
            firsts = members[-1:] if _is_sequential(item) else members
            thens = others[:1] if _is_sequential(other) else others
            yield from relate(firsts, item.get("action"), thens, other.get("action"), element)


def _move_meta_attributes(resource: Resource) -> None:
    """Move the meta attributes out of the parameters, where Pacemaker 1 also accepted them."""
    pattern = _META_OF_PRIMITIVE if resource.tag == "primitive" else _META_OF_CONTAINER
    for name in [name for name in resource.parameters.pairs if re.fullmatch(pattern, name.replace("_", "-"))]:
        resource.meta.pairs.setdefault(name.replace("_", "-"), resource.parameters.pairs.pop(name))


def unsupported_constraint(name: str, line: int) -> str:
    return msg(
        "pacemaker_import.unsupported_constraint",
        t"must not run without the constraint {name} in line {line}, which hasys cannot express",
    )


def _is_sequential(resource_set: Element) -> bool:
    return parse_boolean(resource_set.get("sequential"), True)


def _too_large() -> Refused:
    return Refused(
        msg(
            "pacemaker_import.too_large",
            "the configuration has more than {resources} resources or {pairs} related pairs; import it in parts",
            resources=MAX_RESOURCES,
            pairs=MAX_RELATIONS,
        )
    )
