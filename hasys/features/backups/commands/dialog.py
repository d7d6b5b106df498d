"""The questions and messages of a setup of backups."""

import sys
import tempfile
from dataclasses import dataclass
from pathlib import Path

import click

from hasys.cli.output.printing import print_message
from hasys.cli.output_translation import translate, warn
from hasys.model.backup_location import parse_sftp_server
from hasys.model.backup_setup import HostKey
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.util import commands

_LOGIN_TIMEOUT_SECONDS = 600.0


def is_interactive() -> bool:
    return sys.stdin.isatty() and sys.stdout.isatty()


@dataclass(frozen=True, slots=True)
class TerminalDialog:
    """Implements :class:`hasys.features.backups.workflow.data.access.Dialog`.

    Without a terminal, only ``yes`` gives consent.
    """

    yes: bool
    uses_stderr: bool = False

    def report(self, line: str) -> None:
        (warn if self.uses_stderr else print_message)(line)

    def warn(self, line: str) -> None:
        warn(msg("cli_member.warning", "warning: {message}", message=line))

    def confirm(self, question: str) -> bool:
        return self.yes or (sys.stdin.isatty() and click.confirm(translate(question, err=True), None, err=True))

    def show_host_key(self, key: HostKey) -> None:
        self.report(msg("cli_data.host_key", "The key of the SFTP server is {key}", key=key.fingerprint))
        if key.has_changed:
            self.warn(
                msg(
                    "cli_data.host_key_changed",
                    "the server had another key before; unless it was reinstalled, another machine may be "
                    "impersonating it",
                )
            )

    def trust(self, key: HostKey) -> None:
        self.show_host_key(key)
        is_accepted = self.confirm(msg("cli_data.confirm_host_key", "Trust this server?"))
        if key.has_changed and (self.yes or not is_accepted):
            raise Refused(
                msg("cli_data.new_key_refused", "to accept the new key, run this command on a terminal without --yes")
            )
        if not is_accepted:
            raise Refused(msg("cli_module.not_confirmed", "nothing was changed; add --yes to apply it"))

    def authorize(self, repository: str, host_key: HostKey, line: str) -> bool:
        if self.yes or not is_interactive():
            return False
        user, host, port = parse_sftp_server(repository) or ("", "", "")
        account = f"{user}@{host}" if user else host
        self.report(msg("cli_data.authorizing", "Logging in to {name} once, to add the cluster's key.", name=account))
        with tempfile.TemporaryDirectory() as directory:
            key, hosts = Path(directory, "hasys.pub"), Path(directory, "hosts")
            key.write_text(f"{line}\n")
            hosts.write_text(host_key.known_hosts)
            # With -s, this also works for an account that has no shell. ssh asks for the password itself.
            argv = ["ssh-copy-id", "-f", "-s", "-i", str(key), "-o", f"UserKnownHostsFile={hosts}"]
            argv += ["-o", "StrictHostKeyChecking=yes", *(["-o", f"Port={port}"] if port else ()), account]
            try:
                (Path.home() / ".ssh").mkdir(0o700, exist_ok=True)  # ssh-copy-id keeps its temporary files there.
                commands.run(argv, timeout=_LOGIN_TIMEOUT_SECONDS)
            except OSError as error:
                self.warn(str(error))
                return False
        return True

    def show_passphrase(self, passphrase: str) -> None:
        if sys.stdout.isatty():
            self.report(
                msg(
                    "cli_data.passphrase",
                    "This passphrase encrypts the backups. Save it now, for example in a password manager:",
                )
            )
            click.echo(f"\n    {passphrase}\n")
