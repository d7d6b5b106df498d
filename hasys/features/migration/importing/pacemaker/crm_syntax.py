"""Parse the syntax of ``crm configure`` into the elements of a CIB, as crmsh does.

A statement that cannot be parsed becomes an element ``unreadable``. Its words may hold passwords, so only its keyword
and its id are ever shown.
"""

import re
from collections.abc import Callable, Iterator
from typing import NamedTuple

from hasys.features.migration.importing.pacemaker.elements import Element, parse_xml
from hasys.features.migration.importing.pacemaker.values import parse_role, parse_score
from hasys.model.errors import Refused

_PREFIX = re.compile(r"\s*(?:crm\([^)]*\)\w*#|(?:sudo\s+)?crm\s+(?:-\w+\s+)*conf\w*(?=\s|$)|configure(?=\s|$))")
"""Matches the prompt or the command that precedes a statement in a transcript or a script."""
_COLOR = re.compile(r"\x1b(?:\[[0-9;]*m|\(B)|\x0f")
"""Matches the escape sequences with which ``crm configure show`` colors its output on a terminal."""
_WORD = re.compile(r"""(?:[^\s"'\\]|\\.|"(?:[^"\\]|\\.)*+"|'[^']*+')++|\S""", re.DOTALL)
_QUOTED = re.compile(r"""\\(.)|"((?:[^"\\]|\\.)*+)"|'([^']*+)'""", re.DOTALL)
_SESSION_COMMANDS = frozenset({"commit", "verify", "show", "end", "up", "cd", "quit", "exit", "bye", "erase"})
_SETS = {
    "params": "instance_attributes", "attributes": "instance_attributes", "op_params": "instance_attributes",
    "meta": "meta_attributes", "op_meta": "meta_attributes", "utilization": "utilization",
}  # fmt: skip
_CLAUSES = frozenset({*_SETS, "op", "operations"})
_OPERATION_ATTRIBUTES = frozenset(
    {"interval", "timeout", "role", "on-fail", "enabled", "start-delay", "requires", "interval-origin",
     "record-pending", "description", "id"}
)  # fmt: skip
_DEFAULT_SET_IDS = {"property": "cib-bootstrap-options", "rsc_defaults": "rsc-options", "op_defaults": "op-options"}
_ACTIONS = ("start", "stop", "promote", "demote")
_BRACKETS = ("(", ")", "[", "]", "{", "}")


class _Word(NamedTuple):
    text: str
    line: int


class _InvalidStatement(Exception):
    pass


def parse_crm(text: str) -> Element:
    """Return the ``cib`` element for a configuration in crm syntax."""
    cib = Element("cib", 1)
    configuration = cib.add("configuration", 1)
    statements = _Statements(configuration)
    for words, source, is_balanced in _split_statements(text, configuration):
        try:
            if words[0].text == "xml":
                statements.add_xml(source, words[0].line)
            elif not is_balanced:
                raise _InvalidStatement
            else:
                statements.add(words)
        except _InvalidStatement, Refused:
            keyword = words[0].text if words[0].text in KEYWORDS else ""
            names = [name for word in words[bool(keyword) :] for name in re.findall(r"[\w.-]+", word.text)]
            configuration.add("unreadable", words[0].line, {"keyword": keyword, "names": " ".join(names)})
    statements.link()
    return cib


def has_statement(text: str) -> bool:
    """Return whether a line of the text begins like the definition of a resource, a constraint or a property."""
    pattern = re.compile(r"primitive\s+\S+\s+\S|(?:colocation|order)\s+\S+\s+\S+:\s|(?:property|rsc_defaults)\s.*[=\\]")
    return any(pattern.match(_strip_prefix(line[:500]).strip()) for line in _COLOR.sub("", text).split("\n"))


def _strip_prefix(line: str) -> str:
    return line[match.end() :] if (match := _PREFIX.match(line)) else line


def _split_statements(text: str, configuration: Element) -> Iterator[tuple[list[_Word], str, bool]]:
    """Yield the words of each statement, its text, and whether its quotes are balanced.

    Add an element ``continuation`` for each line that continues a statement without a preceding backslash.
    """
    statements: list[list[tuple[int, str]]] = []
    is_continued = False
    for number, line in enumerate(re.split(r"\r\n?|\n", _COLOR.sub("", text.lstrip("\ufeff"))), 1):
        line = line.rstrip() if is_continued else _strip_prefix(line).rstrip()
        first = next(iter(line.split(maxsplit=1)), "")
        if not first or (first.startswith("#") and not (is_continued and re.match(r"#(uname|id|kind)\b", first))):
            is_continued = is_continued and bool(first)
            continue
        # No statement begins with these words, so they continue the previous one even if its backslash was lost.
        if not is_continued and not (statements and (first in _CLAUSES or first == "rule" or "=" in first)):
            statements.append([])
        elif not is_continued:
            configuration.add("continuation", number)
        is_continued = line.endswith("\\")
        statements[-1].append((number, line[:-1] if is_continued else line + " "))
    for parts in statements:
        source = "".join(part for _, part in parts)
        words, is_balanced, index, end = [], True, 0, len(parts[0][1])
        for match in _WORD.finditer(source):
            while match.start() >= end:
                index += 1
                end += len(parts[index][1])
            words.append(_Word(_QUOTED.sub(_unquote, match[0]), parts[index][0]))
            if match[0] in ("'", '"', "\\"):
                is_balanced = False
        if words:
            yield words, source, is_balanced


def _unquote(match: re.Match[str]) -> str:
    return re.sub(r'\\(["\\])', r"\1", match[2]) if match[2] is not None else match[1] or match[3] or ""


class _Cursor:
    """The words of one statement that have not been read yet."""

    def __init__(self, words: list[_Word]) -> None:
        self._words = words[::-1]
        self.line = words[0].line
        """The line of the word that was read last."""

    def __bool__(self) -> bool:
        return bool(self._words)

    def peek(self, ahead: int = 0) -> str:
        return self._words[-1 - ahead].text if ahead < len(self._words) else ""

    def take(self) -> str:
        if not self._words:
            raise _InvalidStatement
        text, self.line = self._words.pop()
        return text

    def take_id(self) -> str:
        if not re.fullmatch(r"[\w.:-]+", self.peek()):
            raise _InvalidStatement
        return self.take()

    def take_options(self, *names: str) -> dict[str, str]:
        """Read the following words of the form ``name=value`` or ``$name=value`` that have one of the names."""
        options = {}
        while (parts := self.peek().removeprefix("$").partition("="))[1] and parts[0] in names:
            options[parts[0]] = parts[2]
            self.take()
        return options

    def take_label(self) -> str:
        """Read a word that ends in a colon, such as a score, and return it without the colon. Return "" otherwise."""
        if self.peek(1) == ":" and parse_score(self.peek()) is not None:
            return (self.take() + self.take())[:-1]
        return self.take()[:-1] if self.peek().endswith(":") and "=" not in self.peek() else ""

    def split_brackets(self) -> None:
        """Make each bracket of a resource set a word of its own."""
        self._words = [
            _Word(part, word.line)
            for word in self._words
            for part in reversed([word.text] if word.text[:1] == "/" else re.split(r"([][(){}])", word.text))
            if part
        ]


class _Statements:
    """Adds the elements of each statement to the sections of a configuration."""

    def __init__(self, configuration: Element) -> None:
        self._configuration = configuration
        self._sections: dict[str, Element] = {}
        self._members: dict[Element, list[_Word]] = {}
        self._properties: dict[tuple[str, str], Element] = {}
        self._monitors: list[tuple[str, Element]] = []

    def add(self, words: list[_Word]) -> None:
        cursor = _Cursor(words)
        keyword = cursor.take()
        if keyword == "erase" and self._sections:
            raise _InvalidStatement
        if keyword in _SESSION_COMMANDS or (keyword == "cib" and cursor.peek() in ("new", "use", "commit")):
            return
        if keyword not in _PARSERS:
            raise _InvalidStatement
        section, tag, parse = _PARSERS[keyword]
        element = Element(tag, cursor.line)
        members = parse(cursor, element)
        if cursor:
            raise _InvalidStatement
        if keyword in _DEFAULT_SET_IDS and not element.find_all("rule"):
            self._replace_earlier_values(keyword, element)
        if members:
            self._members[element] = members
        if keyword == "monitor":
            self._monitors.append((element.attributes.pop("rsc"), element))
        else:
            self._section(section).children.append(element)

    def _replace_earlier_values(self, keyword: str, pairs: Element) -> None:
        """Let a statement update the set that an earlier one has created, as scripts do to enable fencing last."""
        for pair in pairs.children:
            key = pairs.get("id", _DEFAULT_SET_IDS[keyword]), pair.get("name") or pair.get("id-ref")
            earlier = self._properties.setdefault(key, pair)
            earlier.attributes.update(pair.attributes)
            earlier.line, pair.attributes = pair.line, earlier.attributes

    def add_xml(self, source: str, line: int) -> None:
        element = parse_xml(source.strip().removeprefix("xml"), line)
        section = next((section for section, tag, _ in _PARSERS.values() if tag == element.tag), "")
        if element.tag in ("meta_attributes", "op") or not section:
            self._configuration.children.append(element)
        else:
            self._section(section).children.append(element)

    def link(self) -> None:
        """Move each resource into the group or clone that names it, and each ``monitor`` into its resource."""
        resources = self._section("resources")
        by_id = {element.get("id"): element for element in resources.children}
        for name, operation in self._monitors:
            if name in by_id:
                by_id[name].add("operations", operation.line).children.append(operation)
            else:
                self._configuration.add("unreadable", operation.line, {"keyword": "monitor", "names": name})
        moved: set[Element] = set()
        for parent, words in self._members.items():
            for name, line in words:
                child = by_id.get(name)
                allowed = ("primitive",) if parent.tag == "group" else ("primitive", "group")
                if child is None or child in moved or child.tag not in allowed:
                    parent.add("undefined", line, {"id": name})
                else:
                    parent.children.append(child)
                    moved.add(child)
        resources.children = [element for element in resources.children if element not in moved]

    def _section(self, tag: str) -> Element:
        if not tag:
            return self._configuration
        if tag not in self._sections:
            self._sections[tag] = self._configuration.add(tag, 0)
        return self._sections[tag]


def _parse_pairs(cursor: _Cursor, element: Element) -> None:
    """Read one set of name-value pairs, with its optional id, score and rules."""
    element.attributes |= cursor.take_options("id-ref") or (
        cursor.take_options("id") if cursor.peek().startswith("$") else {}
    )
    while label := cursor.take_label():
        element.attributes["id" if parse_score(label) is None else "score"] = label
    while cursor.peek() == "rule":
        _parse_rule(cursor, element)
    while cursor and cursor.peek() not in _CLAUSES:
        word = cursor.take()
        if word.startswith("@"):
            reference, _, name = word[1:].partition(":")
            element.add("nvpair", cursor.line, {"id-ref": reference, **({"name": name} if name else {})})
            continue
        # crmsh also accepts a name alone, but such a word is more often the rest of an unquoted password.
        match = re.fullmatch(r"(?:\$([\w.-]+):)?([\w.#:/-]+)=(.*)", word, re.DOTALL)
        if match is None:
            raise _InvalidStatement
        element.add("nvpair", cursor.line, {"id": match[1] or "", "name": match[2], "value": match[3]})


def _parse_clauses(cursor: _Cursor, element: Element) -> None:
    element.attributes |= cursor.take_options("description")
    if "=" in cursor.peek():
        _parse_pairs(cursor, element.add("instance_attributes", cursor.line))
    while cursor:
        clause = cursor.take()
        if clause in _SETS:
            _parse_pairs(cursor, element.add(_SETS[clause], cursor.line))
        elif clause == "operations":
            element.add("operations", cursor.line, cursor.take_options("id", "id-ref"))
        elif clause == "op":
            operations = element.find_all("operations") or [element.add("operations", cursor.line)]
            _parse_operation(cursor, operations[-1].add("op", cursor.line, {"name": cursor.take_id()}))
        else:
            raise _InvalidStatement


def _parse_operation(cursor: _Cursor, operation: Element) -> None:
    pairs = operation.add("instance_attributes", cursor.line)
    _parse_pairs(cursor, pairs)
    for pair in pairs.find_all("nvpair"):
        if pair.get("name") in _OPERATION_ATTRIBUTES:
            operation.attributes[pair.get("name")] = pair.get("value")
            pairs.children.remove(pair)
    while cursor.peek() in ("op_params", "op_meta"):
        _parse_pairs(cursor, operation.add(_SETS[cursor.take()], cursor.line))


def _parse_node(cursor: _Cursor, node: Element) -> None:
    identifier = cursor.take_options("id").get("id") or cursor.take_label()
    name, _, kind = cursor.take_id().partition(":")
    node.attributes = {"id": identifier or name, "uname": name, "type": kind}
    _parse_clauses(cursor, node)


def _parse_primitive(cursor: _Cursor, primitive: Element) -> None:
    primitive.attributes["id"] = cursor.take_id()
    agent = cursor.take()
    parts = agent.split(":", 2 if agent.startswith("ocf:") else 1)
    if agent in _CLAUSES or "=" in agent:
        raise _InvalidStatement
    if agent.startswith("@"):
        primitive.attributes["template"] = agent[1:]
    elif len(parts) == 1 or parts[0] == "ocf":
        # crmsh omits the provider if it is heartbeat, and looks it up if heartbeat has no such agent.
        default = "pacemaker" if parts[-1] in ("ping", "controld", "remote") else "heartbeat"
        provider = parts[1] if len(parts) == 3 else default
        primitive.attributes |= {"class": "ocf", "provider": provider, "type": parts[-1]}
    else:
        primitive.attributes |= {"class": parts[0], "type": parts[1]}
    _parse_clauses(cursor, primitive)


def _parse_container(cursor: _Cursor, container: Element) -> list[_Word]:
    container.attributes["id"] = cursor.take_id()
    members = []
    while cursor and cursor.peek() not in _CLAUSES and "=" not in cursor.peek():
        members.append(_Word(cursor.take_id(), cursor.line))
    if not members or (container.tag != "group" and len(members) > 1):
        raise _InvalidStatement
    _parse_clauses(cursor, container)
    return members


def _parse_monitor(cursor: _Cursor, operation: Element) -> None:
    resource, _, role = cursor.take().partition(":")
    interval, _, timeout = cursor.take().partition(":")
    values = {"rsc": resource, "name": "monitor", "role": role, "interval": interval, "timeout": timeout}
    operation.attributes = {name: value for name, value in values.items() if value or name == "rsc"}


def _parse_rule(cursor: _Cursor, parent: Element) -> None:
    cursor.take()
    rule = parent.add("rule", cursor.line, cursor.take_options("id", "id-ref", "role"))
    if "id-ref" in rule.attributes:
        return
    score = _score(cursor.take_label() or "inf")
    rule.attributes["score-attribute" if parse_score(score) is None else "score"] = score
    _parse_expression(cursor, rule)
    while cursor.peek().lower() in ("and", "or"):
        operator = cursor.take().lower()
        if rule.attributes.setdefault("boolean-op", operator) != operator:
            raise _InvalidStatement
        _parse_expression(cursor, rule)


def _parse_expression(cursor: _Cursor, rule: Element) -> None:
    first = cursor.take()
    if first in ("defined", "not_defined"):
        rule.add("expression", cursor.line, {"operation": first, "attribute": cursor.take()})
    elif first == "date":
        operation = cursor.take()
        rule.add("date_expression", cursor.line, {"operation": operation})
        if operation in ("lt", "gt"):
            cursor.take()
        cursor.take_options("start", "end", "hours", "monthdays", "weekdays", "yeardays", "months", "weeks", "years",
                            "weekyears", "moon", "days", "minutes", "seconds")  # fmt: skip
    else:
        kind, _, operation = cursor.take().lower().rpartition(":")
        if operation not in ("eq", "ne", "lt", "gt", "lte", "gte"):
            raise _InvalidStatement
        values = {"attribute": first, "operation": operation, "value": cursor.take(), "type": kind}
        rule.add("expression", cursor.line, values)


def _score(text: str) -> str:
    return {"mandatory": "INFINITY", "advisory": "0"}.get(text.lower(), text)


def _parse_location(cursor: _Cursor, location: Element) -> None:
    location.attributes["id"] = cursor.take_id()
    if cursor.peek().startswith("{"):
        cursor.split_brackets()
        cursor.take()
        _parse_sets(cursor, location, "role")
        cursor.take()
    elif re.fullmatch(r"/.+/", cursor.peek()):
        location.attributes["rsc-pattern"] = cursor.take()[1:-1]
    else:
        location.attributes["rsc"], _, role = cursor.take_id().partition(":")
        location.attributes |= {"role": role} if role else {}
    location.attributes |= cursor.take_options("role", "resource-discovery")
    if cursor.peek() != "rule":
        location.attributes |= {"score": _score(cursor.take_label()), "node": cursor.take_id()}
        location.attributes |= cursor.take_options("role", "resource-discovery")
    while cursor.peek() == "rule":
        _parse_rule(cursor, location)


def _parse_sets(cursor: _Cursor, constraint: Element, qualifier: str) -> bool:
    """Read resources into ``resource_set`` elements, and return whether any were in brackets.

    ``qualifier`` is the attribute that the suffix of a resource sets. A new set begins wherever the suffix changes.
    """
    has_brackets, bracket, options = False, "", {}
    current: Element | None = None
    first_in_bracket = 0
    while cursor and cursor.peek() != "}" and (bracket or "=" not in cursor.peek()):
        word = cursor.take()
        if word in ("(", "[") and not bracket:
            has_brackets, bracket, current, first_in_bracket = True, word, None, len(constraint.children)
            options = {"sequential": "false", **({"require-all": "false"} if word == "[" else {})}
        elif bracket + word in ("()", "[]"):
            for resource_set in constraint.children[first_in_bracket:]:
                resource_set.attributes |= options
            bracket, current = "", None
        elif word in _BRACKETS:
            raise _InvalidStatement
        elif "=" in word:
            name, _, options[name] = word.partition("=")
        else:
            name, _, suffix = word.partition(":")
            if suffix and suffix not in _ACTIONS and parse_role(suffix.upper()) == suffix.upper():
                raise _InvalidStatement
            if current is None or current.get(qualifier) != suffix:
                current = constraint.add("resource_set", cursor.line, {qualifier: suffix} if suffix else {})
            current.add("resource_ref", cursor.line, {"id": name})
    if bracket or not constraint.children:
        raise _InvalidStatement
    return has_brackets


def _parse_relation(cursor: _Cursor, constraint: Element) -> None:
    is_order = constraint.tag == "rsc_order"
    constraint.attributes["id"] = cursor.take_id()
    label = cursor.take_label()
    if is_order and label.capitalize() in ("Mandatory", "Optional", "Serialize"):
        constraint.attributes["kind"] = label.capitalize()
    elif label or not is_order:
        if parse_score(_score(label)) is None:
            raise _InvalidStatement
        constraint.attributes["score"] = _score(label)
    cursor.split_brackets()
    qualifier = "action" if is_order else "role"
    has_brackets = _parse_sets(cursor, constraint, qualifier)
    constraint.attributes |= cursor.take_options("symmetrical", "node-attribute", "influence", "require-all")
    for name, value in cursor.take_options("sequential").items():
        for resource_set in constraint.children:
            resource_set.attributes.setdefault(name, value)
    constraint.attributes |= cursor.take_options("symmetrical")
    references = [(item, reference) for item in constraint.children for reference in item.children]
    if len(references) == 2 and not has_brackets:
        names = ("first", "then") if is_order else ("rsc", "with-rsc")
        for name, (resource_set, reference) in zip(names, references, strict=True):
            constraint.attributes[name] = reference.get("id")
            if resource_set.get(qualifier):
                constraint.attributes[f"{name}-{qualifier}"] = resource_set.get(qualifier)
        constraint.children = []


def _parse_ticket(cursor: _Cursor, constraint: Element) -> None:
    constraint.attributes = {"id": cursor.take_id(), "ticket": cursor.take_label()}
    cursor.split_brackets()
    _parse_sets(cursor, constraint, "role")
    cursor.take_options("loss-policy")


def _parse_topology(cursor: _Cursor, topology: Element) -> None:
    target, index = {"target-pattern": ".*"}, 0
    while cursor:
        word = cursor.take()
        if word.startswith("pattern:"):
            target, index = {"target-pattern": word.removeprefix("pattern:")}, 0
        elif word.startswith("attr:"):
            name, _, value = word.removeprefix("attr:").partition("=")
            target, index = {"target-attribute": name, "target-value": value}, 0
        elif word.endswith(":"):
            target, index = {"target": word[:-1]}, 0
        else:
            index += 1
            topology.add("fencing-level", cursor.line, {**target, "index": str(index), "devices": word})


def _parse_tag(cursor: _Cursor, tag: Element) -> None:
    tag.attributes["id"] = cursor.take_id().removesuffix(":")
    while cursor:
        tag.add("obj_ref", cursor.line, {"id": cursor.take_id()})


def _parse_id_only(cursor: _Cursor, element: Element) -> None:
    element.attributes["id"] = cursor.take_id()
    while cursor:
        cursor.take()


_PARSERS: dict[str, tuple[str, str, Callable[[_Cursor, Element], list[_Word] | None]]] = {
    "node": ("nodes", "node", _parse_node),
    "primitive": ("resources", "primitive", _parse_primitive),
    "rsc_template": ("resources", "template", _parse_primitive),
    "group": ("resources", "group", _parse_container),
    "clone": ("resources", "clone", _parse_container),
    "ms": ("resources", "master", _parse_container),
    "master": ("resources", "master", _parse_container),
    "bundle": ("resources", "bundle", _parse_id_only),
    "monitor": ("", "op", _parse_monitor),
    "location": ("constraints", "rsc_location", _parse_location),
    "colocation": ("constraints", "rsc_colocation", _parse_relation),
    "collocation": ("constraints", "rsc_colocation", _parse_relation),
    "order": ("constraints", "rsc_order", _parse_relation),
    "rsc_ticket": ("constraints", "rsc_ticket", _parse_ticket),
    "property": ("crm_config", "cluster_property_set", _parse_pairs),
    "rsc_defaults": ("rsc_defaults", "meta_attributes", _parse_pairs),
    "op_defaults": ("op_defaults", "meta_attributes", _parse_pairs),
    "fencing_topology": ("", "fencing-topology", _parse_topology),
    "tag": ("tags", "tag", _parse_tag),
    "alert": ("alerts", "alert", _parse_id_only),
    "role": ("acls", "acl_role", _parse_id_only),
    "user": ("acls", "acl_target", _parse_id_only),
    "acl_target": ("acls", "acl_target", _parse_id_only),
    "acl_group": ("acls", "acl_group", _parse_id_only),
}
"""For each keyword, the section and the tag of its element, and the function that fills the element."""
KEYWORDS = frozenset({*_PARSERS, "xml"})
