"""Test the use of a directory repository with the real restic, and each way in which such a repository fails."""

import os
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import nullcontext, suppress
from dataclasses import replace
from pathlib import Path

import pytest

from hasys.directories.paths import RESTORE_MARKER
from hasys.features.backups.restic import errors, reserve
from hasys.features.backups.restic import repository as repository_module
from hasys.features.backups.restic.jobs import MIXED_DATA, SurveyJob, View
from hasys.features.backups.restic.repository import Repository, run_helper
from hasys.model.errors import NotFound
from hasys.model.snapshots import METADATA_PATH, Snapshot
from tests.support.backups.repositories import connect, create_repository, leave_lock, plain_restic
from tests.support.backups.servers import sftp_server
from tests.support.messages import pattern

pytestmark = [pytest.mark.lab, pytest.mark.anyio, pytest.mark.skipif(os.geteuid() != 0, reason="needs root")]


class Site:
    """A directory with a clone, and a repository."""

    def __init__(self, root: Path) -> None:
        self.path, self.storage = str(root / "자료, [a]"), create_repository(root / "repository")
        self.clone, self.target = Path(self.path, ".hasys/files"), root / "target"
        for directory in (self.clone / "sub", root / "metadata", self.target):
            directory.mkdir(parents=True)
        for file in (self.clone / "[x]", self.clone / "sub/b", root / "metadata/kit"):
            file.write_text(file.name)
        self.view = View({self.path: str(self.clone), METADATA_PATH: str(root / "metadata")})
        self.repository = connect(self.storage, root / "secrets", cache=root / "cache")
        self.description = Snapshot(
            "", 1_700_000_000.25, "lab", "web", "1-0", "n2", (self.path,), files=2, size_bytes=4, changed_share=0.5,
            mass_changes=(self.path,), labels={"a": "b,=c"}, directory_files={self.path: 2},
            directory_bytes={self.path: 4},
        )  # fmt: skip

    async def back_up(self, repository: Repository | None = None) -> Snapshot:
        return await (repository or self.repository).back_up(self.description, self.view)


@pytest.fixture
def site(tmp_path: Path) -> Site:
    return Site(tmp_path)


@pytest.fixture
def small_disk(tmp_path: Path) -> Iterator[Path]:
    (tmp_path / "disk").mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=2m", "disk", tmp_path / "disk"], check=True)
    yield tmp_path / "disk"
    subprocess.run(["umount", "-l", tmp_path / "disk"], check=True)


@pytest.fixture
def bystander() -> Iterator[subprocess.Popen[bytes]]:
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as process:
        yield process


async def test_snapshot_has_real_paths_and_its_description(site: Site, tmp_path: Path) -> None:
    os.chown(site.clone, 33, 34)
    snapshot, repository = await site.back_up(), site.repository
    assert await repository.snapshots("web") == [replace(site.description, id=snapshot.id)]
    entries = await repository.list_files(snapshot.id, site.path)
    assert [(entry.path, entry.type) for entry in entries] == [
        (f"{site.path}/[x]", "file"),
        (f"{site.path}/sub", "dir"),
    ]
    assert await repository.read_metadata(snapshot.id, "kit") == b"kit"
    await repository.restore_directories(snapshot.id, {site.path: str(site.target)})
    assert (site.target / "sub/b").read_text() == "b"
    assert site.target.stat().st_uid == 33
    await repository.restore(snapshot.id, tmp_path / "one", [f"{site.path}/[x]"])
    assert os.listdir(f"{tmp_path}/one{site.path}") == ["[x]"]
    plain_restic(site.storage, "restore", "latest", "--target", tmp_path / "plain")
    assert sorted(os.listdir(f"{tmp_path}/plain{site.path}")) == ["[x]", "sub"]


async def test_absent_snapshots_and_files_are_errors(site: Site) -> None:
    site.description = replace(site.description, directory_files={site.path: 3})
    snapshot, repository = await site.back_up(), site.repository
    for backup_id, code in ((snapshot.id, "restic.no_such_file"), ("abcd" * 16, "group_backup.unknown_id")):
        for read in (repository.list_files, repository.dump, lambda i, p: repository.restore(i, site.target, [p])):
            with pytest.raises(NotFound, match=pattern(code)):
                await read(backup_id, "/absent")
    with pytest.raises(errors.RepositoryDamaged, match=pattern("restic.incomplete")):
        await repository.restore_directories(snapshot.id, {site.path: str(site.target)})


async def test_wrong_passphrase_creates_nothing(site: Site, tmp_path: Path) -> None:
    with pytest.raises(errors.WrongPassphrase):
        await connect(site.storage, tmp_path / "other", {"passphrase": "mistyped"}).initialize()


async def test_backup_does_not_create_an_unmounted_repository(site: Site) -> None:
    shutil.rmtree(site.storage)
    with pytest.raises(errors.RepositoryMissing):
        await site.back_up()
    assert not site.storage.exists()


async def test_full_repository_can_be_read_and_emptied(site: Site, small_disk: Path, tmp_path: Path) -> None:
    repository = connect(create_repository(small_disk / "repository"), tmp_path / "other")
    (site.clone / "large").write_bytes(os.urandom(1_300_000))
    first = await site.back_up(repository)
    (site.clone / "large").write_bytes(os.urandom(1_300_000))
    with pytest.raises(errors.RepositoryFull):
        await site.back_up(repository)
    assert await repository.snapshots() == [first]
    await repository.forget([first.id], repack=False)
    await site.back_up(repository)


@pytest.mark.parametrize("kind", ["directory", pytest.param("sftp", marks=pytest.mark.deep)])
async def test_repository_without_a_free_byte_can_be_emptied(
    site: Site, small_disk: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, kind: str
) -> None:
    monkeypatch.setattr(reserve, "RESERVE_BYTES", 100_000)
    storage = create_repository(small_disk / "kim's 백업-1.0")
    with sftp_server(tmp_path) if kind == "sftp" else nullcontext((f"{tmp_path}/served", {})) as (location, files):
        repository = connect(location.replace(f"{tmp_path}/served", str(storage)), tmp_path / "other", files)
        await repository.reserve_space()
        written = (storage / reserve.FILE_NAME).read_bytes()
        await repository.reserve_space()
        assert (storage / reserve.FILE_NAME).read_bytes() == written
        (site.clone / "large").write_bytes(os.urandom(1_000_000))
        old = await site.back_up(repository)
        (site.clone / "large").unlink()  # The old pack still holds the other files.
        kept = await site.back_up(repository)
        with suppress(OSError):
            (small_disk / "filler").write_bytes(bytes(2 << 20))
        (site.clone / "large").write_bytes(os.urandom(500_000))
        with pytest.raises(errors.RepositoryFull):
            await site.back_up(repository)

        await repository.check()
        await repository.forget([old.id])

        assert (storage / reserve.FILE_NAME).stat().st_size == 100_000
        assert [kept, await site.back_up(repository)] in ((found := await repository.snapshots()), found[::-1])
        await repository.check()


async def test_repository_does_not_fill_the_disk_of_the_data(site: Site, small_disk: Path, tmp_path: Path) -> None:
    (small_disk / "clone").mkdir()
    (small_disk / "clone/large").write_bytes(bytes(2_000_000))
    site.view = View({site.path: str(small_disk / "clone")})
    with pytest.raises(errors.RepositoryFull, match=pattern("restic.disk_reserved")):
        await site.back_up(connect(create_repository(small_disk / "repository"), tmp_path / "other"))


async def test_survey_refuses_half_restored_files(site: Site, tmp_path: Path) -> None:
    os.setxattr(site.clone, RESTORE_MARKER, b"")
    result = await run_helper(SurveyJob(site.view, 0.0, str(tmp_path / "survey")), "web", None)
    assert result.status == MIXED_DATA


async def test_cache_gives_way_on_a_full_disk(site: Site, small_disk: Path, tmp_path: Path) -> None:
    repository = connect(site.storage, tmp_path / "other", cache=small_disk / "cache")
    await repository.snapshots()
    assert os.listdir(small_disk / "cache")
    (small_disk / "filler").write_bytes(bytes(1_800_000))
    await site.back_up(repository)
    assert not (small_disk / "cache").exists()


@pytest.mark.parametrize("kind", ["snapshots", "index", "data"])
async def test_cache_that_a_power_loss_has_damaged_is_repaired(site: Site, tmp_path: Path, kind: str) -> None:
    def damage() -> None:
        files = list(tmp_path.glob(f"cache/*/{kind}/*/*"))
        assert files
        for file in files:
            file.write_bytes(bytes(file.stat().st_size))

    snapshot = await site.back_up()
    damage()
    await site.repository.restore_directories(snapshot.id, {site.path: str(site.target)})
    assert (site.target / "sub/b").read_text() == "b"
    damage()
    await site.repository.back_up(site.description, site.view, snapshot.id)


async def test_only_stale_locks_are_removed(site: Site) -> None:
    live = leave_lock(site.storage, "elsewhere", 1)
    with pytest.raises(errors.RepositoryLocked):
        await site.back_up()
    assert await site.repository.snapshots() == []
    live.unlink()
    leave_lock(site.storage, "elsewhere", 1, age=31 * 60)
    leave_lock(site.storage, os.uname().nodename, 1 << 23)
    await site.back_up()
    assert not os.listdir(site.storage / "locks")


async def test_process_with_the_pid_of_a_lock_gets_no_signal(site: Site, bystander: subprocess.Popen[bytes]) -> None:
    leave_lock(site.storage, os.uname().nodename, bystander.pid)
    with pytest.raises(errors.RepositoryLocked):
        await site.back_up()
    assert bystander.poll() is None


async def test_damage_fails_the_check_and_the_restore(site: Site) -> None:
    (site.clone / "large").write_bytes(os.urandom(100_000))
    snapshot = await site.back_up()
    await site.repository.check()
    pack = max(site.storage.glob("data/*/*"), key=os.path.getsize)
    pack.write_bytes(bytes(5000) + pack.read_bytes()[5000:])
    with pytest.raises(errors.RepositoryDamaged):
        await site.repository.check()
    with pytest.raises(errors.RepositoryDamaged):
        await site.repository.restore(snapshot.id, site.target)


async def test_hanging_repository_is_unreachable(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(repository_module, "QUERY_STALL_SECONDS", 1.0)
    [key] = site.storage.glob("keys/*")
    key.unlink()
    os.mkfifo(key)
    with pytest.raises(errors.RepositoryUnreachable, match=pattern("restic.stalled")):
        await site.repository.snapshots()
