"""Test that a pipe, a huge file, an include loop or a hung mount neither holds up a replica nor loses settings."""

import os
import re
from collections.abc import Callable
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest

from hasys.features.backups.steps.kit import group_setup
from hasys.features.backups.steps.kit.layout import SettingsFile
from hasys.model.errors import HasysError
from hasys.resources.pooler import primary_session
from hasys.resources.postgresql import distribution_unit, environment_file
from hasys.resources.postgresql.backup import own_command
from hasys.resources.postgresql.configuration import actions, installation, local_files, syntax
from hasys.resources.postgresql.configuration.file_set import AUTO, HBA, IDENT, MAIN, ConfigFile, FileKind
from hasys.resources.postgresql.configuration.publication import Publication
from hasys.resources.postgresql.configuration.sharing import ConfigSharing
from hasys.resources.postgresql.configuration.sharing_state import SharingState
from hasys.resources.postgresql.local_instance_discovery import PostgresCluster
from hasys.resources.postgresql.server import PostgresServer
from hasys.resources.postgresql.settings import ManagedConfig
from hasys.util import name_service
from tests.support.hung_mount import hung_mount

pytestmark = pytest.mark.anyio


@pytest.fixture
def context(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Mock:
    """A replica with valid files, on which PostgreSQL would accept any settings."""
    for module in ("validation", "installation"):
        monkeypatch.setattr(f"hasys.resources.postgresql.configuration.{module}.find_settings_error", lambda *_: "")
    (data := tmp_path / "data").mkdir()
    for name, text in {MAIN: "include_dir '.d'\n", HBA: "local all all peer\n", IDENT: "", AUTO: ""}.items():
        (data / name).write_text(text)
    (data / ".d").mkdir()
    user, files = name_service.find_user(os.geteuid()).pw_name, (data / MAIN, data / HBA, data / IDENT)
    cluster = PostgresCluster(str(data), 15, tmp_path / "bin", data, *files, user, 5432, (tmp_path,), tmp_path / "log")
    context = Mock(cluster=cluster, settings=ManagedConfig(cluster, tmp_path / "run/pg.conf", node="n1"))
    context.node, context.password, context.config_sharing = "n1", "secret", ConfigSharing(context)
    return context


def make_pipe(file: Path) -> None:
    file.unlink(missing_ok=True)
    os.mkfifo(file)


def make_huge(file: Path) -> None:
    file.touch()
    os.truncate(file, 4 << 30)


def make_link_loop(file: Path) -> None:
    file.unlink(missing_ok=True)
    file.symlink_to(file)


FAULTS: dict[str, Callable[[Path], object]] = {
    "pipe": make_pipe,
    "huge file": make_huge,
    "link loop": make_link_loop,
    "long line": lambda file: file.write_text(f"a = '{'b' * (1 << 20)}'\n"),
    "many lines": lambda file: file.write_text("#\n" * (1 << 18)),
}


async def publish(context: Mock) -> list[str]:
    """Let the primary check its files, and return the statements that store a publication."""
    session = AsyncMock()
    session.query.side_effect = lambda sql, *arguments: [("", None)] if arguments else []
    await context.config_sharing.publish(session)
    return [call.args[0] for call in session.query.call_args_list if call.args[0].startswith("alter role")]


async def test_valid_files_are_published(context: Mock) -> None:
    (context.cluster.data / ".d/masked.conf").symlink_to(os.devnull)
    (context.cluster.data / "admins").write_text("ann\n" * 100)
    context.cluster.hba.write_text("local all @admins peer\n" * 5000)
    assert (len(await publish(context)), context.config_sharing.error) == (1, "")


@pytest.mark.parametrize("name", [HBA, AUTO, ".d/a.conf", "node-n1.conf"])
@pytest.mark.parametrize("fault", FAULTS)
async def test_unreadable_file_is_named_and_never_taken_for_an_empty_one(context: Mock, name: str, fault: str) -> None:
    FAULTS[fault](file := context.cluster.data / name)
    assert await publish(context) == []
    assert str(file) in context.config_sharing.error
    files = {MAIN: ConfigFile(FileKind.SETTINGS, "a = 1"), HBA: ConfigFile(FileKind.HBA, "local all all reject")}
    with pytest.raises(HasysError, match=re.escape(str(file))):
        installation.install(context.settings, Mock(), Publication.create("n2", files, None), SharingState())
    with pytest.raises(HasysError, match=re.escape(str(file))):
        await actions.repair_settings(context, {"work_mem": "1MB"}, node_only=False)


def test_unreadable_file_is_neither_left_out_of_a_kit_nor_restored_over(
    context: Mock, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(group_setup, "_open_settings", lambda *_: context.settings)
    monkeypatch.setattr(group_setup, "keep_previous", Mock())
    FAULTS["long line"](file := context.cluster.config)
    with pytest.raises(HasysError, match=re.escape(str(file))):
        group_setup._read_database_settings(Mock(), "15/main")
    saved = {MAIN: SettingsFile("port = 1\n", 0o600, "", "", FileKind.SETTINGS)}
    with pytest.raises(HasysError, match=re.escape(str(file))):  # The node's own paths and addresses would be lost.
        group_setup._install_database_settings(Mock(), "db", "15/main", saved)


async def test_files_that_include_each_other_are_not_read_in_every_order(context: Mock) -> None:
    for number in range(7):
        (context.cluster.data / f".d/{number}.conf").write_text("include_dir '.'\n")
    assert await publish(context) == []
    assert f"{context.cluster.data}/.d" in context.config_sharing.error


def test_archive_command_that_cannot_be_read_is_withheld_in_a_copy(context: Mock) -> None:
    make_huge(context.cluster.data / AUTO)
    context.stanza_ownership.list_foreign_stanzas.return_value = {"original"}
    assert own_command.withhold_own_command(context)


def test_values_of_a_snapshot_are_parsed_before_the_event_loop_gets_it(
    context: Mock, monkeypatch: pytest.MonkeyPatch
) -> None:
    (context.cluster.data / "node-n1.conf").write_text("a = 1\n")
    snapshot = local_files.take_snapshot(context.settings)
    monkeypatch.delattr(syntax, "parse_assignment")
    assert snapshot.values == snapshot.node_overrides == {"a": "1"}


async def test_include_on_a_hung_mount_is_named(context: Mock, tmp_path: Path) -> None:
    context.cluster.config.write_text(f"include '{tmp_path}/nfs/a.conf'\n")
    with hung_mount(tmp_path / "nfs") as mount:
        for _ in range(2):
            assert await publish(context) == []
            assert f"{mount.path}/a.conf" in context.config_sharing.error
        assert len(mount.blocked) == 1


async def test_hung_log_does_not_hold_up_the_report_of_an_exit(context: Mock, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("hasys.resources.postgresql.server.START_LOG_TIMEOUT_SECONDS", 0.1)
    server = PostgresServer(context.cluster, Mock(), Path(), print)
    with hung_mount(context.cluster.log):
        assert await server.last_error() == ""


async def test_hung_program_directory_does_not_hold_up_a_pooler(context: Mock) -> None:
    with hung_mount(context.cluster.bin_dir):
        assert not await primary_session.is_server_up(context, ["127.0.0.1"])
        with pytest.raises(HasysError, match=re.escape(str(context.cluster.bin_dir))):
            await primary_session.open_session(context, Mock(addresses=["127.0.0.1"]), 1).__aenter__()


async def test_pipes_in_place_of_the_files_of_a_server_count_as_empty(context: Mock, tmp_path: Path) -> None:
    data, lock = context.cluster.data, tmp_path / ".s.PGSQL.5432.lock"
    for file in (data / "current_logfiles", context.cluster.log, lock):
        make_pipe(file)
    server = PostgresServer(context.cluster, Mock(), Path(), print)
    server._collector_log.record_start_offset()
    server._remove_lock_files()
    make_pipe(data / "postmaster.pid")
    assert (await server.last_error(), await server._read_pid_file(), lock.exists()) == ("", [], False)


def test_oversized_environment_of_a_server_is_refused(context: Mock, tmp_path: Path) -> None:
    context.cluster.config = tmp_path / MAIN
    (tmp_path / "environment").write_text(f"A = '{'b' * (2 << 20)}'\n")
    with pytest.raises(OSError, match=re.escape(str(tmp_path / "environment"))):
        environment_file.read_variables(context.cluster)


def test_long_line_in_the_environment_of_a_unit_is_skipped(tmp_path: Path) -> None:
    (tmp_path / "env").write_text(f"A={'b' * (1 << 17)}\nPGDATA=/srv/pg\n")
    status = {"Environment": "", "EnvironmentFiles": f"{tmp_path}/env (ignore_errors=no)"}
    assert list(distribution_unit.read_environment(status)) == ["PGDATA"]
