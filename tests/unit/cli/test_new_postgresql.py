"""Tests for ``hasys new postgresql``: the checks before it touches a disk, and the validity of its manifest."""

from pathlib import Path
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from hasys.api.schema.kinds import ref_of
from hasys.api.schema.manifest import load
from hasys.api.schema.validation import check_object
from hasys.model.errors import Refused
from hasys.node.new_services import empty_disk, postgresql
from hasys.resources.postgresql.settings import matches_password
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.new_services import replicated_postgresql, shared_disk_postgresql
from hasys.workflows.per_site_virtual_ips import parse_virtual_address
from tests.support.cli.fixtures import Run
from tests.support.cli.samples import group_manifest
from tests.support.cli.simulated_cluster import SimulatedCluster
from tests.support.cli.simulated_nodes import exited
from tests.support.messages import has_message, pattern

POSTGRES_BIN_DIR = Path("/usr/lib/postgresql/15/bin")


def test_shared_disk_manifest_is_valid_and_has_disk_address_and_database() -> None:
    text = shared_disk_postgresql.render_manifest(
        Path("db.yaml"), "db", ["n1", "n2"], "/dev/sdb", "192.0.2.120/24", 15, POSTGRES_BIN_DIR
    )
    objects = load([("db.yaml", text)]).objects
    assert [fault for obj in objects for fault in check_object(obj)] == []
    assert [ref_of(obj).kind for obj in objects] == ["Group", "SharedDisk", "VirtualIP", "Database"]


@pytest.mark.parametrize("text", ["192.0.2.120", "database.example/24", "192.0.2.120/40", ""])
def test_address_without_prefix_is_refused_with_example(text: str) -> None:
    with pytest.raises(Refused, match=pattern("site_address.prefix_required")):
        parse_virtual_address(text)


def test_regular_file_is_refused_as_disk_and_left_unchanged(tmp_path: Path) -> None:
    file = tmp_path / "letter"
    file.write_text("dear")
    with pytest.raises(Refused, match=pattern("new_service.not_block_device")):
        empty_disk.check_disk_empty_and_unused(str(file))
    assert file.read_text() == "dear"


def test_existing_manifest_is_not_overwritten(hasys: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("os.geteuid", lambda: 0)
    (tmp_path / "db.yaml").write_text("mine")
    result = hasys(
        "new", "postgresql", "--disk", "/dev/null", "--address", "192.0.2.9/24", "--save-to", tmp_path / "db.yaml"
    )
    assert result.exit_code == 1
    assert has_message(result.stderr, "cli_new.file_exists")
    assert (tmp_path / "db.yaml").read_text() == "mine"


def test_password_is_saved_to_pgpass_and_existing_entries_are_kept(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("HOME", str(tmp_path))
    (tmp_path / ".pgpass").write_text("elsewhere:*:*:me:mine\n")
    for password in ("first", "second"):
        file = postgresql.save_password_to_pgpass("fd00::9", password)
    assert (
        file.read_text() == "fd00\\:\\:9:*:*:postgres:second\n# fd00\\:\\:9:*:*:postgres:first\nelsewhere:*:*:me:mine\n"
    )
    assert file.stat().st_mode & 0o777 == 0o600


def test_server_without_postgresql_is_reported_before_anything_is_written(simulated: SimulatedCluster) -> None:
    simulated.nodes.run_command = AsyncMock(return_value=exited(1))
    with pytest.raises(Refused, match="n1"):
        simulated.complete(shared_disk_postgresql.select_servers(simulated.connect(), "/dev/sdb", 15, POSTGRES_BIN_DIR))
    assert simulated.operations()[0].spec.node == "n1"


def test_replicated_manifest_is_valid_and_address_starts_after_database() -> None:
    address = parse_virtual_address("192.0.2.120/24")
    readers = parse_virtual_address("192.0.2.121/24")
    text = replicated_postgresql.render_manifest(
        Path("db.yaml"), "db", ["n2", "n1"], "15/main", address, "Wait", readers
    )
    objects = load([("db.yaml", text)]).objects
    assert [fault for obj in objects for fault in check_object(obj)] == []
    group, database, virtual, reader_group, _, monitor = objects
    assert [(node.name, node.priority) for node in reader_group.group.spec.nodes] == [("n1", 100), ("n2", 90)]
    assert (monitor.monitor.spec.copy.group, monitor.monitor.spec.copy.database) == ("db", "db-server")
    assert [(node.name, node.priority) for node in group.group.spec.nodes] == [("n2", 100), ("n1", 90)]
    spec = database.postgresql.spec
    assert (spec.cluster, spec.first_copy, spec.alone, list(spec.clients)) == (
        "15/main", "n2", pb.PostgreSQLSpec.Wait, ["192.0.2.0/24"],
    )  # fmt: skip
    assert list(virtual.virtual_ip.spec.after) == ["db-server"]


@pytest.mark.parametrize(
    ("clusters", "message"),
    [
        ([], pattern("new_service.no_postgresql_cluster")),
        (["15/main", "15/old"], pattern("new_service.several_clusters", names="15/main, 15/old")),
    ],
    ids=["none", "several"],
)
def test_server_without_exactly_one_cluster_suggests_next_step(
    clusters: list[str], message: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(postgresql, "POSTGRES_CONFIG_DIR", tmp_path)
    monkeypatch.setattr(postgresql.distribution_unit, "list_server_units", list)
    for name in clusters:
        (tmp_path / name).mkdir(parents=True)
        (tmp_path / name / "postgresql.conf").touch()
    with pytest.raises(Refused, match=message):
        postgresql.find_single_cluster()


def test_initial_password_is_not_on_any_command_line(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    """Every user of the machine can see command lines, and PostgreSQL may write statements to its log."""
    recorded_args: list[str] = []
    monkeypatch.setattr(postgresql, "run_command", lambda *args: recorded_args.extend(args) or "t")
    password = postgresql.set_initial_password(
        SimpleNamespace(socket_dir=tmp_path, port=5432, user="root", program=str)
    )
    assert password not in " ".join(recorded_args)
    assert matches_password(recorded_args[-1].split("'")[1], password)


@pytest.mark.parametrize(
    ("existing", "arguments"),
    [
        ("db", ("postgresql", "--address", "192.0.2.9/24", "--apply")),
        ("db", ("postgresql", "--disk", "/dev/null", "--address", "192.0.2.9/24")),
        ("db-read", ("postgresql", "--address", "192.0.2.9/24", "--read-address", "192.0.2.8/24")),
        ("data", ("directory", "/srv/files")),
    ],
)
def test_existing_group_is_not_replaced(
    hasys: Run, simulated: SimulatedCluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch,
    existing: str, arguments: tuple[str, ...],
) -> None:  # fmt: skip
    monkeypatch.setattr("os.geteuid", lambda: 0)
    simulated.apply(group_manifest(existing))
    result = hasys("new", *arguments, "--save-to", tmp_path / "new.yaml")
    assert has_message(result.stderr, "cli_new.group_exists", group=existing)
    assert (result.exit_code, (tmp_path / "new.yaml").exists()) == (1, False)
