"""Pin the drop-ins that block a unit. They outlive an upgrade, and any version must recognize and remove them."""

from pathlib import Path

import pytest

from hasys.features.migration.adoption import units
from hasys.resources.postgresql import distribution_unit
from hasys.resources.systemd_unit import start_blocker
from hasys.util import systemd

ADOPTED = """\
# hasys has taken over the service that this unit managed, and the two must not run together.
# 'hasys protect --from patroni --undo' hands the service back and removes this file.
[Unit]
ConditionPathExists=!{path}

[Service]
Restart=no
KillMode=process
RuntimeDirectoryPreserve=yes
ExecStop=
ExecStopPost=
"""
POSTGRESQL = """\
# Written by hasys, which removes this file when it no longer manages the database.
# Directory: /srv/자료
[Unit]
Description=PostgreSQL (hasys starts it; use 'hasys start', 'hasys stop' and 'hasys postgresql restart')
ConditionPathExists=!{path}
RefuseManualStart=yes

# When hasys stops the server that this unit has started, the unit must neither restart it nor touch the next server.
[Service]
Restart=no
ExecStop=
ExecStopPost=
PIDFile=
"""
UPGRADE = """\
# Made by hasys (shop-n1): dpkg is running, and the group of this service is on another node.
[Unit]
ConditionPathExists=!%t/systemd/system/db.service.d/hasys.upgrade
"""
FILES = {
    "zz-hasys-adopted.conf": ADOPTED,
    "zzz-hasys-postgresql.conf": POSTGRESQL,
    "zzz-hasys-upgrade.conf": UPGRADE,
    "hasys.upgrade": "",
}


def test_drop_ins_keep_their_names_and_contents(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(systemd, "UNIT_DIR", tmp_path)
    monkeypatch.setattr(systemd, "command_line", lambda *_: ("true",))
    data, directory = Path("/srv/자료"), tmp_path / "db.service.d"
    units.block("db", "patroni")
    distribution_unit.disable(data, [distribution_unit.ServerUnit("db.service", data, Path("/bin"))])
    start_blocker.block(tmp_path, "db.service", "shop-n1")
    expected = {name: text.format(path=directory / name) for name, text in FILES.items()}
    assert {file.name: file.read_text("utf-8") for file in directory.iterdir()} == expected
    units.unblock("db")
    distribution_unit.restore(data)
    start_blocker.remove_all(tmp_path, "shop-n1")
    assert not directory.exists()
