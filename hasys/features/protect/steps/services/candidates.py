"""List the running services that ``hasys protect`` could protect."""

from dataclasses import dataclass

from hasys.features.protect.steps.services import processes
from hasys.features.protect.steps.services.generated import offers
from hasys.model.machine_services import is_machine_unit
from hasys.node.programs import show_unit
from hasys.util import systemd


@dataclass(frozen=True, slots=True)
class Candidate:
    """A running service."""

    unit: str
    description: str
    ports: tuple[str, ...]


def list_candidates() -> list[Candidate]:
    """Return the services of this machine that have processes. Those with a port come first."""
    offered = offers.list_offers().values()
    candidates = [
        Candidate(offer.unit, offer.status["Description"], tuple(dict.fromkeys(map(str, offer.listeners))))
        for offer in offered
    ]
    for unit in systemd.list_active_services() if systemd.is_running() else ():
        if is_machine_unit(unit):
            continue
        if pids := processes.list_unit_processes(status := show_unit(unit)):
            listeners = processes.find_listeners(processes.inspect_processes(pids).sockets)
            candidates.append(Candidate(unit, status["Description"], tuple(dict.fromkeys(map(str, listeners)))))
    return sorted(candidates, key=lambda item: (not item.ports, item.unit))
