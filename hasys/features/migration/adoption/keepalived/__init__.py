"""The adoption of virtual IP addresses from keepalived.

keepalived has no maintenance mode. It removes its addresses when it stops, and again when it starts, and runs the
notify scripts each time. It is therefore killed instead of stopped, and a reversal starts it with a
:mod:`handover configuration <hasys.features.migration.adoption.keepalived.handover_config>`.
"""

from hasys.api.schema.adoption_records import Step
from hasys.features.migration.adoption import units
from hasys.features.migration.adoption.keepalived import daemon, planning
from hasys.features.migration.adoption.keepalived.installation import Installation, local_addresses
from hasys.features.migration.adoption.product import AdoptionPlan, Inspection, Product
from hasys.model.addresses import strip_prefix_length
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.v1 import objects_pb2 as pb


class Keepalived(Product):
    """keepalived's VRRP instances."""

    title = "keepalived"

    def inspect(self, inspection: Inspection) -> AdoptionPlan:
        return planning.build_plan(inspection)

    def describe_node(self, config: str, unit: str) -> str:
        return planning.describe_node(config, unit)

    def pause(self, step: Step) -> None:
        # A node that reboots during the takeover could start keepalived before the address filter.
        units.block(step.settings["unit"], "keepalived")
        present = local_addresses()
        for group, holder in step.holders.items():
            for address in _addresses_of(step, [group]):
                if (address in present) != (holder == step.node):
                    raise Refused(
                        msg(
                            "adopt_keepalived.address_moved",
                            "{address} is no longer on {node} alone",
                            address=address,
                            node=holder,
                        )
                    )

    def stop(self, step: Step) -> None:
        daemon.kill(step.settings["unit"])
        daemon.discard_handover(step.settings["unit"], _installation(step))

    def start(self, step: Step) -> None:
        installation = _installation(step)
        daemon.check_configuration(installation, _addresses_of(step, list(step.holders)))
        if held := _addresses_of(step, step.held_groups):
            daemon.start_for_handover(step.settings["unit"], installation, held)

    def resume(self, step: Step) -> None:
        daemon.resume(step.settings["unit"], _installation(step), _addresses_of(step, step.held_groups))


def _installation(step: Step) -> Installation:
    return Installation(step.settings[f"config.{step.node}"], step.settings[f"id.{step.node}"])


def _addresses_of(step: Step, groups: list[str]) -> set[str]:
    resources = (resource for group in groups for resource in step.resources.get(group, ()))
    return {strip_prefix_length(each.spec.address) for each in resources if isinstance(each, pb.VirtualIP)}


PRODUCT = Keepalived()
