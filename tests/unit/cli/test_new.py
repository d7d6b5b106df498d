"""``hasys new postgresql``: what it refuses before it touches a disk, and that its manifest can be applied."""

from __future__ import annotations

from pathlib import Path
from types import SimpleNamespace

import pytest

from hasys.api.schema.kinds import ref_of
from hasys.api.schema.manifest import load
from hasys.api.schema.validation import check_alone
from hasys.cli.new import common, copies, disk
from hasys.model.errors import Refused
from hasys.postgresql.settings import is_of
from hasys.v1 import objects_pb2 as pb
from tests.unit.cli.conftest import Run
from tests.unit.cli.fake import FakeCluster, ended

PROGRAMS = Path("/usr/lib/postgresql/15/bin")


def test_its_manifest_is_a_group_with_disk_address_and_database_that_apply_takes() -> None:
    text = disk.manifest(Path("db.yaml"), "db", ["n1", "n2"], "/dev/sdb", "192.0.2.120/24", PROGRAMS)
    objects = load([("db.yaml", text)]).objects
    assert [fault for obj in objects for fault in check_alone(obj)] == []
    assert [ref_of(obj).kind for obj in objects] == ["Group", "SharedDisk", "VirtualIP", "Database"]


@pytest.mark.parametrize("text", ["192.0.2.120", "database.example/24", "192.0.2.120/40", ""])
def test_an_address_without_its_network_is_refused_with_an_example(text: str) -> None:
    with pytest.raises(Refused, match=r"as in 192\.0\.2\.120/24"):
        common.virtual_address(text)


def test_what_is_no_disk_is_refused_and_stays_as_it_is(tmp_path: Path) -> None:
    file = tmp_path / "letter"
    file.write_text("dear")
    with pytest.raises(Refused, match="no block device"):
        disk.checked_disk(str(file))
    assert file.read_text() == "dear"


def test_a_manifest_that_is_there_is_not_overwritten(
    hasys: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("os.geteuid", lambda: 0)
    (tmp_path / "db.yaml").write_text("mine")
    result = hasys(
        "new", "postgresql", "--disk", "/dev/null", "--address", "192.0.2.9/24", "--out", tmp_path / "db.yaml"
    )
    assert result.exit_code == 1
    assert "nothing is overwritten" in result.stderr
    assert (tmp_path / "db.yaml").read_text() == "mine"


def test_the_password_is_where_psql_looks_and_the_users_own_lines_stay(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("HOME", str(tmp_path))
    (tmp_path / ".pgpass").write_text("elsewhere:*:*:me:mine\n")
    for password in ("first", "second"):
        file = common.keep_password("fd00::9", password)
    assert (
        file.read_text() == "fd00\\:\\:9:*:*:postgres:second\n# fd00\\:\\:9:*:*:postgres:first\nelsewhere:*:*:me:mine\n"
    )
    assert file.stat().st_mode & 0o777 == 0o600


@pytest.mark.anyio
async def test_a_server_without_postgresql_is_named_before_anything_is_written(cluster: FakeCluster) -> None:
    cluster.put(pb.Node(metadata=pb.Metadata(name="n1")), pb.Node(metadata=pb.Metadata(name="n2")))
    cluster.changes = [ended("Failed", "exit status 1")]
    with pytest.raises(Refused, match="n1"):
        await disk.ready_servers(cluster, "/dev/sdb", PROGRAMS)
    assert cluster.asked[0].node == "n1"


def test_the_manifest_of_a_copied_database_is_one_that_apply_takes_and_its_address_waits_for_it() -> None:
    address = common.virtual_address("192.0.2.120/24")
    readers = common.virtual_address("192.0.2.121/24")
    text = copies.manifest(Path("db.yaml"), "db", ["n2", "n1"], "15/main", address, "Wait", readers)
    objects = load([("db.yaml", text)]).objects
    assert [fault for obj in objects for fault in check_alone(obj)] == []
    group, database, virtual, reading, _, monitor = objects
    assert [(node.name, node.priority) for node in reading.group.spec.nodes] == [("n1", 100), ("n2", 90)]
    assert (monitor.monitor.spec.copy.group, monitor.monitor.spec.copy.database) == ("db", "db-server")
    assert [(node.name, node.priority) for node in group.group.spec.nodes] == [("n2", 100), ("n1", 90)]
    spec = database.postgresql.spec
    assert (spec.cluster, spec.first_copy, spec.alone, list(spec.clients)) == (
        "15/main", "n2", pb.PostgreSQLSpec.Wait, ["192.0.2.0/24"],
    )  # fmt: skip
    assert list(virtual.virtual_ip.spec.after) == ["db-server"]


@pytest.mark.parametrize(
    ("there", "said"),
    [([], "apt install postgresql, on every server"), (["15/main", "15/old"], "--cluster: 15/main, 15/old")],
)
def test_a_server_without_one_database_says_what_to_type(
    there: list[str], said: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(copies, "ETC", tmp_path)
    for name in there:
        (tmp_path / name).mkdir(parents=True)
        (tmp_path / name / "postgresql.conf").touch()
    with pytest.raises(Refused, match=said):
        copies.only_one()


def test_the_first_password_is_on_no_command_line(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    """Everybody on the machine sees those, and PostgreSQL may write statements into its log."""
    typed: list[str] = []
    monkeypatch.setattr(copies, "run", lambda *words: typed.extend(words) or "t")
    password = copies.first_password(SimpleNamespace(socket=tmp_path, port=5432))
    assert password not in " ".join(typed)
    assert is_of(typed[-1].split("'")[1], password)
