"""The node services of SystemdUnit resources, which keep their packages in step with the data and the Active."""

from hasys.reconciler.components import Components
from hasys.reconciler.kind_loader import WIRE_DATA_RISKS, WIRE_RELEASES
from hasys.reconciler.upgrades.wiring import start_package_services
from hasys.resources.kind_registration import START_GATE
from hasys.v1 import objects_pb2 as pb

_wire_releases = WIRE_RELEASES.find()  # The import belongs in the thread that loads this kind.
_wire_data_risks = WIRE_DATA_RISKS.find()


async def wire(agent: Components) -> None:
    def list_units(group: str) -> list[pb.SystemdUnit]:
        return [item for item in agent.cache.resources(group).values() if isinstance(item, pb.SystemdUnit)]

    start_package_services(agent)
    if _wire_data_risks:
        _wire_data_risks(agent, list_units)
    if _wire_releases and agent.services.get(START_GATE):
        await _wire_releases(agent)
