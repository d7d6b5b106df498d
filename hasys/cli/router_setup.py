"""Test the router for the commands that choose a two-node policy, and have the operator confirm the rest."""

from collections.abc import Mapping, Sequence

import click

from hasys.cli.output_translation import echo, translate, warn
from hasys.config import GATEWAY, Member, NodeConfig
from hasys.linux.virtual_platform import find_virtual_platform
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.model.two_node_assumptions import describe_false_assumption, require_physical_nodes
from hasys.node.creation.router_check import ASSUMPTION, RouterNotTested, check_router, find_default_router
from hasys.node.membership.machine_verification import filter_local_addresses

ACCEPT_LOSS_OPTION = click.option(
    "--accept-loss",
    is_flag=True,
    help="Allow policy gateway on a virtual machine or in a cloud, where it can lose acknowledged writes.",
)


def find_local_platform(members: Sequence[Member]) -> dict[str, str]:
    """Return this machine's hypervisor or cloud by the name of its member, or nothing if it is no member."""
    if not (platform := find_virtual_platform()):
        return {}
    return {member.name: platform for member in members if filter_local_addresses(member.addresses)}


def check_new_node(config: NodeConfig, *, accepts_loss: bool) -> None:
    """Raise :class:`Refused` if this machine is virtual and would become one of two nodes with the policy gateway.

    A third member replaces that policy, and a node that has run before must be able to start again.
    """
    if not accepts_loss and len(config.members) == 2 and not config.data_dir.exists():
        require_physical_nodes(config.policy, {config.name: find_virtual_platform()})


def recommend_policy(members: Sequence[Member]) -> str:
    """Test the default gateway of two nodes and print a recommendation. Return its address if it passed, or ""."""
    if platforms := find_local_platform(members):
        echo(
            msg(
                "router_setup.virtual_machine",
                "this is a virtual machine or a cloud instance ({name}); for automatic failover, use a witness or "
                "policy arbiter ('hasys help two-servers')",
                name=min(platforms.values()),
            )
        )
        return ""
    if not (router := find_default_router(members)):
        return ""
    try:
        report = check_router(router, members)
    except RouterNotTested:
        return ""
    except Refused as error:
        echo(
            msg(
                "router_setup.not_recommended",
                t"policy gateway is not possible: {error}. For automatic failover, use a witness or policy arbiter",
            )
        )
        return ""
    echo(
        msg(
            "router_setup.recommended",
            t"{report.summary}; policy gateway is recommended for automatic failover ('hasys help two-servers')",
        )
    )
    return router


def verify_router(router: str, members: Sequence[Member]) -> None:
    """Test the router and print the result. Raise :class:`Refused` if it is unusable."""
    try:
        report = check_router(router, members)
    except RouterNotTested as error:
        warn(
            msg(
                "router_setup.not_tested",
                t"warning: the router was not tested ({error}); run 'hasys doctor' on both nodes",
            )
        )
        return
    except Refused as error:
        raise Refused(
            msg(
                "router_setup.refused",
                t"policy gateway is not possible: {error}. Choose another router or policy ('hasys help two-servers')",
            )
        ) from None
    echo(report.summary)
    for warning in report.warnings:
        warn(msg("cli_member.warning", "warning: {message}", message=warning))


def ask_about_assumption() -> bool:
    """Print the conditions that no test can prove, and return whether the operator confirms them."""
    echo(ASSUMPTION)
    return click.confirm(translate(msg("router_setup.ask", "Are all three conditions met")))


def accept_platforms(platforms: Mapping[str, str], *, accepts_loss: bool) -> bool:
    """Return whether a node is virtual, so that nobody can confirm the conditions. Raise :class:`Refused`."""
    if not accepts_loss:
        require_physical_nodes(GATEWAY, platforms)
    if problem := describe_false_assumption(GATEWAY, platforms):
        warn(msg("cli_member.warning", "warning: {message}", message=problem))
    return bool(problem)


def accept_router(
    router: str,
    members: Sequence[Member],
    *,
    is_confirmed: bool,
    is_interactive: bool,
    accepts_loss: bool,
    reported_platforms: Mapping[str, str] | None = None,
) -> None:
    """Test the router, and require the operator's confirmation unless an option has given it."""
    platforms = {**(reported_platforms or {}), **find_local_platform(members)}
    is_virtual = accept_platforms(platforms, accepts_loss=accepts_loss)
    verify_router(router, members)
    if is_confirmed or is_virtual:
        return
    if not is_interactive:
        warn(ASSUMPTION)
        raise Refused(msg("router_setup.needs_yes", "add --yes to confirm the conditions of policy gateway"))
    if not ask_about_assumption():
        raise click.Abort
