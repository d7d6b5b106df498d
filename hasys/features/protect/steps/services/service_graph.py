"""Group linked services into applications, and put each application into its start order."""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass

from hasys.features.protect.steps.services.service_links import Link, LinkKind, Service
from hasys.model.machine_services import is_mail_transfer_agent

_WEB_PORTS = frozenset((80, 443))
_LOOPBACK_OF = {"0.0.0.0": "127.0.0.1", "::": "localhost"}  # noqa: S104  # Only compared.


@dataclass(frozen=True, slots=True)
class ServiceGraph:
    """The services of a machine, by unit, and their links."""

    services: Mapping[str, Service]
    links: Sequence[Link]

    def find_component(self, named: Sequence[str], excluded: Collection[str] = ()) -> dict[str, str]:
        """Return the named units and all that are linked to them, each with the reason. The first has none."""
        found: dict[str, str] = {}
        for start in named:
            found.setdefault(start, "")
            queue = [start]
            while queue:
                unit = queue.pop(0)
                for link in sorted(self.links_of([unit]), key=lambda link: link.kind.value):
                    other = link.server if link.client == unit else link.client
                    if other not in found and other not in excluded:
                        found[other] = link.reason
                        queue.append(other)
        return found

    def links_of(self, units: Collection[str]) -> list[Link]:
        """Return the links between these units and other ones."""
        return [link for link in self.links if (link.client in units) != (link.server in units)]

    def is_network_server(self, unit: str) -> bool:
        """Return whether a unit needs no other, and its local clients could use a virtual IP instead."""
        needs_others = any(link.client == unit or link.kind is LinkKind.SHARING for link in self.links_of([unit]))
        return bool(self.services[unit].public_ports) and not needs_others

    def find_front(self, units: Sequence[str]) -> str:
        """Return the unit that the application's clients most likely connect to. The first one wins a tie."""
        servers = {link.server for link in self.links if link.client in units and link.kind is LinkKind.USE}

        def rank(unit: str) -> tuple[bool, ...]:
            service = self.services[unit]
            has_tcp = any(item.protocol == "tcp" and not item.is_loopback for item in service.listeners)
            return _WEB_PORTS.isdisjoint(service.public_ports), service.engine is not None, unit in servers, not has_tcp

        return min((unit for unit in units if self.services[unit].public_ports), key=rank, default=units[0])

    def list_applications(self, excluded: Collection[str] = ()) -> list[list[str]]:
        """Return the units of each application, beginning with its front.

        A lone service counts only if it is open to the network and is not the machine's mail server.
        """
        applications, seen = [], set(excluded)
        for unit, service in sorted(self.services.items(), key=lambda item: (item[1].engine is not None, item[0])):
            if unit not in seen:
                units = list(self.find_component([unit], excluded))
                seen.update(units)
                if len(units) > 1 or (service.public_ports and not is_mail_transfer_agent(unit)):
                    applications.append(list(dict.fromkeys((self.find_front(units), *units))))
        return sorted(applications, key=lambda units: (-len(units), units))

    def find_start_order(self, units: Collection[str], front: str) -> dict[str, tuple[str, ...]]:
        """Return the units in start order, each with those that it waits for.

        If units use each other, systemd's order wins, and then the order in which the front starts last.
        """
        pairs = [(unit, other) for unit in sorted(units) for other in sorted(self.services[unit].after)]
        uses = sorted((link.client, link.server) for link in self.links if link.kind is not LinkKind.SHARING)
        pairs += sorted(uses, key=lambda pair: (pair[0] != front, pair[1] == front))
        earlier: dict[str, set[str]] = {unit: set() for unit in units}
        for client, server in pairs:
            if client in units and server in units and client not in {server, *earlier[server]}:
                for unit in units:
                    if unit == client or client in earlier[unit]:
                        earlier[unit] |= {server, *earlier[server]}
        for unit in units:
            # PHP-FPM connects only during a request, and the web server that sends it still waits for everything.
            service = self.services[unit]
            if unit != front and service.programs and all(name.startswith("php-fpm") for name in service.programs):
                earlier[unit] = earlier[unit] if earlier[unit] & set(service.after) else set()
        return {
            unit: tuple(sorted(earlier[unit])) for unit in sorted(units, key=lambda unit: (len(earlier[unit]), unit))
        }

    def find_local_endpoint(self, unit: str) -> str:
        """Return the Unix socket or the ``HOST:PORT`` at which a monitor can check a unit that others use, or ""."""
        service = self.services[unit]
        used = {link.endpoint for link in self.links if link.server == unit}
        endpoints = [endpoint for endpoint in service.endpoints if service.engine or endpoint in used]
        if not {"mariadbd", "mysqld"} & set(service.programs):  # A port can be checked without a script.
            endpoints.sort(key=lambda endpoint: isinstance(endpoint, str))
        for endpoint in endpoints:
            if isinstance(endpoint, str):
                return endpoint
            for listener in sorted(service.listeners):
                if (listener.protocol, listener.port) == ("tcp", endpoint) and (
                    listener.is_loopback or listener.is_wildcard
                ):
                    return f"{_LOOPBACK_OF.get(listener.host, listener.host)}:{endpoint}"
        return ""
