"""Read the files of ``--passphrase-file`` and ``--secret-file``. No error quotes their content."""

import codecs
import re
import secrets
from pathlib import Path

from hasys.config.arbiter import parse_credentials
from hasys.model import text_file_decoding
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.util.backup_secrets import CA, ENVIRONMENT, PASSPHRASE, SSH_KEY

MAX_FILE_BYTES = 10 * 1024
"""An envelope with a whole set must fit into one argument of a step."""
HOST_KEY = "host-key"
"""The fingerprint that an SFTP server must have. Unlike the other files, it does not become part of a set."""
_ALPHABET = "abcdefghjkmnpqrstuvwxyz23456789"
"""It has no characters that look alike, because people copy the passphrase from paper."""
_CERTIFICATE = re.compile(r"-----BEGIN CERTIFICATE-----.*?-----END CERTIFICATE-----", re.DOTALL)
_PRIVATE_KEY = re.compile(r"-----BEGIN ([A-Z ]*PRIVATE KEY)-----.*?-----END \1-----", re.DOTALL)
_ASSIGNMENT = re.compile(r"""(?:export\s+)?(\w+)\s*=\s*(["']?)(.*?)\2(?:\s+#[^"']*)?""")
_HOST_KEY = re.compile(r"""HOST_KEY *= *(["']?)(SHA256:[A-Za-z0-9+/]{43}|)\1""")
_S3_KEYS = ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY")
_VARIABLES = {"s3": (*_S3_KEYS, "AWS_DEFAULT_REGION"), "rest": ("RESTIC_REST_USERNAME", "RESTIC_REST_PASSWORD")}
_ALIASES = {"REGION": "AWS_DEFAULT_REGION", "AWS_REGION": "AWS_DEFAULT_REGION"}


def generate_passphrase() -> str:
    """Return a passphrase of 148 random bits."""
    return "-".join("".join(secrets.choice(_ALPHABET) for _ in range(5)) for _ in range(6))


def read_secret_files(repository: str, passphrase_file: Path | None, secret_file: Path | None) -> dict[str, str]:
    """Return the files of a secret set that these options provide. Raises ``Refused``."""
    files = _read_credentials(repository, secret_file) if secret_file else {}
    return {**files, PASSPHRASE: f"{read_passphrase(passphrase_file)}\n"} if passphrase_file else files


def read_passphrase(file: Path) -> str:
    """Return what ``restic --password-file`` reads from the file, provided that a person could also type it."""
    data = _read(file)
    is_utf16 = data.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE))
    text = data.decode("utf-16" if is_utf16 else "utf-8-sig", "replace")
    if re.search(r"[\x00-\x08\x0e-\x1f\ufeff\ufffd]", text) or not text.strip():
        raise Refused(
            msg("backup_setup.passphrase_not_text", "{path}: expected a passphrase, saved as UTF-8 text", path=file)
        )
    return text.strip()


def _read_credentials(repository: str, file: Path) -> dict[str, str]:
    kind = repository.partition(":")[0]
    text = "\n".join(line.strip() for line in text_file_decoding.decode(str(file), _read(file)).split("\n"))
    if kind == "sftp":
        return _parse_ssh_keys(file, text)
    if kind not in _VARIABLES:
        raise Refused(msg("backup_setup.no_credentials_needed", "a directory needs no --secret-file"))
    certificates = "".join(f"{block}\n" for block in _CERTIFICATE.findall(text))
    text = _CERTIFICATE.sub(lambda block: "\n" * block[0].count("\n"), text)
    environment = _parse_assignments(file, text, _VARIABLES[kind])
    if kind == "s3":
        parse_credentials(environment.encode(), file)
    return {name: content for name, content in ((ENVIRONMENT, environment), (CA, certificates)) if content}


def _parse_ssh_keys(file: Path, text: str) -> dict[str, str]:
    """Refuse any other text, because a mistyped ``HOST_KEY`` would let ``--yes`` trust every server."""
    files = {SSH_KEY: f"{key[0]}\n"} if (key := _PRIVATE_KEY.search(text)) else {}
    rest = "\n".join(line for line in _PRIVATE_KEY.sub("", text).split("\n") if line and not line.startswith("#"))
    if match := _HOST_KEY.fullmatch(rest):
        files[HOST_KEY] = match[2]
    elif rest or not files:
        raise Refused(
            msg(
                "backup_setup.not_ssh_key",
                "{path}: expected a private key of OpenSSH, a line HOST_KEY=SHA256:FINGERPRINT, or both",
                path=file,
            )
        )
    return files


def _parse_assignments(file: Path, text: str, allowed: tuple[str, ...]) -> str:
    """Accept shell assignments and the credentials file of AWS. Other variables could make restic run a program."""
    lines = []
    for number, line in enumerate(text.split("\n"), 1):
        if not line or line.startswith(("#", ";", "[")):
            continue
        match = _ASSIGNMENT.fullmatch(line)
        if not match or (name := _ALIASES.get(match[1].upper(), match[1].upper())) not in allowed:
            raise Refused(
                msg(
                    "backup_setup.unknown_setting",
                    "{path}:{line}: expected NAME=VALUE, where NAME is one of {names}",
                    path=file,
                    line=number,
                    names=", ".join(allowed),
                )
            )
        lines.append(f"{name}={match[3]}\n")
    return "".join(sorted(lines))


def _read(file: Path) -> bytes:
    try:
        with file.open("rb") as stream:
            data = stream.read(MAX_FILE_BYTES + 1)
    except OSError as error:
        raise Refused(f"{file}: {error.strerror}") from None
    if len(data) > MAX_FILE_BYTES:
        raise Refused(
            msg("backup_setup.file_too_large", "{path} has more than {count} bytes", path=file, count=MAX_FILE_BYTES)
        )
    return data
