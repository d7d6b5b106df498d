"""Get the passphrase of a cluster backup from a file, or else from the person at the terminal.

hasys neither generates nor stores this passphrase, because the backup must be readable when all servers are lost.
"""

from pathlib import Path

import click

from hasys.cli.manager_rights import is_interactive
from hasys.cli.output_translation import echo, translate
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.node.recovery.backup_encryption import MIN_PASSPHRASE_LENGTH, decrypt, list_forms, read_passphrase


def choose_passphrase(file: Path | None) -> bytes:
    """Return the passphrase for a new backup. Raises ``Refused``."""
    if file is not None:
        return read_passphrase(file)
    if not is_interactive():
        raise Refused(
            msg(
                "cli_backup.passphrase_required",
                "no backup was written, because it needs a passphrase; add --passphrase-file FILE and keep a copy of "
                "that file outside the cluster, or add --no-encryption",
            )
        )
    advice = msg(
        "cli_backup.choose_passphrase",
        "Choose a passphrase of at least {count} characters, and keep it outside the cluster. Without it, nobody can "
        "restore this backup.",
        count=MIN_PASSPHRASE_LENGTH,
    )
    echo(advice, err=True)
    if not (forms := list_forms(typed := _ask())):
        raise Refused(msg("cli_backup.typed_too_short", "the passphrase is too short, so no backup was written"))
    if _ask(msg("cli_backup.repeat_passphrase", "Repeat the passphrase")) != typed:
        raise Refused(msg("cli_backup.typed_differently", "the passphrases differ, so no backup was written"))
    return forms[0]


def read_backup_file(file: Path, passphrase_file: Path | None) -> bytes:
    """Return the content of a backup, decrypted if necessary. Raises ``Refused`` or ``OSError``."""
    return decrypt(file.read_bytes(), passphrase_file, _ask if is_interactive() else None)


def _ask(prompt: str = "") -> bytes:
    question = translate(prompt or msg("cli_backup.ask_passphrase", "Passphrase of the backup"), err=True)
    return str(click.prompt(question, hide_input=True, err=True)).encode(errors="surrogateescape")
