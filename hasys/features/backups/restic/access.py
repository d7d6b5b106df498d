"""Turn a location and a directory of secrets into restic's options and environment."""

import os
from pathlib import Path
from urllib.parse import quote

from hasys.features.backups.restic.errors import RepositoryError, SecretsMissing
from hasys.model.backup_location import check_location, parse_sftp_server
from hasys.model.coded_messages import concat, msg
from hasys.util.backup_secrets import CA, ENVIRONMENT, KNOWN_HOSTS, PASSPHRASE, REPOSITORY, SSH_KEY
from hasys.util.files import read_or_empty

_S3_KEYS = ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY")
_REST_KEYS = ("RESTIC_REST_USERNAME", "RESTIC_REST_PASSWORD")
VARIABLES = (*_S3_KEYS, "AWS_SESSION_TOKEN", "AWS_DEFAULT_REGION", *_REST_KEYS)
"""The variables that credentials may set. Others could make restic run a program."""
_INHERITED = ("PATH", "HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY", "http_proxy", "https_proxy", "no_proxy")


def build_access(location: str, secrets: Path) -> tuple[list[str], dict[str, str]]:
    """Return the options and the whole environment. Raises :class:`RepositoryError`."""
    if problem := check_location(location):
        raise RepositoryError(concat("repository: ", problem))
    # Credentials must not reach another server than the one for which they were given.
    intended = os.fsdecode(read_or_empty(secrets / REPOSITORY)).strip()
    if not read_or_empty(secrets / PASSPHRASE).strip() or intended not in ("", location):
        raise SecretsMissing(
            msg(
                "restic.no_passphrase",
                "this node does not have the passphrase of {repository}; run "
                "'hasys data backup GROUP --repository REPOSITORY --passphrase-file FILE'",
                repository=location,
            )
        )
    pairs = (line.partition("=") for line in os.fsdecode(read_or_empty(secrets / ENVIRONMENT)).splitlines())
    environment = {name: value for name, _, value in pairs if name in VARIABLES}
    # Without keys, restic would ask the metadata service of a cloud for those of the machine.
    if location.startswith("s3:") and not all(map(environment.get, _S3_KEYS)):
        raise SecretsMissing(
            msg(
                "restic.no_s3_keys",
                "{repository} needs AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY; give them with --secret-file",
                repository=location,
            )
        )
    user, password = (quote(environment.pop(name, ""), "") for name in _REST_KEYS)  # restic 0.14 ignores these.
    url = location.replace("://", f"://{user}:{password}@", 1) if user and location.startswith("rest:") else location
    environment |= {name: os.environ[name] for name in _INHERITED if name in os.environ}
    environment |= {"RESTIC_REPOSITORY": url, "RESTIC_PASSWORD_FILE": str(secrets / PASSPHRASE), "TZ": "UTC"}
    options = [f"--cacert={secrets / CA}"] if (secrets / CA).exists() else []
    if ssh := ssh_command(location, secrets):
        words = " ".join(f"'{word}'" for word in (*ssh, "-s", "sftp")).replace('"', '""')
        options.append(f'--option="sftp.command={words}"')  # restic reads the value as CSV.
    return options, environment


def ssh_command(location: str, secrets: Path) -> list[str]:
    """Return the command that connects to the server of an SFTP location, or nothing for another location."""
    if (server := parse_sftp_server(location)) is None:
        return []
    user, host, port = server
    settings = ["BatchMode=yes", "StrictHostKeyChecking=yes", "ConnectTimeout=20", "ServerAliveInterval=30"]
    settings += [f"{name}={value}" for name, value in (("User", user), ("Port", port)) if value]
    if (secrets / SSH_KEY).exists():
        settings += [f'IdentityFile="{secrets / SSH_KEY}"', "IdentitiesOnly=yes"]
    if (secrets / KNOWN_HOSTS).exists():
        settings += [f'UserKnownHostsFile="{secrets / KNOWN_HOSTS}"', "UpdateHostKeys=no"]
    return ["ssh", *(f"-o{setting}" for setting in settings), host]
