"""The model of a Pacemaker configuration, with templates, tags, references and resource sets resolved."""

from collections.abc import Iterator
from dataclasses import dataclass, field

from hasys.features.migration.importing.pacemaker.elements import Element
from hasys.features.migration.importing.pacemaker.values import INFINITY, parse_boolean


@dataclass(slots=True)
class Setting:
    """A name-value pair. The importer reports every setting that it has not used."""

    value: str
    line: int
    is_used: bool = False


@dataclass
class Settings:
    """The effective name-value pairs of all sets of one type in an element."""

    pairs: dict[str, Setting] = field(default_factory=dict)
    conditional_lines: list[int] = field(default_factory=list)
    """The lines of the sets that are not in ``pairs``, because they depend on a rule or refer to an unknown id."""

    def use(self, *names: str) -> Setting | None:
        """Mark the settings with these names as used, and return the first that exists."""
        found = [self.pairs[name] for name in names if name in self.pairs]
        for setting in found:
            setting.is_used = True
        return found[0] if found else None

    def value(self, *names: str, default: str = "") -> str:
        return setting.value if (setting := self.use(*names)) else default

    def flag(self, name: str, default: bool) -> bool:
        return parse_boolean(self.value(name), default)

    def unused(self) -> Iterator[tuple[str, Setting]]:
        return ((name, setting) for name, setting in self.pairs.items() if not setting.is_used)


@dataclass
class Operation:
    """An ``op`` of a primitive. Its attributes and its nested sets are merged into ``settings``."""

    name: str
    line: int
    settings: Settings


@dataclass(eq=False)
class Resource:
    """A primitive, group, clone or bundle. The tag ``undefined`` stands for an id that has no definition."""

    id: str
    tag: str
    line: int
    parent: Resource | None = None
    children: list[Resource] = field(default_factory=list)
    agent_class: str = ""
    provider: str = ""
    type: str = ""
    parameters: Settings = field(default_factory=Settings)
    meta: Settings = field(default_factory=Settings)
    operations: list[Operation] = field(default_factory=list)

    @property
    def agent(self) -> str:
        return ":".join(part for part in (self.agent_class, self.provider, self.type) if part)

    def lineage(self) -> list[Resource]:
        """Return this resource, its parent, and so on."""
        return [self, *(self.parent.lineage() if self.parent else ())]

    def leaves(self) -> list[Resource]:
        """Return the primitives of a group or a clone in order, or the resource itself."""
        if self.tag not in ("group", "clone", "master"):
            return [self]
        return [leaf for child in self.children for leaf in child.leaves()]

    @property
    def clone(self) -> Resource | None:
        return next((item for item in self.lineage() if item.tag in ("clone", "master")), None)


@dataclass
class Node:
    name: str
    id: str
    line: int
    attributes: Settings


@dataclass
class Location:
    """A location constraint. It has either ``node`` and ``score``, or ``rules``."""

    id: str
    line: int
    resource: Resource
    role: str
    node: str
    score: int
    rules: list[Element]
    is_exclusive: bool = False
    """Whether the resource may run only on the nodes of such constraints."""


@dataclass(eq=False)
class Relation:
    """A colocation or an order between two resources. The ``dependent`` is placed with or after the ``primary``."""

    id: str
    line: int
    is_order: bool
    dependent: Resource
    primary: Resource
    score: int = INFINITY
    """An optional order has the score 0."""
    dependent_state: str = ""
    """The role in a colocation, or the action in an order."""
    primary_state: str = ""
    is_symmetrical: bool = True
    has_influence: bool = True
    """Whether a failure of the dependent may move the primary."""


@dataclass
class Configuration:
    properties: Settings = field(default_factory=Settings)
    resource_defaults: Settings = field(default_factory=Settings)
    operation_defaults: Settings = field(default_factory=Settings)
    nodes: list[Node] = field(default_factory=list)
    resources: dict[str, Resource] = field(default_factory=dict)
    """Every resource by id, including the members of groups and clones."""
    locations: list[Location] = field(default_factory=list)
    relations: list[Relation] = field(default_factory=list)
    fencing_levels: list[Element] = field(default_factory=list)
    obstacles: dict[Resource, str] = field(default_factory=dict)
    """The reason for each resource whose definition or mandatory constraint does not fit this model."""

    def primitives(self) -> list[Resource]:
        return [leaf for item in self.resources.values() if item.parent is None for leaf in item.leaves()]

    def meta(self, resource: Resource, *names: str) -> Setting | None:
        """Return a meta attribute of a resource, which may be inherited from a parent or from the defaults."""
        found = [item.meta.use(*names) for item in resource.lineage()] + [self.resource_defaults.use(*names)]
        return next((setting for setting in found if setting is not None and setting.value != "#default"), None)

    def meta_value(self, resource: Resource, *names: str, default: str = "") -> str:
        return setting.value if (setting := self.meta(resource, *names)) else default

    def is_promotable(self, clone: Resource) -> bool:
        return parse_boolean(self.meta_value(clone, "promotable"), False) or clone.tag == "master"
