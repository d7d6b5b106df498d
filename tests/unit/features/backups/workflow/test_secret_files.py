"""Test the files of ``--passphrase-file`` and ``--secret-file`` as people save them."""

from pathlib import Path

import pytest

from hasys.features.backups.workflow.data.secret_files import read_passphrase, read_secret_files
from hasys.model.errors import Refused
from tests.support.messages import pattern

BUCKET = "s3:storage.example/backups"
KEYS = "AWS_ACCESS_KEY_ID=id\nAWS_SECRET_ACCESS_KEY=hidden/+=\n"
CERTIFICATE = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n"


def save(directory: Path, text: str, encoding: str = "utf-8") -> Path:
    (file := directory / "file").write_bytes(text.encode(encoding))
    return file


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
@pytest.mark.parametrize("end", ["", "\n", " \r\n\r\n"])
def test_an_editor_does_not_change_the_passphrase(tmp_path: Path, encoding: str, end: str) -> None:
    assert read_passphrase(save(tmp_path, f"암호 §§ text{end}", encoding)) == "암호 §§ text"


@pytest.mark.parametrize(
    ("text", "encoding"), [("test§§test", "cp1252"), ("암호", "cp949"), ("text", "utf-16-le"), (" \n", "utf-8")]
)
def test_a_passphrase_that_nobody_could_type_is_refused(tmp_path: Path, text: str, encoding: str) -> None:
    with pytest.raises(Refused, match=pattern("backup_setup.passphrase_not_text")):
        read_passphrase(save(tmp_path, text, encoding))


@pytest.mark.parametrize(
    "text",
    [
        KEYS,
        "# Backups\nexport AWS_SECRET_ACCESS_KEY='hidden/+='\nexport AWS_ACCESS_KEY_ID=\"id\"  # The new one\n",
        "[default]\naws_access_key_id = id\naws_secret_access_key = hidden/+= \n",
    ],
)
def test_credentials_have_one_stored_form(tmp_path: Path, text: str) -> None:
    file = save(tmp_path, (text + CERTIFICATE).replace("\n", "\r\n"), "utf-16")
    assert read_secret_files(BUCKET, None, file) == {"environment": KEYS, "ca.pem": CERTIFICATE}


@pytest.mark.parametrize(
    ("repository", "text", "code"),
    [
        (BUCKET, f"{KEYS}RESTIC_PASSWORD_COMMAND=hidden", "backup_setup.unknown_setting"),
        (BUCKET, "hidden", "backup_setup.unknown_setting"),
        (BUCKET, "AWS_SECRET_ACCESS_KEY=hidden", "arbiter_location.invalid_credentials"),
        (BUCKET, KEYS * 2, "arbiter_location.invalid_credentials"),
        ("sftp:storage.example:a", "ssh-ed25519 hidden", "backup_setup.not_ssh_key"),
        ("sftp:storage.example:a", "HOST_KEY=MD5:hidden", "backup_setup.not_ssh_key"),
        ("/mnt/backup", KEYS, "backup_setup.no_credentials_needed"),
    ],
)
def test_an_error_does_not_quote_the_file(tmp_path: Path, repository: str, text: str, code: str) -> None:
    with pytest.raises(Refused, match=pattern(code)) as error:
        read_secret_files(repository, None, save(tmp_path, text))
    assert "hidden" not in str(error.value)
