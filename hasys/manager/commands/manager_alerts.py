"""The ``hasys manager alerts`` command."""

from collections.abc import Sequence
from pathlib import Path

import click

from hasys.cli.cluster_context_selection import context_option
from hasys.cli.optional_dependencies import requires_extra
from hasys.model.coded_messages import msg
from hasys.node.step_runner import require_root


@click.command(short_help="Get an email when a server or a service fails.")
@click.option("--mail", "recipients", multiple=True, metavar="ADDRESS", help="Address to alert. Can be repeated.")
@click.option("--smtp", default="", metavar="HOST[:PORT]", help="Your mail server. Needed only the first time.")
@click.option(
    "--smtp-user",
    default="",
    metavar="NAME",
    help="Login at the mail server. The command asks for the password, or reads it from standard input.",
)
@click.option(
    "--smtp-security",
    type=click.Choice(("starttls", "tls", "none")),
    help="Encryption of the connection. Default: tls for port 465, otherwise starttls.",
)
@click.option(
    "--smtp-ca",
    metavar="FILE",
    type=click.Path(path_type=Path, exists=True, dir_okay=False),
    help="Certificate of the private CA that issued the mail server's certificate.",
)
@click.option(
    "--sender", default="", metavar="ADDRESS", help="Sender address. Default: the login, or the first --mail."
)
@click.option("--url", default="", metavar="URL", help="URL at which the other servers reach the web manager.")
@click.option("--remove", is_flag=True, help="Remove the fallback notifiers. The web manager and its contacts stay.")
@click.option("-y", "--yes", is_flag=True, help="Do not ask for confirmation.")
@context_option
def alerts(
    recipients: Sequence[str],
    smtp: str,
    smtp_user: str,
    smtp_security: str | None,
    smtp_ca: Path | None,
    sender: str,
    url: str,
    remove: bool,
    yes: bool,
) -> None:
    """Set up alerts that arrive whichever server fails (root).

    Run this command on one server. It installs the web manager there if necessary, and adds your address as a contact.
    Up to two other servers get a fallback notifier, which sends the alerts while the manager is down. You get a test
    message from each of them.

    Without --mail, the command does the same for the existing contacts. Use this after you replace a server, or for
    the contacts that you add in the web manager: SMS, chat, an HTTP request or a command.
    """
    if (smtp and not recipients) or (not smtp and (smtp_user or smtp_security or smtp_ca or sender)):
        raise click.UsageError(msg("alert_setup.mail_and_smtp", "specify both --mail ADDRESS and --smtp HOST"))
    if remove and recipients:
        raise click.UsageError(
            msg("alert_setup.remove_with_mail", "to remove an address, delete its contact in the web manager")
        )
    if url and not url.startswith("https://"):
        raise click.BadParameter(
            msg("cli_notifier.invalid_url", "expected a URL such as https://manager:7443"), param_hint="--url"
        )
    require_root()
    with requires_extra("manager"):
        from hasys.manager.commands import alert_contact, alert_setup
    setup = alert_setup.AlertSetup(url)
    if remove:
        setup.remove_notifiers(yes=yes)
        return
    contact = None
    if recipients:
        contact = alert_contact.build_contact(recipients, smtp, smtp_user, smtp_security, smtp_ca, sender)
    setup.apply(contact, yes=yes)
