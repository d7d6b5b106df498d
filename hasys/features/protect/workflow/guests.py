"""Plan the installation of the module ``kvm`` together with the move of the guest's files."""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING

from hasys.api.schema.node_steps import service_steps
from hasys.api.schema.node_steps.base import StepCall
from hasys.model.coded_messages import msg
from hasys.model.guests import GuestMove
from hasys.modules.definition import Module, PrepareStep
from hasys.modules.templates import parameters_used
from hasys.workflows.installation import modules

if TYPE_CHECKING:
    from hasys.api.client import Client

_DIRECTORY_PARAMETERS = ("folder", "tpm-folder")


async def check_libvirt(cluster: Client, module: Module, guest: str, nodes: Sequence[str]) -> None:
    """Raise ``Refused`` unless every node has libvirt, and a fence would find a guest of this name."""
    await modules.check_requirements(
        cluster, nodes, modules.render_requirements(module, {"domain": guest}, "", _DIRECTORY_PARAMETERS)
    )


async def warn_of_other_sites(cluster: Client, nodes: Sequence[str]) -> list[str]:
    """Return a warning if the guest could move to a site other than that of the first node.

    A bridge of the same name does not show that the network behind it is the same.
    """
    sites = {node.name: node.site for node in (await cluster.status()).nodes}
    remote = [node for node in nodes if sites[node] != sites[nodes[0]]]
    warning = msg(
        "guest.other_site",
        "the guest keeps its own addresses on {nodes} at another site, so clients reach it there only if its network "
        "extends to that site; to keep it at this site, add '{options}'",
        nodes=", ".join(remote),
        options=" ".join(f"--node {node}" for node in nodes if node not in remote),
    )
    return [warning] if remote else []


async def plan(
    cluster: Client, module: Module, move: GuestMove, group: str, nodes: Sequence[str], values: Mapping[str, str],
    site_addresses: Sequence[str],
) -> modules.InstallPlan:  # fmt: skip
    """Return a plan whose steps include the move, so that whatever undoes an installation also moves the files back."""
    # The steps establish what the module requires of its directories, and each start checks it again.
    requirements = tuple(
        need for need in module.requirements if parameters_used(module, need.test).isdisjoint(_DIRECTORY_PARAMETERS)
    )
    # Steps are undone in their order, so the files are back before the module starts the guest again.
    stage = PrepareStep(_words(service_steps.stage_guest(move)), undo=_words(service_steps.move_guest_back(move)))
    steps = (stage, *module.prepare, PrepareStep(_words(service_steps.move_guest(move))))
    extended = replace(module, requirements=requirements, prepare=steps)
    planned = await modules.plan_install(cluster, extended, group, nodes, values, site_addresses=site_addresses)
    return replace(planned, command="hasys protect")


def _words(call: StepCall[None]) -> tuple[str, ...]:
    """Escape the tags in the JSON argument, which a module would take for placeholders."""
    return tuple(word.replace("<", "\\u003c") for word in call.command)
