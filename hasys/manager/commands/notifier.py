"""``hasys manager notifier``: fallback notifiers, which send the alerts while the web manager cannot."""

import asyncio
import os
from datetime import UTC, datetime
from pathlib import Path

import click

from hasys.cli.optional_dependencies import requires_extra
from hasys.cli.output.printing import output_option, print_json, print_table
from hasys.cli.output_translation import echo, translate, warn
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.model.log_format import log_to_stderr
from hasys.node.installation.manager_systemd_units import NOTIFIER_DIR, NOTIFIER_SERVICE, render_notifier_unit

_MANAGER_DATA_OPTION = click.option(
    "--data",
    metavar="DIR",
    type=click.Path(path_type=Path),
    help="The manager's data directory.  [default: /var/lib/hasys-manager for root, otherwise "
    "~/.local/share/hasys-manager]",
)
_NOTIFIER_DATA_OPTION = click.option(
    "--data", metavar="DIR", type=click.Path(path_type=Path), default=NOTIFIER_DIR, show_default=True,
    help="The notifier's data directory.",
)  # fmt: skip
_CLUSTER_OPTION = click.option(
    "--cluster", metavar="ID", default="", help="ID of the cluster. Needed if the manager has several clusters."
)


@click.group(short_help="Set up a fallback notifier by hand, such as on a witness.")
def notifier() -> None:
    """Fallback notifiers run on cluster members and send the alerts while the web manager cannot.

    Run invite, list and revoke on the manager's machine, and the other commands on the member.
    """


@notifier.command(short_help="On the manager: print a token for a member's notifier.")
@click.argument("member")
@_CLUSTER_OPTION
@click.option(
    "--url",
    metavar="URL",
    default="",
    help="URL at which the member reaches the manager.  [default: the URL of the web interface]",
)
@click.option("--port", metavar="PORT", type=click.IntRange(1, 65535), default=7444, show_default=True,
              help="Port on which this notifier listens for the other notifiers.")  # fmt: skip
@_MANAGER_DATA_OPTION
def invite(member: str, cluster: str, url: str, port: int, data: Path | None) -> None:
    """Print the token for a notifier on MEMBER. An earlier token for that member stops working.

    The token gives access to the passwords and URLs of the cluster's contacts. Keep it secret.
    """
    if url and not url.startswith("https://"):
        raise click.BadParameter(
            msg("cli_notifier.invalid_url", "expected a URL such as https://manager:7443"), param_hint="--url"
        )
    with requires_extra("manager"):
        from hasys.manager.data_directory import DataDirectory, default_data_directory
        from hasys.manager.notifier.registry import NotifierRegistry
    invitation = NotifierRegistry(
        DataDirectory(_switch_user_to_directory_owner(data or default_data_directory()))
    ).invite(member, cluster, url, port)
    echo(
        msg(
            "cli_notifier.create_cluster_token",
            t"Create a cluster token: hasys manager invite notifier-{member} --ceiling viewer",
        )
    )
    echo(msg("cli_notifier.run_join", t"Then run this on {member} with both tokens: hasys manager notifier join"))
    click.echo(invitation.token())


@notifier.command("list", short_help="On the manager: show the notifiers and their last contact.")
@output_option("table", "json")
@_MANAGER_DATA_OPTION
def list_(output: str, data: Path | None) -> None:
    """Show the notifiers of this manager, and when each last fetched its settings."""
    with requires_extra("manager"):
        from hasys.manager.data_directory import DataDirectory, default_data_directory
        from hasys.manager.notifier.registry import NotifierRegistry
    registry, rows = (
        NotifierRegistry(DataDirectory(_switch_user_to_directory_owner(data or default_data_directory()))),
        [],
    )
    for entry in registry.entries():
        if not entry.revoked:
            seen = registry.last_seen_at(entry)
            seen_text = "" if seen is None else f"{datetime.fromtimestamp(seen, UTC):%Y-%m-%dT%H:%M:%SZ}"
            rows.append({"name": entry.name, "cluster": entry.cluster, "seen": seen_text})
    if output == "json":
        print_json(rows)
    else:
        print_table(("NAME", "CLUSTER", "LAST SEEN"), [(r["name"], r["cluster"], r["seen"] or "never") for r in rows])


@notifier.command(short_help="On the manager: revoke a member's notifier.")
@click.argument("member")
@_CLUSTER_OPTION
@_MANAGER_DATA_OPTION
def revoke(member: str, cluster: str, data: Path | None) -> None:
    """Revoke the notifier on MEMBER. It deletes its contacts when it next reaches the manager."""
    with requires_extra("manager"):
        from hasys.manager.data_directory import DataDirectory, default_data_directory
        from hasys.manager.notifier.registry import NotifierRegistry
    NotifierRegistry(DataDirectory(_switch_user_to_directory_owner(data or default_data_directory()))).revoke(
        member, cluster
    )
    echo(msg("cli_notifier.revoked", t"The notifier on {member} is revoked."))


@notifier.command(short_help="On a member: set up its notifier.")
@click.argument("notifier_token", required=False)
@click.argument("cluster_token", required=False)
@_NOTIFIER_DATA_OPTION
def join(notifier_token: str | None, cluster_token: str | None, data: Path) -> None:
    """Set up the notifier of this member.

    NOTIFIER_TOKEN is from 'hasys manager notifier invite', CLUSTER_TOKEN from 'hasys manager invite --ceiling viewer'.
    If you omit them, the command prompts for them, which keeps them out of the process list.
    """
    with requires_extra("manager"):
        from hasys.manager.notifier import process
    tokens = (
        notifier_token or click.prompt(translate(msg("cli_notifier.ask_notifier_token", "Notifier token"))),
        cluster_token or click.prompt(translate(msg("cli_notifier.ask_cluster_token", "Cluster token"))),
    )
    asyncio.run(process.join(data, *tokens))
    echo(msg("cli_notifier.joined", "The notifier is set up. Start it: hasys manager notifier install --start"))


@notifier.command(short_help="On a member: run its notifier in the foreground.")
@_NOTIFIER_DATA_OPTION
def run(data: Path) -> None:
    """Run the notifier until it is stopped. It needs no privileges: prefer 'install', which gives it its own user."""
    with requires_extra("manager"):
        from hasys.manager.notifier.process import serve
    log_to_stderr(role="notifier")
    asyncio.run(serve(data.resolve()))


@notifier.command(short_help="On a member: run its notifier as a systemd service.")
@click.option("--start", is_flag=True, help="Write the unit, and start the service now and at each boot (needs root).")
@click.option("--remove", is_flag=True, help="Stop the service and remove the unit, but keep its data (needs root).")
def install(start: bool, remove: bool) -> None:
    """Install the notifier as a systemd service. Without --start or --remove, print its unit.

    It runs as a user of its own that can write only to /var/lib/hasys-notifier.
    """
    service, text = NOTIFIER_SERVICE, render_notifier_unit()
    if remove:
        service.remove(echo)
    elif start:
        with requires_extra("manager"):
            from hasys.manager.notifier.process import read_invitation
        read_invitation(NOTIFIER_DIR)
        service.start(text, echo, warn)
    else:
        click.echo(text)


@notifier.command(short_help="On a member: send a test message to every contact.")
@_NOTIFIER_DATA_OPTION
def test(data: Path) -> None:
    """Send a test message to every contact from this machine, and print the answers."""
    with requires_extra("manager"):
        from hasys.manager.notifier.process import send_test_messages
    results = asyncio.run(send_test_messages(_switch_user_to_directory_owner(data)))
    print_table(
        ("CONTACT", "RESULT", "RESPONSE"),
        [(name, "sent" if sent else "failed", answer) for name, (sent, answer) in results.items()],
    )
    if not results:
        raise Refused(
            msg(
                "cli_notifier.no_contacts",
                "this notifier has no contacts: start it, and add a contact with a rule in the web manager",
            )
        )
    if not all(sent for sent, _ in results.values()):
        raise Refused(
            msg(
                "cli_notifier.contacts_unreachable",
                "some contacts cannot be reached from this machine: check the answers above",
            )
        )


@notifier.command(hidden=True)
@click.argument("key")
def export(key: str) -> None:
    """Print the contacts and rules in an envelope for KEY. 'hasys manager alerts' invokes this command."""
    with requires_extra("manager"):
        from hasys.manager.notifier.process import read_settings
    from hasys.api.schema.node_steps.notifier_steps import SETTINGS_ENTRY
    from hasys.util import envelopes

    settings = asyncio.run(read_settings(_switch_user_to_directory_owner(NOTIFIER_DIR)))
    click.echo(envelopes.seal(key, {SETTINGS_ENTRY: settings.SerializeToString().hex()}))


def _switch_user_to_directory_owner(directory: Path) -> Path:
    """Switch to the user who owns a service's directory, and return a path to the directory that this user can use.

    The service controls the directory's content, including symbolic links and the URLs of contacts, so root must not
    act on it. The path is relative because systemd puts the directory below one that only root may enter.
    """
    try:
        owner = directory.expanduser().stat()
    except FileNotFoundError:
        raise Refused(
            msg("cli_notifier.directory_not_found", t"{directory} does not exist: name the directory with --data")
        ) from None
    if os.geteuid() != 0 or owner.st_uid == 0:
        return directory.expanduser()
    os.chdir(directory.expanduser())
    os.setgroups([])
    os.setgid(owner.st_gid)
    os.setuid(owner.st_uid)
    return Path()
