"""Test which mounts keep a disk in use, as determined from the mount table alone."""

from hasys.linux.disks.mounts_holding_disk import find_related_mounts, layers
from hasys.model.mount_table import parse_mountinfo

ROOT = "22 1 254:0 / / rw - ext4 /dev/vda rw\n"
DISK = "30 22 8:16 / /srv/data rw - ext4 /dev/sdb rw\n"


def related_mount_points(
    table: str, *numbers: str, point: str = "", sources: dict[str, str] | None = None
) -> list[str]:
    mounts = find_related_mounts(
        parse_mountinfo(table), numbers or ("8:16",), lambda path: (sources or {}).get(path, ""), point
    )
    return [m.point for m in mounts]


def test_all_mounts_of_disk_are_found_with_nested_mounts_first() -> None:
    nested = (
        "31 30 0:44 / /srv/data/tmp rw - tmpfs tmpfs rw\n32 31 254:0 /home /srv/data/tmp/home rw - ext4 /dev/vda rw\n"
    )
    export = "33 22 8:16 /html /export rw - ext4 /dev/disk/by-id/x rw\n"
    mount_points = related_mount_points(ROOT + DISK + nested + export)
    assert mount_points[:2] == ["/srv/data/tmp/home", "/srv/data/tmp"]
    assert sorted(mount_points[2:]) == ["/export", "/srv/data"]


def test_file_system_with_anonymous_device_number_is_matched_by_source() -> None:
    btrfs = "30 22 0:45 / /srv/data rw - btrfs /dev/mapper/shared rw\n"
    assert related_mount_points(ROOT + btrfs, sources={"/dev/mapper/shared": "8:16"}) == ["/srv/data"]
    assert related_mount_points(ROOT + btrfs, sources={"/dev/mapper/shared": "8:32"}) == []


def test_missing_device_does_not_match_another_missing_device() -> None:
    btrfs = "30 22 0:45 / /home rw - btrfs /dev/root rw\n"
    assert related_mount_points(ROOT + btrfs, "") == []


OVERLAY = "40 22 0:50 / /merged rw - overlay overlay rw,lowerdir=/srv/data/low:/usr,upperdir=/up,workdir=/work\n"


def test_overlay_with_layer_on_disk_and_its_bind_mounts_are_found() -> None:
    bind_mount = (
        "41 22 0:50 /etc /copy rw - overlay overlay rw,lowerdir=/srv/data/low:/usr,upperdir=/up,workdir=/work\n"
    )
    assert sorted(related_mount_points(ROOT + DISK + OVERLAY + bind_mount)) == ["/copy", "/merged", "/srv/data"]


def test_overlay_is_found_by_mount_point_after_disk_was_unmounted() -> None:
    assert related_mount_points(ROOT + OVERLAY, point="/srv/data") == ["/merged"]
    assert related_mount_points(ROOT + OVERLAY, point="/srv/dat") == []
    other = "30 22 8:32 / /srv/data/low rw - ext4 /dev/sdc rw\n"
    assert related_mount_points(ROOT + other + OVERLAY, point="/srv/data") == []


def test_overlay_layers_are_parsed_from_both_option_syntaxes() -> None:
    (mount,) = parse_mountinfo(
        "40 22 0:50 / /m rw - overlay overlay rw,lowerdir+=/a,lowerdir+=/b,datadir+=/c,upperdir=/u,index=off"
    )
    assert layers(mount) == ("/a", "/b", "/c", "/u")


def test_unmount_order_is_kept_when_parent_is_listed_after_child() -> None:
    assert related_mount_points(ROOT + "31 30 8:16 /x /srv/data/x rw - ext4 /dev/sdb rw\n" + DISK) == [
        "/srv/data/x",
        "/srv/data",
    ]
