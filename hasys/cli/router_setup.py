"""Test the router for the commands that choose a two-node policy, and have the operator confirm the rest."""

from __future__ import annotations

from collections.abc import Sequence

import click

from hasys.cli.output_translation import echo, translate, warn
from hasys.config import Member
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.node.creation.router_check import ASSUMPTION, RouterNotTested, check_router, find_default_router


def recommend_policy(members: Sequence[Member]) -> str:
    """Test the default gateway of two nodes and print a recommendation. Return its address if it passed, or ""."""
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
                "policy gateway is not possible: {error}. For automatic failover, use a witness or policy arbiter",
                error=error,
            )
        )
        return ""
    echo(
        msg(
            "router_setup.recommended",
            "{summary}; policy gateway is recommended for automatic failover ('hasys help two-servers')",
            summary=report.summary,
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
                "warning: the router was not tested ({error}); run 'hasys doctor' on both nodes",
                error=error,
            )
        )
        return
    except Refused as error:
        raise Refused(
            msg(
                "router_setup.refused",
                "policy gateway is not possible: {error}. Choose another router or policy ('hasys help two-servers')",
                error=error,
            )
        ) from None
    echo(report.summary)
    for warning in report.warnings:
        warn(msg("cli_member.warning", "warning: {message}", message=warning))


def ask_about_assumption() -> bool:
    """Print the conditions that no test can prove, and return whether the operator confirms them."""
    echo(ASSUMPTION)
    return click.confirm(translate(msg("router_setup.ask", "Are all three conditions met")))


def accept_router(router: str, members: Sequence[Member], *, is_confirmed: bool, is_interactive: bool) -> None:
    """Test the router, and require the operator's confirmation unless ``--yes`` has given it."""
    verify_router(router, members)
    if is_confirmed:
        return
    if not is_interactive:
        warn(ASSUMPTION)
        raise Refused(msg("router_setup.needs_yes", "add --yes to confirm the conditions of policy gateway"))
    if not ask_about_assumption():
        raise click.Abort
