"""The keys with which the nodes and an SFTP server recognize each other."""

import tempfile
from pathlib import Path

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from hasys.config import NodeConfig
from hasys.model.backup_location import parse_sftp_server
from hasys.model.backup_setup import HostKey
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.util import backup_secrets, commands
from hasys.util.backup_secrets import KNOWN_HOSTS, SSH_KEY
from hasys.util.files import ensure_private_directory, read_or_empty, replace_file

_TIMEOUT_SECONDS = 30.0
_NO_LOGIN = "PreferredAuthentications=none"
_DENIED, _CHANGED = "Permission denied", "IDENTIFICATION HAS CHANGED"


def read_host_key(config: NodeConfig, repository: str, base: str) -> HostKey:
    """The key is trusted if the set ``base`` has it. Without such a set, root's known hosts decide."""
    with tempfile.TemporaryDirectory(dir=config.run_dir) as directory:
        file = Path(directory, KNOWN_HOSTS)
        # Unlike ssh-keyscan, ssh follows the aliases and jump hosts in root's settings, as it will for restic.
        errors = _connect(repository, _NO_LOGIN, "StrictHostKeyChecking=accept-new", *_only_hosts_in(file))
        if not (known_hosts := read_or_empty(file).decode()):
            raise Refused(
                msg("backup_setup.ssh_failed", "cannot reach the SFTP server: {output}", output=errors.strip()[-300:])
            )
        fingerprint = commands.run(["ssh-keygen", "-lf", str(file)], timeout=_TIMEOUT_SECONDS).stdout.split()[1]
    if pinned := base and backup_secrets.read_set(config.path, base).get(KNOWN_HOSTS):
        is_same = pinned.split()[-1] == known_hosts.split()[-1]
        return HostKey(known_hosts, fingerprint, is_trusted=is_same, has_changed=not is_same)
    errors = _connect(repository, _NO_LOGIN, "StrictHostKeyChecking=yes", "LogLevel=DEBUG1")
    return HostKey(known_hosts, fingerprint, _DENIED in errors and fingerprint in errors, _CHANGED in errors)


def provide_key(config: NodeConfig) -> str:
    """Return this node's key for new sets. It stays the same, so a repeated setup uses the one that was authorized."""
    file = backup_secrets.secrets_root(config.path) / "default.ssh-key"
    if not file.exists():
        ensure_private_directory(file.parent)
        key = Ed25519PrivateKey.generate()
        replace_file(file, key.private_bytes(Encoding.PEM, PrivateFormat.OpenSSH, NoEncryption()))
    return file.read_text()


def find_rejected_key(config: NodeConfig, repository: str, secrets: Path) -> str:
    """Return the line for ``authorized_keys`` if the server rejects the key in this directory, and otherwise ""."""
    key = secrets / SSH_KEY
    public = commands.output_or_empty(["ssh-keygen", "-y", "-P", "", "-f", str(key)], timeout=_TIMEOUT_SECONDS)
    if not public:
        raise Refused(msg("backup_setup.ssh_key_unusable", "the SSH key is damaged, or needs a passphrase"))
    options = f'IdentityFile="{key}"', "IdentitiesOnly=yes", "StrictHostKeyChecking=yes"
    if _DENIED not in _connect(repository, *options, *_only_hosts_in(secrets / KNOWN_HOSTS)):
        return ""
    return " ".join(("restrict", *public.split()[:2], f"hasys-{config.cluster}"))


def _only_hosts_in(file: Path) -> tuple[str, ...]:
    return f'UserKnownHostsFile="{file}"', "GlobalKnownHostsFile=/dev/null", "HashKnownHosts=no", "CheckHostIP=no"


def _connect(repository: str, *options: str) -> str:
    """Open and close an SFTP session, and return the errors of ssh."""
    user, host, port = parse_sftp_server(repository) or ("", "", "")
    options += ("BatchMode=yes", "ConnectTimeout=15", "ControlPath=none", "UpdateHostKeys=no")
    options += (*([f"User={user}"] if user else ()), *([f"Port={port}"] if port else ()))
    argv = ["ssh", *(f"-o{option}" for option in options), "-s", "--", host, "sftp"]
    return commands.run(argv, timeout=_TIMEOUT_SECONDS, check=False).stderr
