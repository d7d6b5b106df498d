"""Test how the holders of a disk that are not processes are found in the kernel's tables."""

from pathlib import Path

import pytest

from hasys.linux.disks import non_process_holders
from hasys.linux.disks.process_holders import OpenFile, _is_dead_or_hung, is_hung_after_kill
from hasys.model.mount_table import parse_mountinfo
from tests.support.messages import english


def test_attached_loop_image_is_reported_with_detach_command(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for loop, image in (("loop9007", "/srv/data/vm/in.img"), ("loop9008", "/srv/database/x.img"), ("loop9009", "")):
        (tmp_path / loop / "loop").mkdir(parents=True)
        (tmp_path / loop / "loop/backing_file").write_text(f"{image}\n")
    monkeypatch.setattr(non_process_holders, "BLOCK", tmp_path)
    assert list(non_process_holders.describe_loop_devices("8:16", ["/srv/data"])) == [
        english("disk_holder.loop_device", image="in.img", name="loop9007")
    ]


def test_only_swap_files_on_the_disk_are_reported(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    swaps = "Filename Type Size Used Priority\n/srv/data/my\\040swap file 1 0 -2\n/dev/sda2 partition 1 0 -3\n"
    (tmp_path / "swaps").write_text(swaps)
    monkeypatch.setattr(non_process_holders, "SWAPS", tmp_path / "swaps")
    monkeypatch.setattr(non_process_holders, "stat_link", lambda path: OpenFile("8:16", 1, "0:0"))
    assert list(non_process_holders.describe_swap_files("8:16", ["/srv/data"])) == [
        english("disk_holder.swap_file", path="/srv/data/my swap")
    ]
    assert list(non_process_holders.describe_swap_files("8:32", ["/srv/data"])) == []


@pytest.mark.parametrize(
    ("line", "source"),
    [
        ("/dev/sdb /srv/data ext4 defaults 0 2", "/dev/sdb"),
        ('UUID="a-b" /mnt ext4 defaults', 'UUID="a-b"'),
        ("/dev/sdc /srv/data ext4 noauto,x-systemd.automount", "/dev/sdc"),
        ("/dev/sdb /srv/data ext4 noauto 0 0", ""),
        ("# /dev/sdb /srv/data ext4", ""),
        ("/dev/sdc /srv ext4 defaults", ""),
        ("/dev/sdc /srv/data/ ext4 defaults", "/dev/sdc"),
    ],
)
def test_fstab_line_that_mounts_the_disk_is_reported(
    line: str, source: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    fstab = tmp_path / "fstab"
    fstab.write_text(f"proc /proc proc defaults 0 0\n\n{line}\n")
    monkeypatch.setattr(non_process_holders, "FSTAB", fstab)
    numbers = {"/dev/sdb": "8:16", "/dev/disk/by-uuid/a-b": "8:16"}
    monkeypatch.setattr(non_process_holders, "number_of", lambda path: numbers.get(path, ""))
    messages = list(non_process_holders.describe_automatic_mounts("8:16", "/srv/data", ()))
    assert messages == ([english("disk_holder.in_fstab", source=source, path=fstab)] if source else [])


def test_mount_point_with_space_is_found_in_fstab(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "fstab").write_text("LABEL=db /srv/my\\040data ext4 defaults\n")
    monkeypatch.setattr(non_process_holders, "FSTAB", tmp_path / "fstab")
    assert list(non_process_holders.describe_automatic_mounts("", "/srv/my data", ()))


def test_paths_that_may_be_on_a_file_server_are_not_accessed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A file server that does not respond would block the whole agent."""
    accessed: list[str] = []
    monkeypatch.setattr(non_process_holders, "number_of", lambda path: accessed.append(path) or "")
    (tmp_path / "fstab").write_text("/net/in.iso /mnt auto loop\n/net/own /srv none bind\n/dev/sdb /srv/b ext4 a\n")
    (tmp_path / "swaps").write_text("Filename\n/net/swap file 1 0 -2\n/dev/sda2 partition 1 0 -3\n")
    monkeypatch.setattr(non_process_holders, "FSTAB", tmp_path / "fstab")
    monkeypatch.setattr(non_process_holders, "SWAPS", tmp_path / "swaps")
    assert list(non_process_holders.describe_automatic_mounts("8:16", "/srv/data", ())) == []
    assert list(non_process_holders.describe_swap_files("8:16", ["/srv/data"])) == []
    assert accessed == ["/dev/sdb", "/dev/sda2"]


def test_automount_at_mount_point_is_reported(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(non_process_holders, "FSTAB", tmp_path / "none")
    table = parse_mountinfo("30 22 0:40 / /srv/data rw - autofs systemd-1 rw\n")
    assert list(non_process_holders.describe_automatic_mounts("8:16", "/srv/data", table)) == [
        english("disk_holder.automount", path="/srv/data")
    ]


@pytest.mark.parametrize(
    ("state", "pending", "expected"),
    [("D", "100", True), ("D", "0", False), ("S", "100", False), ("Z", "0", True)],
)
def test_process_counts_as_ended_only_when_zombie_or_killed_and_hung(state: str, pending: str, expected: bool) -> None:
    assert _is_dead_or_hung(f"Name:\tqemu\nState:\t{state} (x)\nSigPnd:\t{pending}\nShdPnd:\t0\n") is expected


@pytest.mark.parametrize(("state", "flags", "is_hung"), [("D", 0x404, True), ("D", 0x400, False), ("R", 0x404, False)])
def test_process_that_waits_for_a_disk_during_its_exit_is_told_apart(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, state: str, flags: int, is_hung: bool
) -> None:
    (thread := tmp_path / "7/task/7").mkdir(parents=True)
    (thread / "status").write_text(f"State:\t{state} (x)\nSigPnd:\t0\n")
    (thread / "stat").write_text(f"7 (a) b) {state} 1 7 7 0 -1 {flags} 0\n")
    monkeypatch.setattr("hasys.linux.disks.process_holders.PROC", tmp_path)
    assert (is_hung_after_kill(7), is_hung_after_kill(7, or_in_exit=True)) == (False, is_hung)
