"""Find the application to which some units belong, or all applications of this machine."""

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass

from hasys.features.protect.steps.services.generated.offers import offer_of
from hasys.features.protect.steps.services.inspection import FoundUnit
from hasys.features.protect.steps.services.module_choice import (
    find_postgresql_directory,
    find_required_module,
    has_module_for_helpers,
)
from hasys.features.protect.steps.services.service_graph import ServiceGraph
from hasys.features.protect.steps.services.service_links import Link, LinkKind
from hasys.features.protect.steps.services.service_survey import Survey, survey_services
from hasys.features.protect.workflow.service_manifest import default_group_name
from hasys.model.coded_messages import msg
from hasys.model.machine_services import is_mail_transfer_agent
from hasys.model.unit_status import UnitStatus


@dataclass(frozen=True, slots=True)
class Application:
    """The unprotected units that must move together."""

    units: Sequence[FoundUnit]
    """The units in start order."""
    protected: Mapping[str, str]
    """The group of each protected unit that they are linked to."""
    protected_links: Sequence[Link]
    warnings: Sequence[str]
    obstacles: Sequence[str]
    omitted: Sequence[str] = ()
    """The unprotected units that must move with these, but were left out because links were not followed."""
    local_clients: Sequence[str] = ()
    """The unprotected units that use a lone server, and must be pointed at its virtual IP."""

    @property
    def protected_servers(self) -> dict[str, list[str]]:
        """For each unit, the protected units that it uses."""
        return {unit: sorted({b for a, b in self._uses if a == unit}) for unit in self.names}

    @property
    def protected_clients(self) -> dict[str, list[str]]:
        """For each unit, the protected units that use it."""
        return {unit: sorted({a for a, b in self._uses if b == unit}) for unit in self.names}

    @property
    def names(self) -> list[str]:
        return [item.status["Id"] for item in self.units]

    @property
    def _uses(self) -> list[tuple[str, str]]:
        return [(link.client, link.server) for link in self.protected_links if link.kind is LinkKind.USE]


@dataclass(frozen=True, slots=True)
class ApplicationSummary:
    """An application that could be protected."""

    name: str
    """The default name of its group."""
    units: tuple[str, ...]
    ports: tuple[str, ...]
    description: str
    module: str = ""
    """The module that protects it, if naming its unit is not enough."""


def list_applications(
    survey: Survey, skipped: Collection[str], protected: Mapping[str, str]
) -> list[ApplicationSummary]:
    """Return the applications whose units are neither skipped nor protected. The largest comes first."""
    summaries = []
    for units in survey.graph.list_applications({*skipped, *_find_groups(survey, protected)}):
        services = [survey.running[unit] for unit in units]
        hosted = {name for service in services for name in service.hosted}
        name = default_group_name(hosted.pop() if len(hosted) == 1 else units[0])
        ports = (str(listener) for service in services for listener in service.listeners if not listener.is_loopback)
        names = units[:1] if has_module_for_helpers(units[0]) else units
        module, description = (
            find_required_module(names[0]) if len(names) == 1 else "",
            services[0].status["Description"],
        )
        summaries.append(ApplicationSummary(name, tuple(names), tuple(dict.fromkeys(ports)), description, module))
    return summaries


def discover(
    named: Sequence[UnitStatus],
    skipped: Collection[str],
    protected: Mapping[str, str],
    survey: Survey | None = None,
    *,
    is_new_group: bool = False,
    follows_links: bool = True,
) -> Application:
    """Return the named units, and those that are linked to them other than through a skipped or protected unit.

    ``protected`` has the group of each protected unit. In a new group, a network server that is named alone stays so.
    """
    names = [status["Id"] for status in named]
    if survey is None or not survey.running.keys() >= set(names):
        survey = survey_services(named)
    groups = _find_groups(survey, protected)
    # The address at which a client reaches a protected server is that group's virtual IP.
    links = [link for link in survey.graph.links if link.kind is not LinkKind.OWN_ADDRESS or link.server not in groups]
    graph = ServiceGraph(survey.graph.services, links)
    is_lone = is_new_group and len(names) == 1 and not offer_of(named[0])
    is_complete = is_lone and (graph.is_network_server(names[0]) or has_module_for_helpers(names[0]))
    reasons = graph.find_component(names, {*skipped, *groups} if follows_links and not is_complete else graph.services)
    front = graph.find_front(list(reasons))
    units = [
        FoundUnit(
            survey.running[unit].status,
            reasons[unit] or _describe_named(graph, unit),
            after,
            graph.find_local_endpoint(unit),
            is_front=unit == front,
            service=survey.running[unit],
        )
        for unit, after in graph.find_start_order(reasons, front).items()
    ]
    outside = [(link.server if link.client in reasons else link.client, link) for link in graph.links_of(reasons)]
    # A database that is protected alone is opened to the network, so its clients can use the virtual IP.
    is_complete |= not follows_links and graph.services[front].engine is not None
    needed = [] if is_complete else sorted({unit for unit, _ in outside}.difference(skipped))
    met = {unit: groups[unit] for unit in needed if unit in groups}
    left = {unit: link for unit, link in reversed(outside) if unit not in met}
    warnings = [_describe_left(unit, link) for unit, link in sorted(left.items())]
    if not graph.services[front].engine:
        warnings += _describe_unlinked(graph, {*reasons, *skipped, *groups})
    if stopped := [unit for unit in survey.stopped if unit not in {*skipped, *protected}]:
        warnings.append(
            msg(
                "protect.stopped_units",
                "these services are enabled but not running, so they are left out; start them first if they belong to "
                "the application: {names}",
                names=", ".join(stopped),
            )
        )
    obstacles = [
        msg(
            "protect.link_own_address",
            "{reason}, but that name or address stays with this server; change it to localhost, and restart {unit}",
            reason=link.reason,
            unit=link.client,
        )
        for link in links
        if link.kind is LinkKind.OWN_ADDRESS
        and {link.client, link.server} <= reasons.keys()
        and (link.server != front or graph.services[front].engine)
    ]
    omitted = [unit for unit in needed if unit not in met]
    clients = sorted(left.keys() - {*needed, *skipped, *groups}) if not has_module_for_helpers(front) else []
    return Application(
        units, met, [link for unit, link in outside if unit in met], warnings, obstacles, omitted, clients
    )


def _find_groups(survey: Survey, protected: Mapping[str, str]) -> dict[str, str]:
    """Return the group of each running unit that has one. A PostgreSQL resource may name only its directory."""
    has_directories = any(name.startswith("/") for name in protected)
    groups = {
        unit: protected.get(unit) or protected.get(find_postgresql_directory(unit) if has_directories else "", "")
        for unit in survey.running
    }
    return {unit: group for unit, group in groups.items() if group}


def _describe_named(graph: ServiceGraph, unit: str) -> str:
    if ports := sorted(graph.services[unit].public_ports):
        return msg("protect.reason_public", "clients connect to port {ports}", ports=", ".join(map(str, ports)))
    return msg("protect.reason_named", "it was selected")


def _describe_left(unit: str, link: Link) -> str:
    if unit == link.client and link.kind is not LinkKind.SHARING:
        return msg(
            "protect.client_left",
            t"{link.reason}, but does not move with it; point {unit} at the virtual IP, or name both units",
        )
    return msg("protect.server_left", t"{link.reason}, but {unit} is not in the group; every node needs its own")


def find_unlinked_servers(graph: ServiceGraph, known: Collection[str]) -> list[str]:
    """Return the servers outside ``known`` that can have only local clients, none of which was found."""
    return [
        unit
        for unit, service in graph.services.items()
        if unit not in known
        and service.programs
        and service.endpoints
        and not service.public_ports
        and not is_mail_transfer_agent(unit)
        and not graph.links_of([unit])
    ]


def _describe_unlinked(graph: ServiceGraph, known: Collection[str]) -> Iterator[str]:
    if names := find_unlinked_servers(graph, known):
        yield msg(
            "protect.unlinked_servers",
            "no client of these local services was found, so name them too if the application uses them: {names}",
            names=", ".join(names),
        )
