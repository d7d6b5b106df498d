"""The line of a shared disk leaves /etc/fstab and returns to it. Nothing else in the file changes."""

from pathlib import Path

import pytest

from hasys.features.protect.steps.services import fstab
from hasys.linux.disks import non_process_holders
from hasys.model.service_protection import DataDisk

DISK = DataDisk("/dev/disk/by-id/wwn-1", "/srv/db", "xfs", ("noatime", "_netdev"))
NUMBERS = {DISK.device: "8:16", "/dev/disk/by-uuid/ab": "8:16", "/dev/sdc": "8:32", "/dev/sda1": "8:1"}
OTHERS = b"# caf\xe9\n/dev/sda1 / ext4 defaults 0 1\n\n#UUID=ab /srv/db xfs noatime,_netdev\nproc /srv/db2 proc\n"
OWN = b"UUID=ab\t/srv/db/  xfs  defaults,noatime,_netdev  0 2"


@pytest.fixture
def file(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setattr(non_process_holders, "FSTAB", tmp_path / "fstab")
    for module in (fstab, non_process_holders):
        monkeypatch.setattr(module, "number_of", lambda path: NUMBERS.get(path, ""))
    monkeypatch.setattr(fstab, "aliases", lambda number: ("8:32",))
    return tmp_path / "fstab"


def test_file_is_restored_exactly_and_each_step_can_be_repeated(file: Path) -> None:
    file.write_bytes(OTHERS + OWN)
    file.chmod(0o640)
    assert fstab.find_options("/srv/db", "8:16") == DISK.options
    for step, expected in ((fstab.disable, OTHERS + fstab.MARK.encode() + OWN), (fstab.enable, OTHERS + OWN)):
        for _ in range(2):
            step(DISK)
            assert file.read_bytes() == expected
    assert file.stat().st_mode & 0o777 == 0o640


@pytest.mark.parametrize("was_disabled", [True, False])
@pytest.mark.parametrize(
    "line",
    ["UUID=ab /srv/db xfs noauto", "/dev/sdc /mnt xfs noatime,_netdev", "/dev/sdx /srv/db xfs noatime,_netdev"],
    ids=["not at boot", "other path to the LUN", "other disk"],
)
def test_different_line_of_a_standby_is_replaced(file: Path, line: str, was_disabled: bool) -> None:
    file.write_text(line)
    if was_disabled:
        fstab.disable(DISK)
        assert file.read_text() == fstab.MARK + line
    fstab.enable(DISK)
    assert file.read_text() == f"{fstab.MARK}{line}\n{DISK.device} /srv/db xfs noatime,_netdev 0 0\n"


def test_missing_file_is_created_only_for_a_mount(file: Path) -> None:
    fstab.disable(DISK)
    assert not file.exists()
    fstab.enable(DISK)
    assert fstab.find_options("/srv/db", "8:16") == DISK.options
