"""The metadata of a resource agent, and the parser for the output of its ``meta-data`` action.

The parser is lenient, because few agents conform to the schema of the specification exactly.
"""

import re
import textwrap
from dataclasses import dataclass
from xml.etree import ElementTree

from hasys.model.coded_messages import msg
from hasys.model.errors import Refused

_INTERVAL = re.compile(r"\s*(\d{1,9}(?:\.\d+)?)\s*([a-z]*)\s*", re.ASCII)
_UNIT_SECONDS = {"": 1, "s": 1, "sec": 1, "ms": 0.001, "msec": 0.001, "m": 60, "min": 60, "h": 3600, "hr": 3600}
_ROLES = {"master": "promoted", "slave": "unpromoted"}
"""The current names of the roles that version 1.0 agents use."""


class AgentError(Refused):
    """An agent is missing or unusable on this node. The message says why, and what to do."""


@dataclass(frozen=True, slots=True)
class Parameter:
    """One instance parameter of an agent."""

    name: str
    type: str = "string"
    """``string``, ``integer``, ``boolean`` or ``select``."""
    default: str = ""
    options: tuple[str, ...] = ()
    """The allowed values of a ``select`` parameter."""
    required: bool = False
    reloadable: bool = False
    unique_group: str = ""
    """The name of a set of parameters whose combined values should differ between all instances of the agent."""
    deprecated: bool = False
    replaced_with: tuple[str, ...] = ()
    summary: str = ""
    description: str = ""


@dataclass(frozen=True, slots=True)
class Action:
    """One action that an agent advertises. The times are in seconds, and 0 if the agent gives none."""

    name: str
    timeout: float = 0.0
    interval: float = 0.0
    depth: int = 0
    role: str = ""
    """``promoted``, ``unpromoted``, or "" for any role."""


@dataclass(frozen=True, slots=True)
class Metadata:
    """The description that an agent gives of itself."""

    name: str
    parameters: tuple[Parameter, ...] = ()
    actions: tuple[Action, ...] = ()
    summary: str = ""
    description: str = ""
    undeclared: frozenset[str] = frozenset()
    """The names of further parameters that the agent's source code reads."""

    @property
    def is_promotable(self) -> bool:
        return self.supports("promote") and self.supports("demote")

    def parameter(self, name: str) -> Parameter | None:
        return next((parameter for parameter in self.parameters if parameter.name == name), None)

    def supports(self, action: str) -> bool:
        return any(advertised.name == action for advertised in self.actions)

    def action(self, name: str, *, role: str = "", depth: int = 0) -> Action | None:
        """Return the entry for an action that fits the role best, and then has the greatest depth up to ``depth``."""

        def rank(action: Action) -> tuple[bool, bool, bool, int]:
            return action.role == role, action.role != "promoted", action.depth <= depth, -abs(action.depth - depth)

        return max((action for action in self.actions if action.name == name), key=rank, default=None)


def parse_metadata(text: str | bytes) -> Metadata:
    """Parse the output of the ``meta-data`` action. Raise :class:`AgentError` if it is not usable."""
    try:
        root = ElementTree.fromstring(text.lstrip())  # noqa: S314 - The author of the agent runs code as root anyway.
    except (ElementTree.ParseError, LookupError, ValueError) as error:
        raise AgentError(
            msg("ocf.metadata_not_xml", "its metadata is not valid XML ({output})", output=error)
        ) from None
    if root.tag != "resource-agent":
        raise AgentError(msg("ocf.metadata_wrong_root", "its metadata has no resource-agent element"))
    version = (root.findtext("version") or "").strip() or "1.0"
    # Some agents give their own version here, such as 0.1, so only a later major version is an error.
    if re.match(r"([2-9]|[1-9]\d+)\.", version):
        raise AgentError(msg("ocf.api_version", t"it requires version {version} of the OCF API, and hasys has 1.1"))
    parameters = {element.get("name", ""): element for element in root.iterfind("parameters/parameter")}
    return Metadata(
        name=root.get("name", ""),
        parameters=tuple(_parse_parameter(element) for name, element in parameters.items() if name),
        actions=tuple(map(_parse_action, root.iterfind("actions/action"))),
        summary=" ".join(_english_text(root, "shortdesc").split()),
        description=_english_text(root, "longdesc"),
    )


def parse_interval(text: str) -> float:
    """Return the seconds of a time such as ``20``, ``20s`` or ``2min``, or 0 if the text is not a time."""
    match = _INTERVAL.fullmatch(text.lower())
    return float(match[1]) * _UNIT_SECONDS.get(match[2], 0) if match else 0.0


def _parse_parameter(element: ElementTree.Element) -> Parameter:
    content = element.find("content")
    attributes = content.attrib if content is not None else {}
    summary = " ".join(_english_text(element, "shortdesc").split())
    return Parameter(
        name=element.attrib["name"],
        type=attributes.get("type", "string"),
        default=attributes.get("default", ""),
        options=tuple(option.get("value", "") for option in element.iterfind("content/option")),
        required=_is_set(element, "required"),
        reloadable=_is_set(element, "reloadable"),
        # The older attribute "unique" is ignored, as the specification allows, because agents commonly misuse it.
        unique_group=element.get("unique-group", ""),
        deprecated=element.find("deprecated") is not None or _is_set(element, "deprecated"),
        replaced_with=tuple(other.get("name", "") for other in element.iterfind("deprecated/replaced-with")),
        summary=summary,
        description=_english_text(element, "longdesc"),
    )


def _parse_action(element: ElementTree.Element) -> Action:
    role, depth = element.get("role", "").lower(), element.get("depth", "")
    return Action(
        name=element.get("name", ""),
        timeout=parse_interval(element.get("timeout", "")),
        interval=parse_interval(element.get("interval", "")),
        depth=int(depth) if re.fullmatch(r"[0-9]{1,4}", depth) else 0,
        role="" if role == "started" else _ROLES.get(role, role),
    )


def _is_set(element: ElementTree.Element, attribute: str) -> bool:
    return element.get(attribute, "").lower() in ("1", "true", "yes")


def _english_text(parent: ElementTree.Element, tag: str) -> str:
    """Return the text of the English child with this tag, or else of the first one."""
    children = sorted(parent.iterfind(tag), key=lambda child: not child.get("lang", "en").startswith("en"))
    return textwrap.dedent("".join(children[0].itertext())).strip() if children else ""
