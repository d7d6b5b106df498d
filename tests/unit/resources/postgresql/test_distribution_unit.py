"""Test how the systemd units of PostgreSQL servers are recognized, disabled and restored."""

from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from hasys.model.unit_status import parse_units
from hasys.resources.driver import PermanentError
from hasys.resources.postgresql import distribution_unit
from hasys.resources.postgresql.distribution_unit import ServerUnit
from hasys.resources.postgresql.pre_adoption_checks import check_unit_options
from hasys.util import systemd


def parse_unit(output: str) -> ServerUnit | None:
    return distribution_unit.parse_unit(*parse_units(output))


def _show(command: str, environment: str = "", files: str = "", name: str = "db.service") -> str:
    """Return what ``systemctl show`` prints for a unit."""
    start = f"{{ path={command.split()[0]} ; argv[]={command} ; ignore_errors=no ; pid=0 ; status=0/0 }}"
    return f"ExecStart={start}\nEnvironment={environment}\nEnvironmentFiles={files}\nId={name}\n"


@pytest.mark.parametrize(
    ("command", "environment", "directory"),
    [
        ("/usr/bin/postmaster -D ${PGDATA}", "PG_OOM_ADJUST_VALUE=0 PGDATA=/var/lib/pgsql/data", "/var/lib/pgsql/data"),
        ("/usr/pgsql-17/bin/postgres -D ${PGDATA}", "PGDATA=/var/lib/pgsql/17/data/", "/var/lib/pgsql/17/data"),
        ("/usr/bin/postgres -D ${PGROOT}/data", 'PGROOT=/srv "NOTE=two words"', "/srv/data"),
        ("/opt/pg/bin/pg_ctl start --pgdata=/srv/a --timeout=300 -w", "PGDATA=/srv/b", "/srv/a"),
        ("/opt/pg/bin/postgres", "PGDATA=/srv/b", "/srv/b"),
    ],
)
def test_directories_come_from_the_command_or_the_environment(command: str, environment: str, directory: str) -> None:
    expected = ServerUnit("db.service", Path(directory), Path(command.split(maxsplit=1)[0]).parent)
    assert parse_unit(_show(command, environment)) == expected


def test_environment_file_takes_precedence(tmp_path: Path) -> None:
    (tmp_path / "default").write_text('# PGDATA=/old\nPGDATA="/srv/new"\n')
    unit = parse_unit(_show("/usr/bin/postgres -D $PGDATA", "PGDATA=/a", f"{tmp_path}/default (ignore_errors=yes)"))
    assert unit is not None
    assert unit.directory == Path("/srv/new")


@pytest.mark.parametrize(
    "command",
    ["/usr/bin/wal-g backup-push ${PGDATA}", "/usr/bin/pg_ctl logrotate", "/usr/bin/pg_ctlcluster 15-main start"],
)
def test_unit_that_starts_no_server_itself_is_ignored(command: str) -> None:
    assert parse_unit(_show(command, "PGDATA=/srv/data")) is None


@pytest.mark.parametrize(
    ("command", "environment", "named"),
    [
        ("/usr/bin/postgres -D /d", "PGPORT=5433", "(port = 5433)"),
        ("/usr/bin/pg_ctl start -D /d -o -p ${PGPORT} -w", "PGPORT=5433", "(port = 5433)"),
        ("/usr/bin/postgres -D /d -c config_file=/etc/pg.conf --ssl=on -h *", "", "(-c config_file, --ssl, -h)"),
        ("/usr/bin/pg_ctl start -D /d -s -o -p ${PGPORT} -w -t 300", "PGPORT=5432", ""),
    ],
)
def test_adoption_is_refused_if_the_unit_changes_a_setting(command: str, environment: str, named: str) -> None:
    cluster: Any = SimpleNamespace(units=[parse_unit(_show(command, environment))], port=5432, config="/d/x.conf")
    try:
        check_unit_options(cluster)
        error = ""
    except PermanentError as e:
        error = str(e)
    assert named in error
    assert bool(error) == bool(named)


def test_only_the_units_of_one_directory_are_disabled_and_restored(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    directories = {"ours.service": tmp_path / "data", "other.service": tmp_path / "data2"}
    reloads: list[str] = []

    def systemctl(action: str, *arguments: str) -> str:
        reloads.extend([action] * (action == "daemon-reload"))
        return "\n".join(_show(f"/bin/postgres -D {directories[name]}", name=name) for name in arguments[2:])

    for name in directories:
        (tmp_path / name).write_text("[Service]\nExecStart=/bin/postgres\n")
    (tmp_path / "unrelated.service").write_text("[Service]\nExecStart=/bin/true\n")
    (tmp_path / "link").symlink_to("data")
    monkeypatch.setattr(distribution_unit, "_systemctl", systemctl)
    monkeypatch.setattr(distribution_unit, "PACKAGE_UNIT_DIRS", ())
    for constant in ("UNIT_DIR", "RUNTIME_DIR"):
        monkeypatch.setattr(systemd, constant, tmp_path)
    for directory in (tmp_path / "link", tmp_path / "link", tmp_path / "data2"):
        distribution_unit.disable(directory, distribution_unit.find_units(directory))
    assert len(reloads) == 2, "a unit that is already disabled costs no reload"
    (drop_in,) = distribution_unit.list_drop_ins(tmp_path / "link")
    assert f"ConditionPathExists=!{drop_in}\n" in drop_in.read_text()
    distribution_unit.restore(tmp_path / "link")
    assert [path.name for path in tmp_path.glob("*.d")] == ["other.service.d"]
