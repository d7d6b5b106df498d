"""Test that the write watch attributes real writes, on a file system of the test's own."""

import errno
import os
import subprocess
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from pathlib import Path

import pytest

from hasys.comparison import write_watch
from hasys.comparison.write_watch import WriteWatch
from hasys.lab.shell import until
from hasys.linux.fanotify import NameNotifier, WriteNotifier, open_directory
from hasys.linux.fork_log import ForkLog
from hasys.resources.application.cgroup import Cgroup
from tests.support.watched_disk import application_cgroup, mounted_disk

pytestmark = [pytest.mark.lab, pytest.mark.skipif(os.geteuid() != 0, reason="needs root")]


@pytest.fixture
def disk(tmp_path: Path) -> Iterator[Path]:
    with mounted_disk(tmp_path / "image", tmp_path / "root") as root:
        (root / "data").mkdir()
        yield root


@pytest.fixture
def cgroup() -> Iterator[Cgroup]:
    with application_cgroup() as created:
        yield created


@contextmanager
def application(cgroup: Cgroup, directory: Path, *wrapper: str) -> Iterator[Callable[[str], None]]:
    """Yield a function that runs a command in a shell that lives in the cgroup."""
    with subprocess.Popen([*wrapper, "sh"], stdin=subprocess.PIPE, stdout=subprocess.PIPE, cwd=directory) as shell:

        def run(command: str) -> None:
            assert shell.stdin
            assert shell.stdout
            shell.stdin.write(os.fsencode(f"{command}; echo $?\n"))
            shell.stdin.flush()
            assert shell.stdout.readline() == b"0\n"

        run(f"echo $$ >{cgroup.procs_file}")
        yield run


@contextmanager
def watching(disk: Path, cgroup: Cgroup) -> Iterator[Callable[[str], set[str]]]:
    """Yield a function that waits until the application has written a file, and returns all of its files."""
    seen = set[str]()

    def has_seen(file: str) -> bool:
        seen.update(watch.take()[0].get("shop", ()))
        return file in seen

    def wait_for(file: str) -> set[str]:
        until(lambda: has_seen(file), 30, f"the write to {file}", every=0.01)
        return seen

    with closing(WriteWatch(str(disk))) as watch:
        watch.watch({"shop": [cgroup.path.name]}, ["/replica"])
        yield wait_for


@pytest.mark.parametrize("wrapper", [(), ("unshare", "--mount")], ids=["shared namespace", "own namespace"])
def test_only_writes_of_the_group_are_reported(disk: Path, cgroup: Cgroup, wrapper: tuple[str, ...]) -> None:
    with application(cgroup, disk, *wrapper) as run, watching(disk, cgroup) as wait_for:
        (disk / "data/foreign").write_text("x")
        run("mkdir replica logs; echo x >replica/a; echo x >logs/a; echo x >data/\udcb0\udca1; echo x >data/last")
        assert wait_for("/data/last") == {"/data/\udcb0\udca1", "/data/last"}


@pytest.mark.parametrize(
    ("command", "path"),
    [
        ("mv tmp/upload/a data", "/data/a"),
        ("ln tmp/upload/a data", "/data/a"),
        ("mkdir data/empty; mv tmp/upload data", "/data/upload/"),
        ("mkdir -p data/x/y/z; mv tmp/upload/a data/x/y/z", "/data/x/y/z/a"),
        ("unshare --mount cp tmp/upload/a data", "/data/a"),
    ],
    ids=["rename", "link", "directory", "new parents", "short-lived namespace"],
)
def test_file_that_is_put_in_place_is_reported(disk: Path, cgroup: Cgroup, command: str, path: str) -> None:
    with application(cgroup, disk) as run, watching(disk, cgroup) as wait_for:
        run("mkdir -p tmp/upload; echo x >tmp/upload/a; echo x >tmp/foreign; echo x >data/first")
        wait_for("/data/first")  # A write that is read after the move would be reported with the file's new path.
        (disk / "tmp/foreign").rename(disk / "data/foreign")
        run(command)
        assert wait_for(path) == {"/data/first", path}


def test_new_file_is_reported_while_writes_overflow(disk: Path, cgroup: Cgroup) -> None:
    files = [disk / f"load/{number // 4}/{number}" for number in range(30_000)]
    for file in files:
        file.parent.mkdir(parents=True, exist_ok=True)
        file.touch()
    with application(cgroup, disk) as run, watching(disk, cgroup) as wait_for:
        for file in files:
            with file.open("ab") as stream:
                stream.write(b"x")
        run("echo x >data/invoice")
        assert wait_for("/data/invoice") == {"/data/invoice"}


def test_every_short_lived_grandchild_is_attributed(disk: Path, cgroup: Cgroup) -> None:
    with application(cgroup, disk) as run, watching(disk, cgroup) as wait_for:
        run("for n in $(seq 30); do ( (echo x >data/$n); true ); done; echo x >data/last")
        assert len(wait_for("/data/last")) == 31


def test_parent_of_a_reaped_process_is_known() -> None:
    with closing(ForkLog()) as forks:
        with subprocess.Popen(["true"]) as child:
            pass
        assert forks.parent_of(child.pid) == os.getpid()


def test_deleted_directory_and_unsupported_mount_do_not_stop_the_watch(disk: Path, cgroup: Cgroup) -> None:
    with application(cgroup, disk, "unshare", "--mount") as run:
        run("mkdir l u w m; mount -t overlay -o lowerdir=l,upperdir=u,workdir=w overlay m")
        with watching(disk, cgroup) as wait_for:
            run("echo x >m/a; for n in $(seq 20); do mkdir d; echo x >d/a; rm -r d; done; echo x >data/last")
            assert wait_for("/data/last") <= {"/data/last", "/d/a", "/u/a"}


def test_write_on_a_second_disk_has_its_full_path(disk: Path, cgroup: Cgroup, tmp_path: Path) -> None:
    second = mounted_disk(tmp_path / "second", disk / "data/disk")
    with second, application(cgroup, disk) as run, watching(disk, cgroup) as wait_for:
        run("echo x >data/disk/a; echo x >data/a")
        assert wait_for("/data/a") == {"/data/disk/a", "/data/a"}


def test_full_queue_blocks_neither_a_writer_nor_an_unmount(tmp_path: Path) -> None:
    setting = Path("/proc/sys/fs/fanotify/max_queued_events")
    capacity = int(setting.read_text()) if setting.exists() else 16384
    with closing(WriteNotifier()) as notifier, closing(NameNotifier()) as names:
        with mounted_disk(tmp_path / "image", tmp_path / "root") as root:
            notifier.watch_mount(str(root))
            names.watch_file_system(str(root))
            for number in range(capacity + 1):
                (root / str(number)).write_bytes(b"x")
        assert any(notifier.read()[1] for _ in range(capacity))


def test_muted_files_cause_no_events(disk: Path) -> None:
    def write(*names: str) -> list[bytes]:
        for name in names:
            (disk / name).write_text("x")
        return [event.name for event in notifier.read()[0]]

    with closing(WriteNotifier()) as notifier:
        notifier.watch_mount(str(disk))
        (disk / "data/a").write_text("x")
        with open_directory(notifier.read()[0][0].directory, str(disk)) as directory:
            notifier.mute_file(directory, b"a")
            assert write("data/a", "data/b") == [b"b"]
            notifier.mute_directory(directory)
            assert write("data/b", "data/c", "d") == [b"d"]
        notifier.unmute_all()
        assert write("data/a") == [b"a"]


def test_muted_directory_reports_no_names(disk: Path) -> None:
    with closing(NameNotifier()) as notifier:
        notifier.watch_file_system(str(disk))
        (disk / "data/a").touch()
        with open_directory(notifier.read()[0][0].directory, str(disk)) as directory:
            notifier.mute_directory(directory)
        (disk / "data/a").rename(disk / "data/b").rename(disk / "c")
        assert [event.name for event in notifier.read()[0]] == [b"c"]


def test_kernel_without_fanotify_reports_nothing(disk: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def refuse() -> None:
        raise OSError(errno.EINVAL, "Invalid argument")

    monkeypatch.setattr(write_watch, "WriteNotifier", refuse)
    with closing(WriteWatch(str(disk))) as watch:
        watch.watch({"shop": ["shop"]})
        assert watch.take() == ({}, False)
