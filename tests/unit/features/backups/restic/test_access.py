"""Test which locations and credentials reach restic. No test starts it."""

from pathlib import Path

import pytest

from hasys.features.backups.restic.access import build_access
from hasys.features.backups.restic.errors import SecretsMissing
from hasys.model.backup_location import check_location
from tests.support.messages import pattern

S3 = "s3:http://127.0.0.1:9/bucket"


@pytest.fixture
def secrets(tmp_path: Path) -> Path:
    (tmp_path / "passphrase").write_text("phrase")
    return tmp_path


@pytest.mark.parametrize(
    "location",
    [
        "",
        "relative",
        "/",
        "/./",
        "/a/../srv",
        "/a\n",
        "rclone:a:b",
        "sftp:-oX:/a",
        "sftp:u:pw@h:/a",
        "rest:https://u:pw@h/",
    ],
)
def test_unsafe_location_is_refused(location: str) -> None:
    assert check_location(location)


def test_s3_needs_keys_of_its_own(secrets: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "inherited")
    (secrets / "environment").write_text("AWS_ACCESS_KEY_ID=a\nAWS_SECRET_ACCESS_KEY=")
    with pytest.raises(SecretsMissing, match=pattern("restic.no_s3_keys")):
        build_access(S3, secrets)


def test_credentials_set_only_known_variables(secrets: Path) -> None:
    (secrets / "environment").write_text("AWS_ACCESS_KEY_ID=a\nAWS_SECRET_ACCESS_KEY=b\nRESTIC_PASSWORD_COMMAND=id")
    options, environment = build_access(S3, secrets)
    assert (options, environment["AWS_SECRET_ACCESS_KEY"]) == ([], "b")
    assert "RESTIC_PASSWORD_COMMAND" not in environment


def test_secrets_of_another_repository_are_not_used(secrets: Path) -> None:
    (secrets / "repository").write_text("/a")
    with pytest.raises(SecretsMissing):
        build_access("/b", secrets)
