"""The options that name a repository and its secrets."""

import posixpath
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import click

from hasys.api.schema.node_steps import backup_setup_steps as steps
from hasys.cli.cluster_connection import ClusterClient, run_even_alone
from hasys.cli.cluster_context_selection import require_context_path
from hasys.features.backups.commands.dialog import TerminalDialog
from hasys.features.backups.workflow.data.access import connect_repository, install_programs, list_programs
from hasys.features.backups.workflow.data.listing import Source
from hasys.features.backups.workflow.data.secret_files import read_secret_files
from hasys.model.backup_location import check_location
from hasys.model.backup_setup import Access
from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError, Refused
from hasys.node.config_discovery import find_own_member
from hasys.workflows.node_calls import call_step, reachable_servers


def parse_repository(text: str) -> str:
    """Return the one spelling under which the nodes know a repository. Raises ``click.BadParameter``."""
    if problem := check_location(text):
        raise click.BadParameter(problem)
    shorter = posixpath.normpath(f"/{text.lstrip('/')}") if text.startswith("/") else text.rstrip("/")
    return text if check_location(shorter) else shorter


def repository_options[CommandFunction: Callable[..., object]](command: CommandFunction) -> CommandFunction:
    """Add ``--repository``, ``--passphrase-file`` and ``--secret-file``."""
    file = click.Path(path_type=Path)
    for option in (
        click.option("--secret-file", type=file, metavar="FILE",
                     help="The credentials of S3 or a REST server as NAME=VALUE lines. For SFTP, a private key, "
                          "a line HOST_KEY=FINGERPRINT, or both."),
        click.option("--passphrase-file", type=file, metavar="FILE", help="A file with the repository's passphrase."),
        click.option("--repository", type=parse_repository, metavar="REPOSITORY",
                     callback=lambda _, __, text: text or "",
                     help="A directory that all nodes share, sftp:USER@HOST:PATH, s3:HOST/BUCKET or rest:URL."),
    ):  # fmt: skip
        command = option(command)
    return command


def open_repository(
    repository: str, passphrase_file: Path | None, secret_file: Path | None, yes: bool
) -> tuple[str, str]:
    """Return a node that can now read an existing repository, preferably this one, and the name of its secret set."""
    node, access = _connect(repository, passphrase_file, secret_file, yes)
    return node, access.secrets


@contextmanager
def borrow_repository(
    repository: str, passphrase_file: Path | None, secret_file: Path | None, yes: bool
) -> Iterator[Source]:
    """Like :func:`open_repository`, but leave no new secrets on the node. They may be able to delete the backups."""
    node, access = _connect(repository, passphrase_file, secret_file, yes)
    try:
        yield Source((node,), repository, access.secrets)
    finally:
        if access.is_new_set:
            with suppress(HasysError):
                run_even_alone(lambda cluster: _discard(cluster, node, access.secrets))


async def _discard(cluster: ClusterClient, node: str, secrets: str) -> None:
    if all(obj.group.spec.backup.secrets != secrets for obj in (await cluster.list("Group")).objects):
        await call_step(cluster, node, steps.discard_secrets(secrets))


def _connect(repository: str, passphrase_file: Path | None, secret_file: Path | None, yes: bool) -> tuple[str, Access]:
    files, dialog = read_secret_files(repository, passphrase_file, secret_file), TerminalDialog(yes, uses_stderr=True)
    own = find_own_member(require_context_path())

    async def connect(cluster: ClusterClient) -> tuple[str, Access]:
        node = own.name if own and own.me.runs_groups else next(iter(await reachable_servers(cluster)), "")
        if not node:
            raise Refused(msg("cli_data.no_server", "no server is Ready; see 'hasys status'"))
        facts = await call_step(cluster, node, steps.inspect(repository, list_programs(repository), {}))
        await install_programs(cluster, {node: facts}, dialog)
        base = next(iter(facts.secret_sets), "")
        return node, await connect_repository(cluster, node, repository, base, files, dialog, create=False)

    return run_even_alone(connect)
