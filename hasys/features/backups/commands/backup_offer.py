"""Offer backups for a new group. The group is complete without them, so nothing here makes ``hasys protect`` fail."""

from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

import click

from hasys.cli.output.printing import print_message
from hasys.cli.output_translation import translate, warn
from hasys.features.backups.commands.backup import set_up
from hasys.features.backups.commands.dialog import TerminalDialog, is_interactive
from hasys.features.backups.commands.repository import parse_repository
from hasys.features.backups.workflow.data.group_data import not_set_up_message
from hasys.features.backups.workflow.data.setup_plan import Settings
from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError
from hasys.v1 import objects_pb2 as pb


def offer_backups(group: str, objects: Sequence[pb.Object], may_ask: bool) -> None:
    """Ask for a repository on a terminal. Otherwise print the command, but not to the output that scripts read."""
    if not any(obj.HasField("replicated_directory") or obj.HasField("postgresql") for obj in objects):
        return
    if may_ask and is_interactive():
        dialog = TerminalDialog(yes=False)
        try:
            with suppress(click.Abort):
                if repository := _ask_for_repository():
                    set_up(group, Settings(repository), None, _ask_for_credentials(repository), dialog)
                    return
        except HasysError as error:
            dialog.warn(str(error))
    warn(not_set_up_message(group))


def _ask_for_repository() -> str:
    print_message(
        msg(
            "protect.backup_offer",
            "Mistakes and ransomware reach every replica. hasys can back up the data to a directory that all servers "
            "share, to sftp:USER@HOST:PATH or to s3:HOST/BUCKET.",
        )
    )
    question = translate(msg("protect.backup_prompt", "Repository for the backups (Enter to skip)"))
    return str(click.prompt(question, "", show_default=False, value_proc=_parse_answer))


def _parse_answer(text: str) -> str:
    return "" if text.strip().lower() in ("", "n", "no") else parse_repository(text.strip())


def _ask_for_credentials(repository: str) -> Path | None:
    if not repository.startswith("s3:"):
        return None
    question = msg("protect.backup_credentials", "File with AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY")
    return Path(click.prompt(translate(question))).expanduser()
