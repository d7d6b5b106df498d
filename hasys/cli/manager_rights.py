"""The rights that root gives to a web manager: its ceiling, and the role of its administrators."""

import sys
from dataclasses import dataclass

import click

from hasys.api.schema.user_roles import Role
from hasys.cli.output_translation import translate, warn
from hasys.model.coded_messages import msg
from hasys.model.errors import ConfigRefused

CEILINGS = {"viewer": Role.VIEWER, "operator": Role.OPERATOR, "editor": Role.EDITOR, "admin": Role.ADMINISTRATOR}
CEILING_CHOICE = click.Choice(tuple(CEILINGS))
YES_OPTION = click.option(
    "-y", "--yes", is_flag=True, help="Accept the consequences of the ceiling admin without a prompt."
)
GRANT_OPTION = click.option(
    "--grant/--no-grant",
    default=None,
    help="Give the manager's administrators every role up to the ceiling.  [default: yes with the ceiling admin, "
    "ask on a terminal with editor or operator, otherwise no]",
)


@dataclass(frozen=True, slots=True)
class ManagerRights:
    """The rights that the cluster's administrator has agreed to."""

    ceiling: Role
    grant: bool
    """Whether the manager's administrators get every role up to the ceiling."""


def is_interactive() -> bool:
    return sys.stdin.isatty()


def confirm_rights(ceiling: str, grant: bool | None, yes: bool) -> ManagerRights:
    """Return the rights that the options describe, after asking for whatever consent they lack."""
    role = CEILINGS[ceiling]
    confirm_ceiling(role, yes)
    if grant is None and role is not Role.ADMINISTRATOR:
        question = msg("cli_manager.ask_grant", t"Give the manager's administrators the role {role} in all groups")
        # The ceiling viewer is mostly used for fallback notifiers, which have no administrators.
        asks = is_interactive() and not yes and role is not Role.VIEWER
        grant = asks and click.confirm(translate(question, err=True), default=True, err=True)
    return ManagerRights(role, grant is not False)


def confirm_ceiling(ceiling: Role, yes: bool) -> None:
    """Explain the ceiling admin and require consent to it. Lower ceilings need none."""
    if ceiling is not Role.ADMINISTRATOR:
        return
    warn_about_admin_ceiling()
    if yes:
        return
    if not is_interactive():
        raise ConfigRefused(msg("cli_manager.admin_needs_yes", "the ceiling admin needs your consent; add --yes"))
    question = msg("cli_manager.ask_admin", "Give the manager the ceiling admin")
    click.confirm(translate(question, err=True), abort=True, err=True)


def warn_about_admin_ceiling() -> None:
    warn(
        msg(
            "cli_manager.admin_warning",
            "With the ceiling admin, the manager's machine and its administrators can run commands as root on every "
            "node. With a lower ceiling, root confirms each such change on a node with 'hasys manager approve'.",
        )
    )
