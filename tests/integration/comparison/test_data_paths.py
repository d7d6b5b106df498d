"""Test which files count as lasting data, and how the searches find them, on a directory tree."""

import os
import pwd
import time
from pathlib import Path

import pytest

from hasys.comparison import owner_search
from hasys.comparison.data_paths import DataScope, list_foreign_spools
from hasys.comparison.group_records import GroupRecord
from hasys.comparison.written_data import SETTLE_SECONDS, WrittenDataTracker
from hasys.features.protect.steps.services.data_search import find_owned_directories

UID = 4321
needs_root = pytest.mark.skipif(os.geteuid() != 0, reason="changes the owners of files")


class Tree:
    """A machine on which a group has been running for an hour."""

    def __init__(self, root: Path) -> None:
        self.root, self.now = root, time.time()
        self.scope = DataScope(["/opt/crm/uploads"], ["/data/skipped", *list_foreign_spools(["a.service"])], str(root))
        self.record = GroupRecord(running_since=self.now - 3600)
        self.tracker = WrittenDataTracker(self.record)
        self.tracker.exclusive_uids = {UID}

    def create(self, path: str) -> Path:
        """Create a file, or a directory if the path ends with a slash. The user owns everything after ``//``."""
        file = self.root / path[1:]
        (file if path.endswith("/") else file.parent).mkdir(parents=True, exist_ok=True)
        if not path.endswith("/"):
            file.write_text("x")
        for owned in [file, *file.parents][: len(Path(path.partition("//")[2]).parts)]:
            os.chown(owned, UID, UID)
        return file

    def settle(self, *written: str) -> list[str]:
        self.tracker.note_writes(self.scope, dict.fromkeys(written, self.now))
        self.tracker.settle(self.scope, self.now + SETTLE_SECONDS + 1)
        return sorted(self.record.written)


@pytest.fixture
def tree(tmp_path: Path) -> Tree:
    return Tree(tmp_path)


def user(home: str, shell: str = "/usr/sbin/nologin") -> pwd.struct_passwd:
    return pwd.struct_passwd(("app", "x", UID, UID, "", home, shell))


@pytest.mark.parametrize(
    "path",
    [
        "/var/log/lastlog", "/var/cache/app/page", "/var/cache/app/pages/1", "/var/tmp/a", "/run/app/state",
        "/opt/crm/app.log.1.gz", "/opt/crm/nohup.out", "/opt/crm/error_log", "/opt/crm/app.pid", "/opt/crm/uploads/1",
        "/opt/crm/__pycache__/a", "/home/app/.cache/a", "/home/app/.bash_history",
        "/var/lib/nginx/body/1", "/var/lib/sudo/ts/app", "/var/lib/logrotate/status", "/var/lib/systemd/timers/a",
        "/var/spool/exim4/db/retry", "/var/spool/postfix/maildrop/A", "/var/mail/admin", "/var/lib/hasys/a",
        "/data/skipped/a", "/var/lib/docker/overlay2/a/diff/b", "/etc/shadow",
        f"/data/docker/overlay2/{'a' * 64}/diff/b", "/opt/crm/app.log.2027-01-01T10:00", "/opt/crm/app.log.1.zip",
    ],
)  # fmt: skip
def test_file_is_not_lasting_data(tree: Tree, path: str) -> None:
    tree.create(path)
    assert tree.settle(path) == []


def test_page_that_tomcat_compiled_is_not_lasting_data(tree: Tree) -> None:
    path = str(Path("/opt/tomcat", "work/Catalina/a.class"))
    tree.create(path)
    assert tree.settle(path) == []


@needs_root
@pytest.mark.parametrize(
    ("path", "root"),
    [
        ("/data//invoices/acme/1.pdf", "/data/invoices"),
        ("/data/invoices/2027/01/1.pdf", "/data/invoices"),
        ("/var/lib/app/db/main.sqlite", "/var/lib/app"),
        ("/var/lib/php//sessions/sess_1", "/var/lib/php/sessions"),
        ("/var/cache//tickets/session_data/1", "/var/cache/tickets/session_data"),
        ("/home//kim/Maildir/new/1", "/home/kim/Maildir"),
        ("/opt//crm/blog/catalog", "/opt/crm/blog"),
        ("/srv/queue/0000.log", "/srv/queue"),
        ("/opt/crm/crm.db", "/opt/crm/crm.db"),
        ("/data/scans/\udcb0\udca1/\udcb0", "/data/scans"),
    ],
)
def test_directory_to_replicate(tree: Tree, path: str, root: str) -> None:
    tree.create(path)
    assert tree.settle(os.path.normpath(path)) == [root]


def test_deleted_file_does_not_count_but_a_renamed_one_does(tree: Tree) -> None:
    os.utime(tree.create("/srv/scratch/README"), (0, 0))
    tree.create("/srv/state/state.json")
    assert tree.settle("/srv/scratch/a", "/srv/state/state.json.tmp") == ["/srv/state"]


def test_moved_directory_counts_if_it_has_data(tree: Tree) -> None:
    for path in ("/srv/albums/17/large/a.jpg", "/srv/runs/17/run.log", "/srv/site/cache/page"):
        tree.create(path)
    assert tree.settle("/srv/albums/17/", "/srv/runs/17/", "/srv/site/cache/", "/srv/gone/") == ["/srv/albums"]


def test_finding_lasts_until_the_newer_files_are_gone(tree: Tree) -> None:
    os.utime(tree.create("/srv/state/README"), (0, 0))
    files = [tree.create("/srv/state/a"), tree.create("/srv/state/sub/b")]
    tree.settle("/srv/state/a")
    for file in files:
        assert list(tree.record.written) == ["/srv/state"]
        file.unlink()
        tree.tracker.forget_resolved(tree.scope)
    assert not tree.record.written


@needs_root
def test_search_finds_a_moved_upload_but_not_a_copy_by_root(tree: Tree) -> None:
    tree.create("/var/tmp//upload").rename(tree.create("/data//uploads/") / "1")
    os.utime(tree.create("/data//saved/table"), (0, 0))
    tree.create("/data//saved/journal")
    tree.create("/data/foreign/1")
    tree.tracker.search(tree.scope, tree.now)
    assert tree.settle() == ["/data/uploads"]


@needs_root
def test_successive_searches_reach_every_directory(tree: Tree, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(owner_search, "MAX_ENTRIES", 10)
    for number in range(20):
        tree.create(f"/data/foreign/{number}/file")
    tree.create("/data/a/b/c//invoices/1")
    for _ in range(5):
        tree.tracker.search(tree.scope, tree.now)
    assert tree.settle() == ["/data/a/b/c/invoices"]


@needs_root
def test_proposal_gets_the_directories_of_the_users(tree: Tree) -> None:
    others = ("/var/lib//unused/", "/var/lib//db.bak/1", "/backup//db/1", "/home//app/notes/1", "/srv//app/logs/1")
    for path in ("/data//invoices/1", "/data//empty/", "/data/foreign/1", *others):
        tree.create(path)
    (tree.root / "data/invoices/link").symlink_to("../foreign")
    assert set(find_owned_directories(tree.scope, [user("/home/app", "/bin/sh")])) == {"/data/invoices", "/data/empty"}
