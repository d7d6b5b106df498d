"""The location of a two-node cluster's arbiter, as one line of text. This module does no I/O.

The forms are ``/dev/sdx``, ``nfs:/mnt/nas``, ``smb:/mnt/nas`` and ``s3://BUCKET/PREFIX?endpoint=URL&region=NAME``. The
text never contains a secret, so it may be logged.
"""

import re
from pathlib import PurePosixPath
from urllib.parse import urlsplit

from hasys.model.coded_messages import msg
from hasys.model.errors import ConfigRefused
from hasys.model.value_class import value_class

DISK, NFS, SMB, S3 = "disk", "nfs", "smb", "s3"
"""The kinds of storage."""
CREDENTIALS_FILE, CA_FILE = "arbiter.secret", "arbiter-ca.crt"
"""The files for a bucket. They lie next to node.yaml, so that ``hasys join`` and backups include them."""
DEFAULT_REGION = "us-east-1"

_BUCKET_PATH = re.compile(r"[A-Za-z0-9][\w.-]{1,254}(/\w[\w.-]*)*", re.ASCII)
_ENDPOINT = re.compile(r"https?://([\w-]+(\.[\w-]+)*|\[[0-9A-Fa-f:.]+\])(:\d{1,5})?", re.ASCII)
_REGION = re.compile(r"[\w-]{1,64}", re.ASCII)
_CREDENTIAL = re.compile(r"^[ \t]*(?:export )?aws_(\w+)[ \t]*=[ \t]*(\S+)\s*$", re.IGNORECASE | re.MULTILINE | re.ASCII)


@value_class
class ArbiterLocation:
    """The storage that holds the locks. ``str`` returns the text that :func:`parse_location` accepts."""

    kind: str
    path: str
    """An absolute path, or ``BUCKET/PREFIX``."""
    endpoint: str = ""
    region: str = ""

    @property
    def name(self) -> str:
        """The short form for messages."""
        return f"s3://{self.path}" if self.kind == S3 else self.path

    def __str__(self) -> str:
        if self.kind == S3:
            return f"{self.name}?endpoint={self.endpoint}&region={self.region}"
        return self.path if self.kind == DISK else f"{self.kind}:{self.path}"


def parse_location(text: str, endpoint: str = "", region: str = "") -> ArbiterLocation:
    """Parse a location. ``endpoint`` and ``region`` replace the parameters of an ``s3://`` URL.

    Raise :class:`ConfigRefused`. The error quotes no URL, because a user may have put a secret into it.
    """
    if text.startswith("s3://"):
        return _parse_bucket(text.removeprefix("s3://"), endpoint, region)
    kind, _, path = text.partition(":") if text.startswith((f"{NFS}:", f"{SMB}:")) else (DISK, "", text)
    if "://" in text or ":/" in path.partition("/")[0] + "/" or text.startswith(("//", "\\\\")):
        raise ConfigRefused(
            msg(
                "arbiter_location.remote_path",
                "expected a local path or s3://BUCKET; to use a share, mount it and specify a directory on it",
            )
        )
    if not path.startswith("/") or not path.isprintable():
        raise ConfigRefused(
            msg(
                "node_config.arbiter_not_absolute",
                t"{path!r} is not an absolute path; use one such as /dev/disk/by-id/...",
            )
        )
    return ArbiterLocation(kind, str(PurePosixPath(path)))


def _parse_bucket(text: str, endpoint: str, region: str) -> ArbiterLocation:
    path, _, query = text.partition("?")
    parameters = dict(item.partition("=")[::2] for item in query.split("&") if item)
    path, endpoint = path.rstrip("/"), (endpoint or parameters.get("endpoint", "")).rstrip("/")
    region = region or parameters.get("region", "")
    if not _BUCKET_PATH.fullmatch(path) or set(parameters) - {"endpoint", "region"}:
        raise ConfigRefused(
            msg(
                "arbiter_location.invalid_bucket",
                "expected s3://BUCKET or s3://BUCKET/PREFIX, made of letters, digits, '.', '_' and '-'; the "
                "credentials belong in the file of --arbiter-credentials",
            )
        )
    if not _ENDPOINT.fullmatch(endpoint) or not _has_valid_port(endpoint):
        raise ConfigRefused(
            msg(
                "arbiter_location.invalid_endpoint",
                "a bucket requires an endpoint without a path or a user, such as --arbiter-endpoint "
                "https://s3.example.com:9000",
            )
        )
    if not region:
        aws_region = re.fullmatch(r"https?://s3\.([a-z0-9-]+)\.amazonaws\.com", endpoint)
        region = aws_region[1] if aws_region else DEFAULT_REGION
    if not _REGION.fullmatch(region):
        raise ConfigRefused(msg("arbiter_location.invalid_region", "expected a region such as eu-west-1"))
    return ArbiterLocation(S3, path, endpoint, region)


def _has_valid_port(endpoint: str) -> bool:
    try:
        return urlsplit(endpoint).port != 0
    except ValueError:
        return False


def parse_credentials(content: bytes, source: object) -> tuple[str, str]:
    """Return the access key and the secret key from an AWS credentials file or a file of shell assignments.

    Raise :class:`ConfigRefused` with ``source``, and never with any of the content.
    """
    text = content.decode("utf-16" if content.startswith((b"\xff\xfe", b"\xfe\xff")) else "utf-8-sig", "replace")
    found = [(name.lower(), value.strip("\"'")) for name, value in _CREDENTIAL.findall(text)]
    if any(name == "session_token" for name, _ in found):
        raise ConfigRefused(
            msg(
                "arbiter_location.temporary_credentials",
                "{path}: temporary credentials expire; use an access key without a session token",
                path=source,
            )
        )
    keys = [[value for name, value in found if name == wanted] for wanted in ("access_key_id", "secret_access_key")]
    if any(len(values) != 1 or not re.fullmatch(r"[!-~]+", values[0]) for values in keys):
        raise ConfigRefused(
            msg(
                "arbiter_location.invalid_credentials",
                "{path}: expected exactly one line aws_access_key_id = ... and one line aws_secret_access_key = ...",
                path=source,
            )
        )
    return keys[0][0], keys[1][0]
