"""Give pgBackRest a place in a group's repository."""

import hashlib
import os
import pwd
import re
import stat
from collections.abc import Mapping
from pathlib import Path
from urllib.parse import urlsplit

from hasys.config import NodeConfig
from hasys.config.arbiter import ArbiterLocation, parse_location
from hasys.model.backup_setup import DATABASE_SUBDIRECTORY
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.util import backup_secrets
from hasys.util.backup_secrets import CA, DATABASE_PASSPHRASE, PASSPHRASE, REPOSITORY
from hasys.util.files import read_or_empty, replace_file
lazy from hasys.resources.postgresql.local_instance_discovery import find_cluster  # Slow to import.

_KEY_ROUNDS = 600_000


def prepare_database(node: NodeConfig, secrets: str, cluster: str, config: str) -> None:
    files, user = backup_secrets.read_set(node.path, secrets), pwd.getpwnam(find_cluster(cluster).user)
    if config:
        _write_config(Path(config), files, user.pw_gid)
    else:
        _create_directory(Path(files[REPOSITORY], DATABASE_SUBDIRECTORY), user)


def _create_directory(path: Path, user: pwd.struct_passwd) -> None:
    try:
        if not (mode := path.parent.stat().st_mode) & stat.S_IXOTH:  # restic's own directories stay private.
            path.parent.chmod(mode | stat.S_IXOTH)
        path.mkdir(0o750, exist_ok=True)
        if path.stat().st_uid != user.pw_uid and not any(path.iterdir()):
            os.chown(path, user.pw_uid, user.pw_gid, follow_symlinks=False)
    except PermissionError:
        raise Refused(
            msg(
                "backup_setup.cannot_own",
                "the share does not let root give {path} to {user}; on its server, give that directory to the user ID "
                "{uid}",
                path=path,
                user=user.pw_name,
                uid=user.pw_uid,
            )
        ) from None


def choose_passphrase(files: Mapping[str, str]) -> str:
    """Return pgBackRest's passphrase. The database's user can read it, so it must not open the other backups."""
    pattern = Path(backup_secrets.database_config(files[REPOSITORY], "*"))
    for file in pattern.parent.glob(pattern.name):  # A restored file outlasts a change of restic's passphrase.
        if passphrase := _read_passphrase(file):
            return passphrase
    return hashlib.pbkdf2_hmac("sha256", files[PASSPHRASE].strip().encode(), b"hasys-pgbackrest", _KEY_ROUNDS).hex()


def _read_passphrase(config: Path) -> str:
    match = re.search(rb"^repo1-cipher-pass=(\w+)$", read_or_empty(config), re.MULTILINE)
    return match[1].decode() if match else ""


def locate_bucket(files: Mapping[str, str]) -> ArbiterLocation:
    """Return the parts of a set's S3 location. Raises ``Refused``."""
    address = files[REPOSITORY].removeprefix("s3:")
    url = urlsplit(address if "://" in address else f"https://{address}")
    region = backup_secrets.parse_environment(files).get("AWS_DEFAULT_REGION", "")
    return parse_location(f"s3:/{url.path}", f"{url.scheme}://{url.netloc}", region)


def _describe_bucket(files: Mapping[str, str]) -> dict[str, object]:
    location, environment = locate_bucket(files), backup_secrets.parse_environment(files)
    url, (bucket, _, prefix) = urlsplit(location.endpoint), location.path.partition("/")
    return {
        "type": "s3",
        "path": Path("/", prefix, DATABASE_SUBDIRECTORY),
        "s3-bucket": bucket,
        "s3-endpoint": url.hostname,
        "storage-port": url.port or 443,
        "s3-region": location.region,
        "s3-uri-style": "path",
        "s3-key": environment["AWS_ACCESS_KEY_ID"],
        "s3-key-secret": environment["AWS_SECRET_ACCESS_KEY"],
    }


def _write_config(file: Path, files: Mapping[str, str], gid: int) -> None:
    """The file keeps its passphrase. After a restore onto new servers, no other may open the backups."""
    settings = {} if files[REPOSITORY].startswith("/") else _describe_bucket(files)
    settings |= {"cipher-type": "aes-256-cbc", "cipher-pass": _read_passphrase(file) or files[DATABASE_PASSPHRASE]}
    if not file.parent.exists():
        file.parent.mkdir()
        file.parent.chmod(0o755)
    if CA in files:
        settings["storage-ca-file"] = file.with_suffix(".pem")
        replace_file(file.with_suffix(".pem"), files[CA].encode(), 0o640, owner=(0, gid))
    lines = "".join(f"repo1-{key}={value}\n" for key, value in settings.items())
    text = f"# Written by 'hasys data backup'. Changes are overwritten.\n[global]\ncompress-type=zst\n{lines}"
    replace_file(file, text.encode(), 0o640, owner=(0, gid))
