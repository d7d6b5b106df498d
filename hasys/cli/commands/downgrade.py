"""The ``hasys data downgrade`` command. It needs neither a majority nor the other node."""

from pathlib import Path

import click

from hasys.cli.confirmation import confirm
from hasys.cli.name_completion import GROUP
from hasys.cli.output.printing import print_message
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.node.config_discovery import load_local_config
from hasys.reconciler.upgrades.requests import Refusal, permission_file, refusal_file
from hasys.util import dataclass_json


@click.command()
@click.argument("group", type=GROUP)
@click.option(
    "--config", type=click.Path(path_type=Path), metavar="FILE",
    help="The member's node.yaml. Default: this machine's, in /etc/hasys.",
)  # fmt: skip
@click.option("-y", "--yes", is_flag=True, help="Do not ask for confirmation.")
def downgrade(group: str, config: Path | None, yes: bool) -> None:
    """Let this node start GROUP although its programs are older than the data.

    hasys refuses such a start, because a newer version may have migrated the data. Prefer to install that version.
    Run this command as root on the node that has refused. It changes neither packages nor the application's data.

    If a postponed package script keeps failing and you have migrated the data yourself, it skips that script instead.
    """
    node = load_local_config(config)
    file = refusal_file(node, Path(group).name)
    try:
        refusal: Refusal = dataclass_json.decode(Refusal, file.read_bytes())
    except PermissionError:
        raise Refused(
            msg("local_member.root_required", "only root can read {path}; run this command with sudo", path=file.parent)
        ) from None
    except FileNotFoundError:
        raise Refused(
            msg(
                "cli_downgrade.not_refused",
                "{node} has not refused to start {group} because of its packages; see 'hasys status {group}'",
                node=node.name,
                group=group,
            )
        ) from None
    if not refusal.needed:
        print_message(
            msg(
                "cli_downgrade.script_skipped",
                "at the next 'hasys restart {group}', the failed script of {package} will count as finished, so you "
                "must have migrated the data yourself",
                group=group,
                package=", ".join(refusal.installed),
            )
        )
    for name, needed in refusal.needed.items():
        print_message(
            msg(
                "cli_downgrade.plan",
                "{package} {version} will run on data that {needed} may have migrated, which can damage the data",
                package=name,
                version=refusal.installed[name],
                needed=needed,
            )
        )
    if not yes:
        confirm(default=False)
    file.rename(permission_file(node, file.stem))
    if not refusal.needed:
        return
    print_message(
        msg(
            "cli_downgrade.allowed",
            "{node} may now start {group}; if another node has the group, run 'hasys switchover {group} --to {node}'",
            node=node.name,
            group=group,
        )
    )
