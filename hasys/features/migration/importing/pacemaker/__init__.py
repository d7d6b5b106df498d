"""Import a Pacemaker configuration, given as CIB XML or in the syntax of the crm shell.

Both syntaxes are parsed into one element tree (``elements``, ``crm_syntax``) and read into one model (``reader``).
Each primitive is translated (``members``, ``resources``, ``location``), the constraints combine them into groups
(``plan``, ``groups``), and whatever is left is reported (``leftovers``). See docs/reference/pacemaker.md.
"""

from collections.abc import Mapping, Sequence

from hasys.features.migration.importing.pacemaker.agent_source import (
    AgentReader,
    CommandFinder,
    drop_unread_parameters,
    report_pacemaker_commands,
)
from hasys.features.migration.importing.pacemaker.crm_syntax import has_statement, parse_crm
from hasys.features.migration.importing.pacemaker.elements import parse_xml
from hasys.features.migration.importing.pacemaker.fencing import is_fence_device, write_fencing
from hasys.features.migration.importing.pacemaker.groups import write_groups
from hasys.features.migration.importing.pacemaker.leftovers import report_leftovers
from hasys.features.migration.importing.pacemaker.location import LocationEvaluator, Sensor, is_sensor, read_sensor
from hasys.features.migration.importing.pacemaker.members import (
    Member,
    avoid_standby_nodes,
    build_member,
    check_is_active,
    find_confined_clones,
)
from hasys.features.migration.importing.pacemaker.model import Configuration, Resource
from hasys.features.migration.importing.pacemaker.nodes import resolve_nodes
from hasys.features.migration.importing.pacemaker.plan import plan_groups
from hasys.features.migration.importing.pacemaker.reader import read_configuration
from hasys.features.migration.importing.pacemaker.report import Omission, PacemakerImport, Severity, Target, Unsupported
from hasys.features.migration.importing.pacemaker.shell_input import extract_configuration
from hasys.features.migration.importing.pacemaker.status import ClusterStatus, read_status
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused

__all__ = [
    "MAX_INPUT_BYTES",
    "ClusterStatus",
    "Omission",
    "PacemakerImport",
    "Severity",
    "Target",
    "translate",
]

MAX_INPUT_BYTES = 32 << 20
"""The limit for an input. The status section of a large cluster has several MiB."""


def translate(
    text: str,
    nodes: Sequence[str] = (),
    *,
    renamed: Mapping[str, str] | None = None,
    include_inactive: bool = False,
    read_agent: AgentReader = lambda agent: None,
    find_commands: CommandFinder = lambda agent: (),
) -> PacemakerImport:
    """Translate a configuration in either syntax into manifests.

    ``nodes`` are the names of the nodes in hasys, by default those in the file. ``renamed`` maps names in Pacemaker to
    names in hasys. With ``include_inactive``, stopped and unmanaged resources are imported like the others. With
    ``read_agent``, such as that in ``installed_agents``, the parameters that an agent never reads are left out. With
    ``find_commands``, an agent that calls the commands of Pacemaker is reported.

    Raise ``Refused`` if the input is not a configuration or its nodes are unknown. Anything else that cannot be
    translated is listed in ``omissions``.
    """
    text = extract_configuration(text)
    if not _is_xml(text) and not has_statement(text):
        raise Refused(
            msg(
                "pacemaker_import.unknown_format",
                "expected the output of 'cibadmin --query', 'pcs cluster cib' or 'crm configure show'",
            )
        )
    root = parse_xml(text) if _is_xml(text) else parse_crm(text)
    result = PacemakerImport(status=read_status(root))
    config = read_configuration(root, result)
    resolve_nodes(config, [node.partition("=")[0] for node in nodes], renamed or {}, result)
    refused: dict[Resource, Unsupported] = {}
    sensors = _read_sensors(config, refused, include_inactive, result)
    locations = LocationEvaluator(config, {sensor.attribute: sensor for sensor in sensors})
    members = _build_members(config, locations, refused, include_inactive, result)
    for member in members.values():
        drop_unread_parameters(member.primitive, member.translation, read_agent)
        report_pacemaker_commands(member.primitive, member.translation, find_commands)
    write_groups(plan_groups(config, members, refused, result), result)
    write_fencing(config, locations, result)
    for primitive, error in refused.items():
        result.omit(primitive.line, primitive.id, error.reason, error.severity)
    for sensor in sensors:
        locations.report_unused(sensor.primitive, result)
        if sensor.primitive.id not in result.resources:
            reason = msg("pacemaker_import.sensor_unused", "no rule of an imported resource tests its attribute")
            result.omit(sensor.primitive.line, sensor.primitive.id, reason, Severity.HARMLESS)
    report_leftovers(config, result)
    result.finish()
    return result


def _is_xml(text: str) -> bool:
    return text.lstrip("\ufeff \t\r\n").startswith("<")


def _read_sensors(
    config: Configuration, refused: dict[Resource, Unsupported], include_inactive: bool, result: PacemakerImport
) -> list[Sensor]:
    sensors = []
    for primitive in filter(is_sensor, config.primitives()):
        try:
            if not include_inactive:
                check_is_active(config, primitive)
            sensors.append(read_sensor(primitive, result))
        except Unsupported as error:
            refused[primitive] = error
    return sensors


def _build_members(
    config: Configuration, locations: LocationEvaluator, refused: dict[Resource, Unsupported], include_inactive: bool,
    result: PacemakerImport,
) -> dict[Resource, Member]:  # fmt: skip
    members: dict[Resource, Member] = {}
    claims: dict[str, list[Member]] = {}
    confined = find_confined_clones(config)
    for primitive in config.primitives():
        if is_sensor(primitive) or is_fence_device(primitive):
            continue
        try:
            try:
                check_is_active(config, primitive)
            except Unsupported:
                if not include_inactive:
                    raise
                text = msg(
                    "pacemaker_import.included_inactive", "is stopped or unmanaged in Pacemaker, but hasys starts it"
                )
                result.record_behavior_difference(text, primitive.line)
            member = build_member(config, primitive, locations, result, is_confined=primitive.clone in confined)
            if not include_inactive:
                avoid_standby_nodes(config, member, result)
            _claim(member, claims)
            members[primitive] = member
        except Unsupported as error:
            refused[primitive] = error
    return members


def _claim(member: Member, claims: dict[str, list[Member]]) -> None:
    """Record the address or the unit of a member. Raise ``Unsupported`` if an earlier member conflicts with it."""
    spec = member.translation.spec
    value = spec.get("address", "").partition("/")[0] or spec.get("unit", "")
    for other in claims.get(value, ()) if value else ():
        if "address" in spec or member.placement.scores.keys() & other.placement.scores.keys():
            raise Unsupported(
                msg("pacemaker_import.claimed", "{other} also uses {value}", other=other.primitive.id, value=value)
            )
    claims.setdefault(value, []).append(member)
