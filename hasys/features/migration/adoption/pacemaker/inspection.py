"""Read a running Pacemaker cluster, and plan its adoption."""

from collections.abc import Iterator
from dataclasses import dataclass

from hasys.features.migration.adoption import units
from hasys.features.migration.adoption.pacemaker import obstacles
from hasys.features.migration.adoption.pacemaker.addresses import complete_addresses
from hasys.features.migration.adoption.pacemaker.cib import MAINTENANCE, Cib, ClusterStatus
from hasys.features.migration.adoption.pacemaker.settings import Settings
from hasys.features.migration.adoption.pacemaker.tools import PacemakerTools
from hasys.features.migration.adoption.product import AdoptionPlan, Inspection
from hasys.features.migration.importing.pacemaker import translate
from hasys.features.migration.importing.pacemaker.installed_agents import find_pacemaker_commands, read_installed_agent
from hasys.features.migration.importing.pacemaker.report import PacemakerImport
from hasys.features.migration.importing.result import ImportResult, Topic
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused

PACEMAKER_UNIT = "pacemaker.service"
STACK = ("corosync.service", "corosync-qdevice.service", "corosync-notifyd.service", PACEMAKER_UNIT)
"""The units that can be stopped and started without an effect on the resources, in start order."""

_DESCRIBE_NODE = """\
systemctl --quiet is-active pacemaker.service || exit 0
echo "name $(crm_node --name)"
related=$(systemctl show --value -p RequiredBy -p BoundBy -p ConsistsOf corosync.service pacemaker.service)
for unit in corosync.service $related; do
  if systemctl --quiet is-active -- "$unit"; then echo "unit $unit"; fi
done
for unit in "$@"; do
  if systemctl --quiet is-active -- "$unit"; then echo "running $unit"; fi
  case $(systemctl is-enabled -- "$unit") in enabled | enabled-runtime) echo "enabled $unit" ;; esac
done
"""


@dataclass(frozen=True, slots=True)
class _Machine:
    """A member on which Pacemaker runs."""

    name: str
    """Pacemaker's name for the node."""
    units: frozenset[str]
    """The active units that would stop together with Corosync or Pacemaker."""
    running: frozenset[str]
    """The units of Pacemaker's resources that are active."""
    enabled: frozenset[str]
    """The units of Pacemaker's resources that systemd starts at boot."""


def inspect_cluster(inspection: Inspection, tools: PacemakerTools) -> AdoptionPlan:
    """Return the plan for the cluster of the local Pacemaker. Raise ``Refused`` if that does not run."""
    if inspection.config or inspection.unit:
        raise Refused(msg("pacemaker_adoption.no_options", "--config and --unit do not apply to Pacemaker"))
    if not units.is_active(PACEMAKER_UNIT):
        raise Refused(
            msg(
                "pacemaker_adoption.not_running",
                "{unit} is not running on this node; to translate a saved configuration, use 'hasys config import'",
                unit=PACEMAKER_UNIT,
            )
        )
    cib, status = tools.read_cib(), tools.read_status()
    machines = _describe_machines(inspection, status)
    names = {member: machine.name for member, machine in machines.items()}
    found = [
        *obstacles.find_in_nodes(status, names, inspection.witnesses),
        *obstacles.find_in_cluster(cib, status),
        *_find_unit_obstacles(machines),
    ]
    if found:  # The translation needs the nodes, and a status that monitors keep true.
        return AdoptionPlan(ImportResult(), obstacles=found)

    members = {name: member for member, name in names.items()}
    live = Cib(cib.to_xml())
    _replace_init_scripts(live, {unit for machine in machines.values() for unit in machine.running})
    result = translate_cib(live, names)
    groups = {key: target.group for key, target in result.resources.items() if target.kind not in obstacles.CHECK_KINDS}
    holders = {group: members[node] for key, group in groups.items() for node in status.nodes_of(key)}
    found = list(obstacles.find_in_translation(result, status))
    if not found:  # Only then does each group have one holder.
        found = [*obstacles.find_moves(result, holders), *complete_addresses(result, holders, inspection)]
    if not tools.is_idle(status.coordinator):
        found.append(msg("pacemaker_adoption.busy", "Pacemaker has actions in progress; see 'crm_mon -1'"))
    settings = Settings(
        digest=cib.digest(),
        maintenance=cib.get_property(MAINTENANCE),
        names=names,
        groups=groups,
        attributes={node: values for node, values in cib.rule_attributes().items() if values},
        units={member: [unit for unit in STACK if unit in machine.units] for member, machine in machines.items()},
    )
    changes = _describe_changes(result)
    result.discard_notes(Topic.PREPARATION, Topic.QUORUM)  # The plan is more specific.
    return AdoptionPlan(_without_secret_notes(result), holders, sorted(names), settings.encode(), changes, found)


def translate_cib(cib: Cib, names: dict[str, str]) -> PacemakerImport:
    """Translate a CIB. ``names`` has Pacemaker's name for each member."""
    renamed = {name: member for member, name in names.items()}
    return translate(
        cib.to_xml(), renamed=renamed, read_agent=read_installed_agent, find_commands=find_pacemaker_commands
    )


def _describe_machines(inspection: Inspection, status: ClusterStatus) -> dict[str, _Machine]:
    """Return the members that are nodes of this Pacemaker cluster."""
    agents = (resource.agent.partition(":") for resource in status.resources)
    services = sorted({name for agent_class, _, name in agents if agent_class in ("systemd", "service", "lsb")})
    machines = {}
    for member in inspection.members:
        try:
            _, output = inspection.run_on(member, ["sh", "-c", _DESCRIBE_NODE, "sh", *services])
        except Refused:  # The member is down. That is an obstacle only if Pacemaker has such a node.
            continue
        lines = [line.partition(" ") for line in output.splitlines()]
        names, *unit_sets = (
            frozenset(value for key, _, value in lines if key == wanted)
            for wanted in ("name", "unit", "running", "enabled")
        )
        for name in names & status.nodes.keys():
            machines[member] = _Machine(name, *unit_sets)
    return machines


def _find_unit_obstacles(machines: dict[str, _Machine]) -> Iterator[str]:
    for member, machine in machines.items():
        for unit in sorted(machine.units.difference(STACK)):
            yield msg(
                "pacemaker_adoption.dependent_unit",
                "{unit} on {node} would stop together with Corosync or Pacemaker; stop it or remove its dependency",
                unit=unit,
                node=member,
            )
        for unit in sorted(machine.enabled):
            yield msg(
                "pacemaker_adoption.enabled_unit",
                "{unit} would start at boot on {node}, wherever the group runs; run 'systemctl disable {unit}' there",
                unit=unit,
                node=member,
            )


def _replace_init_scripts(cib: Cib, running_units: set[str]) -> None:
    """Turn each init script that has passed its start on to systemd into the unit that really runs the service."""
    for primitive in cib.root.iterfind("configuration/resources//primitive[@class='lsb']"):
        if primitive.get("type") in running_units:
            primitive.set("class", "systemd")


def _without_secret_notes(result: PacemakerImport) -> ImportResult:
    """Return the result without the requests to create the secret files, because the adoption creates them."""
    shown = ImportResult(result.objects, result.skipped)
    for note in result.notes:
        if not any(path in note for path in result.secrets):
            shown.record_behavior_difference(note)
    return shown


def _describe_changes(result: PacemakerImport) -> list[str]:
    changes = [
        msg(
            "pacemaker_adoption.change_maintenance",
            "the CIB gets the properties maintenance-mode and hasys-adoption, until --undo",
        )
    ]
    changes += [
        msg(
            "pacemaker_adoption.change_secret",
            "{path} is created on each node, with the parameters {names} from the CIB",
            path=path,
            names=", ".join(values),
        )
        for path, values in result.secrets.items()
    ]
    return changes
