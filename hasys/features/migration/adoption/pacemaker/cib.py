"""Read Pacemaker's cluster information base (CIB), the output of crm_mon and transition graphs. There is no I/O."""

import copy
import hashlib
import xml.etree.ElementTree as ElementTree
from dataclasses import dataclass
from xml.etree.ElementTree import Element

from hasys.model.coded_messages import msg
from hasys.model.errors import Refused

MAINTENANCE = "maintenance-mode"
MARKER = "hasys-adoption"
"""The ID of a property set that is in the CIB for as long as the maintenance mode is that of an adoption."""

_MAIN_SET = "cib-bootstrap-options"
"""The property set that overrides all others."""
_PROPERTY_SETS = "configuration/crm_config/cluster_property_set"
_VOLATILE_PROPERTIES = (MAINTENANCE, MARKER, "dc-version", "last-lrm-refresh")


def parse_xml(text: str | bytes) -> Element:
    """Parse a document that Pacemaker wrote. Raise ``Refused`` if it is malformed."""
    try:
        return ElementTree.fromstring(text)  # noqa: S314  # The source is the local Pacemaker.
    except ElementTree.ParseError as error:
        raise Refused(msg("pacemaker_adoption.bad_xml", "Pacemaker's XML is invalid: {cause}", cause=error)) from None


def is_true(value: str | None) -> bool:
    return (value or "").lower() in ("true", "yes", "on", "y", "1")


class Cib:
    """One version of the CIB."""

    def __init__(self, text: str | bytes) -> None:
        self.root = parse_xml(text)

    def to_xml(self) -> str:
        return ElementTree.tostring(self.root, encoding="unicode")

    def find_property(self, name: str) -> Element | None:
        """Return the ``nvpair`` that defines a cluster property, or None."""
        sets = sorted(self.root.iterfind(_PROPERTY_SETS), key=lambda element: element.get("id") != _MAIN_SET)
        return next((pair for element in sets for pair in element.iterfind(f"nvpair[@name='{name}']")), None)

    def get_property(self, name: str) -> str:
        pair = self.find_property(name)
        return "" if pair is None else pair.get("value", "")

    @property
    def has_marker(self) -> bool:
        return self.find_property(MARKER) is not None

    @property
    def is_in_maintenance(self) -> bool:
        return is_true(self.get_property(MAINTENANCE))

    @property
    def has_conditional_maintenance(self) -> bool:
        """Whether a rule or a second definition could override a change of the maintenance mode."""
        sets = [s for s in self.root.iterfind(_PROPERTY_SETS) if s.find(f"nvpair[@name='{MAINTENANCE}']") is not None]
        return len(sets) > 1 or any(element.find("rule") is not None for element in sets)

    @property
    def has_fencing(self) -> bool:
        return is_true(self.get_property("stonith-enabled") or "true")

    def find_drbd_resources(self) -> list[str]:
        """Return the primitives that control DRBD or use one of its devices."""
        return [
            primitive.attrib["id"]
            for primitive in self.root.iterfind("configuration/resources//primitive")
            if primitive.get("type", "").startswith("drbd")
            or any("/dev/drbd" in pair.get("value", "") for pair in primitive.iterfind("instance_attributes/nvpair"))
        ]

    def render_pause(self) -> str:
        """Return the change to ``crm_config`` that turns the maintenance mode on and adds the marker, atomically."""
        set_id, pair_id = _MAIN_SET, f"{_MAIN_SET}-{MAINTENANCE}"
        for element in self.root.iterfind(_PROPERTY_SETS):
            if (pair := element.find(f"nvpair[@name='{MAINTENANCE}']")) is not None:
                set_id, pair_id = element.attrib["id"], pair.attrib["id"]
        change = Element("crm_config")
        for outer, inner, name in ((set_id, pair_id, MAINTENANCE), (MARKER, f"{MARKER}-active", MARKER)):
            element = ElementTree.SubElement(change, "cluster_property_set", id=outer)
            ElementTree.SubElement(element, "nvpair", id=inner, name=name, value="true")
        return ElementTree.tostring(change, encoding="unicode")

    def without_maintenance(self) -> Cib:
        """Return a copy in which the maintenance mode is off."""
        result = copy.deepcopy(self)
        if (pair := result.find_property(MAINTENANCE)) is not None:
            pair.set("value", "false")
        return result

    def digest(self) -> str:
        """Return a hash of what the user has configured. The maintenance mode does not affect it."""
        items = [
            (element.tag, sorted(element.attrib.items()), 0 if element.tag == "crm_config" else len(element))
            for element in self.root.iterfind("configuration//*")
            if element.tag != "cluster_property_set" and element.get("name") not in _VOLATILE_PROPERTIES
        ]
        return hashlib.sha256(repr(items).encode()).hexdigest()[:32]

    def rule_attributes(self) -> dict[str, dict[str, str]]:
        """Return, for each node, the transient attributes that a constraint refers to, such as ``pingd``."""
        rules = self.root.iterfind("configuration/constraints//*")
        names = {element.get(key) for element in rules for key in ("attribute", "score-attribute", "node-attribute")}
        return {
            node.attrib["uname"]: {
                pair.attrib["name"]: pair.get("value", "")
                for pair in node.iterfind("transient_attributes//nvpair[@name]")
                if pair.attrib["name"] in names
            }
            for node in self.root.iterfind("status/node_state[@uname]")
        }


@dataclass(frozen=True, slots=True)
class NodeStatus:
    name: str
    is_online: bool
    is_remote: bool
    is_in_maintenance: bool


@dataclass(frozen=True, slots=True)
class ResourceStatus:
    """The status of a primitive, or of one instance of a cloned primitive."""

    id: str
    agent: str
    nodes: tuple[str, ...]
    """The nodes on which the resource is active."""
    has_failed: bool
    is_managed: bool


class ClusterStatus:
    """The output of ``crm_mon --output-as=xml``."""

    def __init__(self, text: str) -> None:
        root = parse_xml(text)
        dc = root.find("summary/current_dc")
        self.coordinator = "" if dc is None else dc.get("name", "")
        """The name of the designated controller (DC), or "" during an election."""
        self.has_quorum = dc is not None and is_true(dc.get("with_quorum"))
        self.nodes = {
            node.attrib["name"]: NodeStatus(
                node.attrib["name"],
                # A pending node runs Corosync, but its Pacemaker is stopped or has not joined yet.
                is_online=is_true(node.get("online")) and not any(is_true(node.get(k)) for k in ("unclean", "pending")),
                is_remote=node.get("type") == "remote",
                is_in_maintenance=is_true(node.get("maintenance")),
            )
            for node in root.iterfind("nodes/node")
        }
        self.resources = [
            ResourceStatus(
                element.attrib["id"].partition(":")[0],
                element.get("resource_agent", "").replace("::", ":"),
                tuple(node.attrib["name"] for node in element.iterfind("node")),
                has_failed=is_true(element.get("failed")),
                is_managed=is_true(element.get("managed")),
            )
            for element in root.iterfind("resources//resource")
        ]

    def nodes_of(self, resource: str) -> list[str]:
        """Return the nodes on which a resource is active."""
        return sorted(node for status in self.resources if status.id == resource for node in status.nodes)


@dataclass(frozen=True, slots=True)
class Action:
    """An action that the scheduler has planned. ``resource`` is empty if a node is to be fenced."""

    operation: str
    resource: str
    node: str


def parse_actions(graph: str) -> list[Action]:
    """Return the resource and fencing actions of a transition graph."""
    root = parse_xml(graph)
    return [
        Action(
            element.get("operation", ""),
            "".join(primitive.get("id", "") for primitive in element.iterfind("primitive")).partition(":")[0],
            element.get("on_node", ""),
        )
        for element in root.iterfind("synapse/action_set/*")
        if element.tag == "rsc_op" or element.get("operation") == "stonith"
    ]
