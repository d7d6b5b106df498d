"""Test that a bind mount whose writes would bypass the worker is reported, and that a harmless one is not."""

import pytest

from hasys.directories.storage import bypassing_writer_detection
from hasys.model import mount_table
from tests.support.messages import starts_with_message

ROOT_MOUNT = "1 0 8:1 / / rw shared:1 - ext4 /dev/sda1 rw"
VIEW_MOUNT = "3 1 8:1 /srv /srv ro shared:1 - ext4 /dev/sda1 rw"


@pytest.mark.parametrize("view", ["", VIEW_MOUNT])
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
        ("8:1 /srv/.hasys/drill /run/ftp rw", None),
        ("8:1 /srv2 /run/ftp rw", None),
        ("8:2 /srv/uploads /run/ftp rw", None),
    ],
)
def test_writable_bind_mount_of_replicated_files_is_reported(view: str, mount: str, source: str | None) -> None:
    table = mount_table.parse_mountinfo(f"{ROOT_MOUNT}\n2 1 {mount} - ext4 /dev/sda1 rw\n{view}")
    message = bypassing_writer_detection.describe_bind_mounts({"/srv": ["cache"]}, table)
    assert (
        starts_with_message(message, "directory_bypass.bind_mount", source=source, point="/run/ftp")
        if source
        else not message
    )


def test_bind_mount_is_reported_when_directory_is_its_own_file_system() -> None:
    own = f"{ROOT_MOUNT}\n2 1 8:2 / /srv rw shared:2 - ext4 /dev/sda2 rw"
    assert not bypassing_writer_detection.describe_bind_mounts({"/srv": []}, mount_table.parse_mountinfo(own))
    table = mount_table.parse_mountinfo(f"{own}\n3 1 8:2 /uploads /run/ftp rw shared:2 - ext4 /dev/sda2 rw")
    assert starts_with_message(
        bypassing_writer_detection.describe_bind_mounts({"/srv": []}, table),
        "directory_bypass.bind_mount",
        source="/srv/uploads",
        point="/run/ftp",
    )
