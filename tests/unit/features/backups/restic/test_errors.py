"""Test that restic's output is understood, whatever the repository is called."""

import pytest

from hasys.features.backups.restic import errors

OUTPUTS = {
    errors.RepositoryLocked: "unable to create lock in backend: repository is already locked exclusively by PID 1",
    errors.WrongPassphrase: "Fatal: wrong password or no key found",
    errors.RepositoryUnreachable: "read: i/o timeout",
    errors.RepositoryDamaged: "Load(<data/0a1b>, 0, 0) returned error: file does not exist",
}


@pytest.mark.parametrize("path", ["repo", "pos", "repository", "locked", "password", "data", "i", "/o", "/", "repo/"])
def test_path_that_is_part_of_restics_words_hides_no_error(path: str) -> None:
    for kind, output in OUTPUTS.items():
        assert type(errors.classify(f"sftp:vault@host:{path}", output)) is kind


@pytest.mark.parametrize(
    ("location", "output"),
    [
        ("/mnt/damaged", "mkdir /mnt/damaged: input/output error"),
        ("sftp:vault@host:damaged", "Fatal: create repository at sftp:vault@host:damaged failed"),
        ("sftp:vault@host:damaged", "Lstat damaged/keys: bad message"),
        ("rest:https://host:8000/forbidden/", 'Head "https://user:***@host:8000/forbidden/config": bad message'),
        ("s3:host/forbidden", 'Get "https://host/forbidden/?location=": bad message'),
    ],
)
def test_path_is_not_mistaken_for_an_error(location: str, output: str) -> None:
    assert type(errors.classify(location, output)) is errors.RepositoryError


def test_exit_status_identifies_a_lock_in_any_wording() -> None:
    assert type(errors.classify("/mnt/backup", "Fatal: busy", 11)) is errors.RepositoryLocked
