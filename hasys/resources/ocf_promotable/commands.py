"""The Pacemaker commands that resource agents call, as functions of the shared state of one resource.

The output and the exit statuses are those of Pacemaker 2.1, because agents parse them. They are not translated.
"""

import getopt
import re
from collections.abc import Callable, Collection, MutableMapping, Sequence
from dataclasses import dataclass
from enum import Enum, auto
from itertools import pairwise
from xml.sax.saxutils import quoteattr

from hasys.api.schema.promotion import SCORE_ATTRIBUTE, record_of
from hasys.v1 import objects_pb2 as pb

VERSION, FEATURE_SET = "2.1.5", "3.16.2"
"""The version of Pacemaker whose commands these imitate. Agents choose their options by it."""
UNSUPPORTED, NOT_CONNECTED, NO_SUCH_OBJECT = 64, 102, 105


@dataclass(frozen=True, slots=True)
class Response:
    status: int = 0
    output: str = ""
    error: str = ""


class Scope(Enum):
    """The places where an attribute can be. The values are Pacemaker's names."""

    REBOOT = "status"
    FOREVER = "nodes"
    CLUSTER = "crm_config"


class Mode(Enum):
    """The effect that the commands of an action have."""

    NORMAL = auto()
    READ_ONLY = auto()
    """Changes succeed and are discarded, because the instance is not part of the cluster."""
    BALLOT = auto()
    """No node appears to have a score, and new scores are discarded.

    An agent that elects the primary then publishes its position, and decides nothing from incomplete positions.
    """


class UnsupportedCall(Exception):
    """The command or one of its options is not implemented."""


@dataclass(slots=True)
class Call:
    """One execution of a command. It changes ``state``, which is a copy that the caller then stores."""

    state: pb.Promotion
    instance: str
    """The value of ``OCF_RESOURCE_INSTANCE``."""
    agent: str
    node: str
    nodes: Sequence[str]
    lost_nodes: Collection[str] = ()
    mode: Mode = Mode.NORMAL
    written: tuple[str, str] | None = None
    """The name and the value of the node attribute that the command has set, unless that is a score."""

    def execute(self, argv: Sequence[str]) -> Response:
        """Run a command line."""
        try:
            return COMMANDS.get(argv[0], _refuse)(self, list(argv[1:]))
        except (UnsupportedCall, getopt.GetoptError) as error:
            detail = f" ({error})" if str(error) else ""
            return Response(UNSUPPORTED, error=f"hasys does not support this call{detail}")

    def find_node(self, name: str) -> str:
        """Return the node of the group with this name, or "" if there is none. An empty name means the local node."""
        return next((node for node in self.nodes if node == name.lower()), "") if name else self.node

    def get(self, scope: Scope, node: str, name: str) -> str | None:
        name = self._stored_name(scope, name)
        is_unpromoted = self.node != self.state.primary or not self.state.epoch
        if name == SCORE_ATTRIBUTE and node != self.node and is_unpromoted:
            self.state.elects = True
        is_hidden = name == SCORE_ATTRIBUTE and self.mode is Mode.BALLOT
        if is_hidden or (scope is not Scope.CLUSTER and node not in self.state.instances):
            return None
        return self._table(scope, node).get(name)

    def set(self, scope: Scope, node: str, name: str, value: str | None) -> None:
        """Set an attribute, or delete it if ``value`` is None."""
        name = self._stored_name(scope, name)
        if name == SCORE_ATTRIBUTE and self.mode is Mode.BALLOT:
            return
        if value is None:
            if scope is Scope.CLUSTER or node in self.state.instances:
                self._table(scope, node).pop(name, None)
            return
        self._table(scope, node)[name] = value
        if name == SCORE_ATTRIBUTE:
            self.state.uses_scores = True
        elif scope is not Scope.CLUSTER:
            self.written = name, value

    def _stored_name(self, scope: Scope, name: str) -> str:
        is_score = scope is not Scope.CLUSTER and re.fullmatch(rf"master-{re.escape(self.instance)}(:\d+)?", name)
        return SCORE_ATTRIBUTE if is_score else name

    def _table(self, scope: Scope, node: str) -> MutableMapping[str, str]:
        if scope is Scope.CLUSTER:
            return self.state.properties
        instance = self.state.instances[node]
        return instance.reboot_attributes if scope is Scope.REBOOT else instance.forever_attributes

    def role_on(self, node: str) -> str:
        """Return the role of the instance on a node, or "" if it does not run."""
        if node in self.lost_nodes or node not in self.state.instances or not self.state.instances[node].running:
            return ""
        return "Promoted" if node == self.state.primary and record_of(self.state).is_serving else "Unpromoted"


def _parse(arguments: list[str], *options: str) -> dict[str, str]:
    """Return the given options by their first name. Each of ``options`` lists synonyms, and ends in = for a value."""
    short, long, canonical = "", [], {}
    for option in options:
        names, has_value = option.rstrip("=").split(), option.endswith("=")
        for name in names:
            canonical[("-" if len(name) == 1 else "--") + name] = names[0]
            if len(name) == 1:
                short += name + ":" * has_value
            else:
                long.append(name + "=" * has_value)
    pairs, rest = getopt.gnu_getopt(arguments, short, long)
    if rest:
        raise UnsupportedCall("unexpected argument")
    return {canonical[name]: value for name, value in pairs}


_ATTRIBUTE_OPTIONS = (
    "query G get-value", "update v attr-value=", "delete D delete-attr", "node N U uname node-uname=", "lifetime l=",
    "quiet q Q", "verbose V", "id i attr-id=",
)  # fmt: skip
_SCOPES = {"reboot": Scope.REBOOT, "forever": Scope.FOREVER} | {scope.value: scope for scope in Scope}


def _crm_attribute(call: Call, arguments: list[str]) -> Response:
    arguments = [re.sub(r"^--promotion=", "--promotion-of=", argument) for argument in arguments]
    for index, (option, value) in enumerate(pairwise(arguments)):
        if option in ("-p", "--promotion") and not value.startswith("-"):  # The name of the resource is optional.
            arguments[index] = "--promotion-of"
    further = "name n attr-name=", "type t=", "set-name s=", "default d=", "promotion p", "promotion-of="
    options = _parse(arguments, *_ATTRIBUTE_OPTIONS, *further)
    if "promotion" in options or "promotion-of" in options:
        name, default_scope = f"master-{options.get('promotion-of') or call.instance}", "reboot"
    else:
        name, default_scope = options.get("name", ""), "nodes" if "node" in options else "crm_config"
    return _access_attribute(call, options, name, options.get("lifetime") or options.get("type") or default_scope)


def _crm_master(call: Call, arguments: list[str]) -> Response:
    options = _parse(arguments, *_ATTRIBUTE_OPTIONS, "resource r=")
    name = f"master-{options.get('resource') or call.instance}"
    return _access_attribute(call, options, name, options.get("lifetime", "forever"))


def _access_attribute(call: Call, options: dict[str, str], name: str, scope_name: str) -> Response:
    scope, node = _SCOPES.get(scope_name), call.find_node(options.get("node", ""))
    if scope is None or not name:
        raise UnsupportedCall("it needs a name, and the type status, nodes or crm_config")
    if not node:
        return Response(NO_SUCH_OBJECT, error=f"Could not map name={options['node']} to a UUID")
    if "update" in options or "delete" in options:
        call.set(scope, node, name, None if "delete" in options else options["update"])
        return Response()
    value = call.get(scope, node, name)
    value = options.get("default") if value is None else value
    line = f"scope={scope.value}  name={name} value={'(null)' if value is None else value}\n"
    if value is None:
        error = "Error performing operation: No such device or address"
        return Response(NO_SUCH_OBJECT, "" if "quiet" in options else line, error)
    return Response(output=f"{value}\n" if "quiet" in options else line)


def _attrd_updater(call: Call, arguments: list[str]) -> Response:
    options = _parse(
        arguments, "name n=", "update U v B update-both=", "delete D", "query Q", "node N=", "all A", "refresh R",
        "private p", "delay d=", "update-delay Y", "set s=", "lifetime l=", "quiet q", "verbose V",
    )  # fmt: skip
    name, node = options.get("name", ""), call.find_node(options.get("node", ""))
    if "refresh" in options or "update-delay" in options:
        return Response()
    if not name:
        raise UnsupportedCall("it needs a name")
    if "update" in options or "delete" in options:
        if node:
            call.set(Scope.REBOOT, node, name, None if "delete" in options else options["update"])
        return Response()
    nodes = call.nodes if "all" in options else filter(None, [node])
    values = {host: value for host in nodes if (value := call.get(Scope.REBOOT, host, name)) is not None}
    if not values:
        return Response(NO_SUCH_OBJECT, error=f"Could not query value of {name}: attribute does not exist")
    return Response(output="".join(f'name="{name}" host="{host}" value="{value}"\n' for host, value in values.items()))


def _crm_node(call: Call, arguments: list[str]) -> Response:
    members = [node for node in call.nodes if node not in call.lost_nodes]
    numbers = {node: number for number, node in enumerate(sorted({*call.nodes, call.node}), 1)}
    outputs = {
        "name": call.node,
        "cluster-id": str(numbers[call.node]),
        "quorum": "1",
        "partition": " ".join(members),
        "list": "\n".join(f"{numbers[node]} {node} {'member' if node in members else 'lost'}" for node in call.nodes),
    }
    options = _parse(arguments, "name n", "cluster-id i", "quorum q", "partition p", "list l")
    if len(options) != 1:
        raise UnsupportedCall
    return Response(output=outputs[options.popitem()[0]] + "\n")


def _crm_resource(call: Call, arguments: list[str]) -> Response:
    options = _parse(arguments, "locate W", "resource r=", "quiet Q q")
    if "locate" not in options:
        raise UnsupportedCall("only --locate is available")
    if options.get("resource", "").partition(":")[0] != call.instance:
        return Response(NO_SUCH_OBJECT, error="Error performing operation: No such device or address")
    lines = [
        node
        if "quiet" in options
        else f"resource {call.instance} is running on: {node}" + " Promoted" * (role == "Promoted")
        for node in call.nodes
        if (role := call.role_on(node))
    ]
    error = "" if lines else f"resource {call.instance} is NOT running"
    return Response(0, "".join(f"{line}\n" for line in lines), error)


def _crm_mon(call: Call, arguments: list[str]) -> Response:
    options = _parse(arguments, "one-shot 1", "as-xml X", "output-as=", "inactive r", "group-by-node n")
    if "as-xml" not in options and options.get("output-as") != "xml":
        raise UnsupportedCall("only XML output is available")
    lines = [f'<pacemaker-result api-version="2.25" request="crm_mon" version="{VERSION}">', "  <nodes>"]
    for node in call.nodes:
        online = str(node not in call.lost_nodes).lower()
        lines.append(f'    <node name="{node}" id="{node}" online="{online}" standby="false" type="member"/>')
    lines += ["  </nodes>", "  <resources>", f'    <clone id={quoteattr(call.instance + "-clone")} multi_state="true">']
    for node in call.nodes:
        if role := call.role_on(node):
            lines += [
                f'      <resource id={quoteattr(call.instance)} resource_agent={quoteattr(call.agent)} role="{role}" '
                'active="true" orphaned="false" blocked="false" managed="true" failed="false" nodes_running_on="1">',
                f'        <node name="{node}" id="{node}" cached="true"/>',
                "      </resource>",
            ]
    lines += ["    </clone>", "  </resources>", '  <status code="0" message="OK"/>', "</pacemaker-result>", ""]
    return Response(output="\n".join(lines))


def _cibadmin(call: Call, arguments: list[str]) -> Response:
    """Print a CIB without content. The agents' library passes it to crm_mon, which ignores it."""
    if arguments not in (["-Q"], ["--query"]):
        raise UnsupportedCall("there is no CIB")
    return Response(output=f'<cib crm_feature_set="{FEATURE_SET}" validate-with="none"/>\n')


def _pacemakerd(call: Call, arguments: list[str]) -> Response:
    """Print the version. Without this command, agents take the host name for the name of the node."""
    if arguments not in (["-$"], ["--version"]):
        raise UnsupportedCall
    return Response(output=f"Pacemaker {VERSION}\n")


def _refuse(call: Call, arguments: list[str]) -> Response:
    raise UnsupportedCall


_REFUSED = (
    "crm", "crm_failcount", "crm_shadow", "crm_simulate", "crm_standby", "crm_ticket", "crm_verify", "crmadmin", "pcs",
    "stonith_admin",
)  # fmt: skip
COMMANDS: dict[str, Callable[[Call, list[str]], Response]] = {
    "attrd_updater": _attrd_updater,
    "cibadmin": _cibadmin,
    "crm_attribute": _crm_attribute,
    "crm_master": _crm_master,
    "crm_mon": _crm_mon,
    "crm_node": _crm_node,
    "crm_resource": _crm_resource,
    "pacemakerd": _pacemakerd,
    **dict.fromkeys(_REFUSED, _refuse),
}
"""The commands that replace those of Pacemaker. The refused ones are listed so that the real ones never run."""
