"""Give nodes the programs and the secrets for a backup repository."""

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Protocol

from hasys.api.schema.node_steps import backup_setup_steps as steps
from hasys.features.backups.workflow.data.secret_files import HOST_KEY, generate_passphrase
from hasys.model.backup_setup import RESTIC, SSH, Access, Envelope, HostKey, NodeFacts
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.util.backup_secrets import KNOWN_HOSTS, PASSPHRASE
from hasys.workflows.node_calls import call_step

if TYPE_CHECKING:
    from hasys.api.client import Client


class Dialog(Protocol):
    """The user's part in a setup."""

    def report(self, line: str) -> None: ...

    def warn(self, line: str) -> None: ...

    def confirm(self, question: str) -> bool: ...

    def trust(self, key: HostKey) -> None:
        """Raise ``Refused`` unless the user accepts the key of the SFTP server."""

    def authorize(self, repository: str, host_key: HostKey, line: str) -> bool:
        """Try to add a line to ``authorized_keys`` on the SFTP server, and return whether that has worked."""

    def show_passphrase(self, passphrase: str) -> None:
        """Show a generated passphrase, unless the output may end up in a log."""


def list_programs(repository: str) -> list[str]:
    return [RESTIC, SSH] if repository.startswith("sftp:") else [RESTIC]


def describe_installations(facts: Mapping[str, NodeFacts]) -> list[str]:
    return [
        msg("backup_setup.plan_install", "{node} needs {names}", node=node, names=", ".join(found.missing_programs))
        for node, found in facts.items()
        if found.missing_programs
    ]


async def install_programs(cluster: Client, facts: Mapping[str, NodeFacts], dialog: Dialog) -> None:
    """Install what the nodes lack, if the user agrees. Raises ``Refused``."""
    lines = describe_installations(facts)
    for line in lines:
        dialog.report(line)
    if lines and not dialog.confirm(msg("backup_setup.confirm_install", "Install these packages?")):
        raise Refused(msg("cli_module.not_confirmed", "nothing was changed; add --yes to apply it"))
    for node, found in facts.items():
        if found.missing_programs:
            dialog.report(msg("backup_setup.installing", t"installing packages on {node} ..."))
            await call_step(cluster, node, steps.install(list(found.missing_programs)))


async def connect_repository(
    cluster: Client, node: str, repository: str, base: str, files: Mapping[str, str], dialog: Dialog, *, create: bool
) -> Access:
    """Store a set that opens the repository on one node. Its set ``base``, if any, provides what ``files`` lacks."""
    given, host_key = dict(files), HostKey("", "")

    async def connect() -> Access:
        return await call_step(
            cluster, node, steps.connect(repository, base, await _seal(cluster, node, given), create)
        )

    if repository.startswith("sftp:"):
        host_key = await call_step(cluster, node, steps.read_host_key(repository, base))
        _check_host_key(host_key, given.pop(HOST_KEY, None), dialog)
        given[KNOWN_HOSTS] = host_key.known_hosts
    access = await connect()
    if access.rejected_key and dialog.authorize(repository, host_key, access.rejected_key):
        access = await connect()
    if not (access.secrets or access.rejected_key):
        dialog.show_passphrase(passphrase := generate_passphrase())
        given[PASSPHRASE] = f"{passphrase}\n"
        access = await connect()
    if access.rejected_key:
        raise Refused(
            msg(
                "backup_setup.key_rejected",
                "the SFTP server does not accept the cluster's key; add this line to ~/.ssh/authorized_keys of the "
                "account there, and run this command again:\n  {line}",
                line=access.rejected_key,
            )
        )
    return access


async def preview_host_key(cluster: Client, repository: str, facts: Mapping[str, NodeFacts]) -> HostKey | None:
    """Return the key of an SFTP server, unless no node can read it without installing ssh."""
    for node, found in facts.items():
        if repository.startswith("sftp:") and SSH not in found.missing_programs:
            return await call_step(cluster, node, steps.read_host_key(repository, next(iter(found.secret_sets), "")))
    return None


def _check_host_key(key: HostKey, expected: str | None, dialog: Dialog) -> None:
    """An ``expected`` fingerprint answers the question about a new server. An empty one accepts only a known server."""
    if key.has_changed and expected in (None, "", key.fingerprint):
        dialog.trust(key)
    elif expected is None:
        if not key.is_trusted:
            dialog.trust(key)
    elif key.fingerprint != expected and (expected or not key.is_trusted):
        raise Refused(
            msg(
                "backup_setup.unconfirmed_host_key",
                "the SFTP server has the key {key}, which you have not confirmed; compare it with the server's own "
                "fingerprint, and then confirm it in the web manager's form, or as HOST_KEY in --secret-file",
                key=key.fingerprint,
            )
        )


async def copy_secrets(cluster: Client, secrets: str, source: str, nodes: Sequence[str]) -> None:
    """Copy a set from one node to others."""
    for node in (node for node in nodes if node != source):
        key = await call_step(cluster, node, steps.create_key())
        envelope = await call_step(cluster, source, steps.export_secrets(secrets, key))
        await call_step(cluster, node, steps.import_secrets(secrets, envelope))


async def _seal(cluster: Client, node: str, files: Mapping[str, str]) -> Envelope:
    if not files:
        return Envelope()
    try:
        from hasys.util.envelopes import seal  # It needs cryptography, which the standalone client lacks.
    except ModuleNotFoundError:
        raise Refused(
            msg("backup_setup.needs_node", "this client cannot encrypt secrets; run the command on a node")
        ) from None
    key = await call_step(cluster, node, steps.create_key())
    return Envelope(key, seal(key, files))
