"""Tests for parsing and querying the kernel's mount table."""

from hasys.model.mount_table import Mount, is_mount_of, mount_at, mounts_under, parse_mountinfo

MOUNTINFO = """\
22 1 254:0 / / rw,relatime shared:1 - ext4 /dev/vda rw
30 22 7:1 / /srv/my\\040data rw,noatime shared:2 master:3 - ext4 /dev/loop1 rw,errors=remount-ro
31 30 0:44 / /srv/my\\040data/tmp rw - tmpfs tmpfs rw
32 22 7:2 / /srv/my rw - xfs /dev/loop2 ro
33 22 7:3 / /srv/my ro - xfs /dev/loop3 rw
no line of the table
"""


def test_mountinfo_is_parsed_with_escapes_and_optional_fields() -> None:
    mounts = parse_mountinfo(MOUNTINFO)
    assert [m.point for m in mounts] == ["/", "/srv/my data", "/srv/my data/tmp", "/srv/my", "/srv/my"]
    assert mounts[1] == Mount("7:1", "/srv/my data", "/dev/loop1", True)
    assert [m.writable for m in mounts] == [True, True, True, False, False]


def test_mount_at_returns_topmost_mount() -> None:
    mount = mount_at(parse_mountinfo(MOUNTINFO), "/srv/my")
    assert mount is not None
    assert mount.source == "/dev/loop3"
    assert mount_at(parse_mountinfo(MOUNTINFO), "/srv") is None


def test_mounts_under_lists_deepest_first_and_excludes_name_prefix_matches() -> None:
    assert [m.point for m in mounts_under(parse_mountinfo(MOUNTINFO), "/srv/my data")] == [
        "/srv/my data/tmp",
        "/srv/my data",
    ]
    assert [m.source for m in mounts_under(parse_mountinfo(MOUNTINFO), "/srv/my")] == ["/dev/loop3", "/dev/loop2"]


def test_device_is_matched_by_number_and_by_name_only_when_it_is_gone() -> None:
    mount = parse_mountinfo(MOUNTINFO)[1]
    assert is_mount_of(mount, "/dev/disk/by-id/x", "7:1")
    assert not is_mount_of(mount, "/dev/loop1", "7:9")
    assert is_mount_of(mount, "/dev/loop1", "")
