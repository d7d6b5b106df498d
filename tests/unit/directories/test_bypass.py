"""A bind mount through which writes would miss the worker is named; a harmless one is not."""

from __future__ import annotations

import pytest

from hasys.directories import bypass
from hasys.model import mounts

ROOT = "1 0 8:1 / / rw shared:1 - ext4 /dev/sda1 rw"
VIEW = "3 1 8:1 /srv /srv ro shared:1 - ext4 /dev/sda1 rw"


@pytest.mark.parametrize("view", ["", VIEW])
@pytest.mark.parametrize(
    ("mount", "source"),
    [
        ("8:1 /srv/uploads /run/ftp rw shared:1", "/srv/uploads"),
        ("8:1 /srv/uploads /run/ftp rw", "/srv/uploads"),
        ("8:1 /srv/app.conf /run/ftp rw shared:1", "/srv/app.conf"),
        ("8:1 /srv /run/ftp rw", "/srv"),
        ("8:1 /srv /run/ftp rw shared:1", None),
        ("8:1 /srv/uploads /run/ftp ro shared:1", None),
        ("8:1 /srv/cache/x /run/ftp rw shared:1", None),
        ("8:1 /srv2 /run/ftp rw", None),
        ("8:2 /srv/uploads /run/ftp rw", None),
    ],
)
def test_a_writable_bind_mount_of_replicated_files_is_named(view: str, mount: str, source: str | None) -> None:
    table = mounts.parse(f"{ROOT}\n2 1 {mount} - ext4 /dev/sda1 rw\n{view}")
    said = bypass.bind_mounts({"/srv": ["cache"]}, table)
    assert said.startswith(f"{source} is also mounted at /run/ftp") if source else not said


def test_a_directory_that_is_a_file_system_of_its_own() -> None:
    own = f"{ROOT}\n2 1 8:2 / /srv rw shared:2 - ext4 /dev/sda2 rw"
    assert not bypass.bind_mounts({"/srv": []}, mounts.parse(own))
    table = mounts.parse(f"{own}\n3 1 8:2 /uploads /run/ftp rw shared:2 - ext4 /dev/sda2 rw")
    assert bypass.bind_mounts({"/srv": []}, table).startswith("/srv/uploads is also mounted at /run/ftp")
