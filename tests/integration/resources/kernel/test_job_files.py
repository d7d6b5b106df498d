"""Test the files of scheduled jobs with real dpkg, on a full disk, and with a process that dies at any step."""

import os
import shlex
import shutil
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path
from unittest.mock import Mock

import pytest

from hasys.model.errors import HasysError
from hasys.model.preparation import CRON_PLACEHOLDER
from hasys.resources.scheduled_jobs import conffiles
from hasys.resources.scheduled_jobs.definitions import export_definitions, install_definitions
from tests.support.job_server import GATE, Server, add_each_kind

PACKAGED = {
    "/etc/cron.d/poller": "@daily www-data poll v1\n",
    "/etc/cron.daily/poller": "#!/bin/sh\necho v1\n",
    "/etc/logrotate.d/poller": "/var/www/v1.log {\n}\n",
}
LOGROTATE_CONFIG = "rotate 4\ntabooext .bak\ninclude /etc/logrotate.d\n"
TABOO = "taboopat + poller #gated-by-hasys\n"
LOGROTATE = shlex.split(os.environ.get("LOGROTATE", "logrotate"))
"""The variable selects another version of the program."""
pytestmark = pytest.mark.lab
needs_dpkg = pytest.mark.skipif(not shutil.which("dpkg"), reason="needs dpkg")
needs_logrotate = pytest.mark.skipif(not shutil.which(LOGROTATE[0]), reason="needs logrotate")


def dpkg(server: Server, *arguments: str) -> str:
    """Run dpkg on the server's directory. A question about a conffile makes it fail."""
    command = ["dpkg", f"--root={server.root}", "--log=/dev/null", "--force-not-root,bad-path", *arguments]
    return subprocess.check_output(command, stdin=subprocess.DEVNULL, text=True)


def install(server: Server, version: int, *options: str) -> None:
    tree = Server(server.root.with_name("package"))
    shutil.rmtree(tree.root)
    for name, text in PACKAGED.items():
        tree.write(name, text.replace("v1", f"v{version}"))
    tree.write("/DEBIAN/conffiles", "".join(f"{name}\n" for name in PACKAGED))
    tree.write(
        "/DEBIAN/control", f"Package: poller\nVersion: {version}\nArchitecture: all\nMaintainer: x\nDescription: x\n"
    )
    (tree.root / "DEBIAN").chmod(0o755)
    subprocess.run(["dpkg-deb", "--build", tree.root], check=True)
    (server.root / "var/lib/dpkg/updates").mkdir(exist_ok=True)
    dpkg(server, *options, "--install", f"{tree.root}.deb")


@pytest.fixture
def active(tmp_path: Path) -> Server:
    server = Server(tmp_path / "n1")
    install(server, 1)
    server.files.take(PACKAGED)
    return server


@needs_dpkg
@pytest.mark.parametrize("is_prepared", [False, True])
def test_upgrade_asks_nothing_and_reaches_the_gated_jobs(active: Server, tmp_path: Path, is_prepared: bool) -> None:
    standby, plain = Server(tmp_path / "n2"), Server(tmp_path / "plain")
    for name in PACKAGED if is_prepared else ():
        standby.write(name, CRON_PLACEHOLDER)
    install(standby, 1, "--force-confold")
    install_definitions(standby.files, export_definitions(active.files))
    for server in (active, standby):
        assert dpkg(server, "--verify", "poller") == ""
        server.files.maintain(PACKAGED)
        install(server, 2)
        assert [Path(f"{server.root}{name}").stat().st_mode & 0o777 for name in PACKAGED] == [0o664, 0o644, 0o644]
        assert server.files.machine.has_changed()
        server.files.maintain(PACKAGED)
        assert ["v2" in definition.text for definition in export_definitions(server.files)[1:]] == [True] * 3
        assert not server.quarantined()
    active.files.release(None, is_holder=True)
    install(plain, 2)
    assert sorted(active.snapshot().values()) == sorted(plain.snapshot().values())
    standby.files.release(None, is_holder=False)
    assert not any("v2" in standby.files.read(job.file) for job in standby.files.list_jobs())


@needs_dpkg
def test_purge_of_the_package_ends_its_jobs(active: Server) -> None:
    dpkg(active, "--purge", "poller")
    active.files.maintain(PACKAGED)
    assert active.files.list_jobs() == []


@needs_dpkg
@pytest.mark.parametrize("name", PACKAGED)
def test_file_that_was_moved_away_runs_again_when_it_returns(active: Server, name: str) -> None:
    before, conffile = export_definitions(active.files), Path(f"{active.root}{name}")
    paused = conffile.rename(active.root / "paused")
    active.files.maintain(PACKAGED)
    assert name not in {job.source for job in active.files.list_jobs()}
    paused.rename(conffile)
    active.files.maintain(PACKAGED)
    assert export_definitions(active.files) == before


@needs_dpkg
def test_jobs_that_the_other_node_has_deleted_do_not_return(active: Server) -> None:
    install_definitions(active.files, [])
    active.files.maintain(PACKAGED)
    assert active.files.list_jobs() == []


@needs_dpkg
def test_edit_of_the_copy_reaches_the_conffile_or_the_quarantine(active: Server) -> None:
    copy, conffile = "/etc/cron.d/hasys-gated-poller", active.root / "etc/cron.d/poller"
    active.write(copy, f"@hourly www-data {GATE}first\n")
    active.files.maintain(PACKAGED)
    assert conffile.read_text() == "@hourly www-data first\n"
    active.write(copy, f"@hourly www-data {GATE}second\n")
    conffile.write_text("@hourly www-data third\n")
    active.files.maintain(PACKAGED)
    assert (active.files.read(copy), active.quarantined()) == (f"@hourly www-data {GATE}third\n", [copy])


@needs_dpkg
def test_mode_that_the_administrator_sets_stays(active: Server) -> None:
    active.files.maintain(PACKAGED)
    conffile = active.root / "etc/cron.d/poller"
    conffile.chmod(0o640)
    assert active.files.machine.has_changed()
    active.files.maintain(PACKAGED)
    assert (conffile.stat().st_mode & 0o777, conffile.read_text()) == (0o640, f"@daily www-data {GATE}poll v1\n")
    assert not conffile.with_name("hasys-gated-poller").exists()


def is_rotated(server: Server, config: str = "/etc/logrotate.conf") -> bool:
    """Return whether logrotate applies the package's rule. It must succeed without a complaint."""
    copy = server.root / "logrotate.conf"
    copy.write_text("missingok\n" + server.files.read(config).replace("include /", f"include {server.root}/"))
    copy.chmod(0o644)
    command = [*LOGROTATE, "--debug", f"--state={server.root}/rotated", copy]
    output = subprocess.check_output(command, stderr=subprocess.STDOUT, text=True)
    assert "error:" not in output.replace("error: error opening state file", "")
    return "rotating pattern: /var/www/v1.log" in output


@needs_dpkg
@needs_logrotate
@pytest.mark.parametrize("has_former_gate", [False, True])
def test_only_the_group_applies_a_packaged_rule(active: Server, has_former_gate: bool) -> None:
    rule = active.root / "etc/logrotate.d/poller"
    rule.chmod(0o664 if has_former_gate else 0o644)
    for _ in range(2):  # logrotate is installed later, and then a new version replaces its configuration.
        active.write("/etc/logrotate.conf", LOGROTATE_CONFIG)
        assert active.files.machine.has_changed()
        active.files.maintain(PACKAGED)
        assert not is_rotated(active)
        assert is_rotated(active, "/etc/hasys-jobs/shop/logrotate.conf")
        assert (rule.stat().st_mode & 0o777, dpkg(active, "--verify", "poller")) == (0o644, "")
        active.files.maintain(PACKAGED)
    rule.chmod(0o640)
    active.files.release(None, is_holder=True)
    assert is_rotated(active)
    assert (active.files.read("/etc/logrotate.conf"), rule.stat().st_mode & 0o777) == (LOGROTATE_CONFIG, 0o640)


@needs_dpkg
def test_rule_keeps_its_former_gate_until_the_new_one_is_written(
    active: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail(*_: object, **__: object) -> None:
        raise PermissionError

    (rule := active.root / "etc/logrotate.d/poller").chmod(0o664)
    active.write("/etc/logrotate.conf", LOGROTATE_CONFIG)
    monkeypatch.setattr(conffiles, "replace_file", fail)
    (gate := active.root / "etc/hasys-jobs/shop/gate").unlink()
    active.files.maintain(PACKAGED)
    assert (rule.stat().st_mode & 0o777, gate.exists()) == (0o664, True)
    active.files.release(None, is_holder=True)
    assert (rule.stat().st_mode & 0o777, rule.read_text()) == (0o644, PACKAGED["/etc/logrotate.d/poller"])


@needs_dpkg
def test_rule_without_any_gate_is_an_error(active: Server, monkeypatch: pytest.MonkeyPatch) -> None:
    active.write("/etc/logrotate.conf", LOGROTATE_CONFIG)
    monkeypatch.setattr(conffiles, "replace_file", Mock(side_effect=PermissionError))
    with pytest.raises(PermissionError):
        active.files.maintain(PACKAGED)


@needs_dpkg
def test_configuration_that_is_off_limits_is_no_gate(active: Server, monkeypatch: pytest.MonkeyPatch) -> None:
    machine, locate = active.files.machine, active.files.machine.locate
    (rule := active.root / "etc/logrotate.d/poller").chmod(0o664)
    off_limits = Mock(is_off_limits=True, is_file=False, entry=None)
    monkeypatch.setattr(machine, "locate", lambda name: off_limits if name == "/etc/logrotate.conf" else locate(name))
    active.files.maintain(PACKAGED)
    assert rule.stat().st_mode & 0o777 == 0o664
    assert not conffiles.needs_stand_in(machine, "/etc/logrotate.d/poller")


@pytest.fixture
def small_disk(tmp_path: Path) -> Iterator[Path]:
    if subprocess.run(["mount", "-t", "tmpfs", "-o", "size=512k", "tmpfs", tmp_path], check=False).returncode:
        pytest.skip("needs the right to mount a tmpfs")
    yield tmp_path
    subprocess.run(["umount", tmp_path], check=True)


def check_failure(root: Path, is_release: bool, attempt: Callable[[Callable[[], None]], bool]) -> bool:
    """Check that no job is lost in an attempt, nor in the release that follows. Return whether it has succeeded."""
    server = Server(root)
    add_each_kind(server)
    server.files.path("/etc/cron.d/linked").unlink()
    server.write("/var/spool/cron/root", personal := "@daily mysqldump x\n@daily fstrim\n")
    server.install("poller", PACKAGED)
    server.write("/etc/logrotate.conf", LOGROTATE_CONFIG)
    before, selection = server.snapshot(), [*server.find().names, *PACKAGED]
    if is_release:
        server.files.take(selection)
    has_succeeded = attempt(
        lambda: server.files.release(None, is_holder=True) if is_release else server.files.take(selection)
    )
    assert server.files.read("/var/spool/cron/root").replace(GATE, "") == personal
    contents = {content.replace(GATE.encode(), b"") for _, content in server.snapshot().values()}
    contents |= {content.replace(TABOO.encode(), b"") for content in contents}
    assert {content for _, content in before.values()} <= contents
    server.open("shop").release(None, is_holder=True)
    assert server.snapshot() == before
    shutil.rmtree(root)
    return has_succeeded


@pytest.mark.parametrize("is_release", [False, True])
def test_full_disk_loses_no_job(small_disk: Path, is_release: bool) -> None:
    free_pages = iter(range(64))

    def attempt(change: Callable[[], None]) -> bool:
        filler, space = small_disk / "filler", os.statvfs(small_disk)
        filler.write_bytes(bytes((space.f_bavail - next(free_pages)) * space.f_frsize))
        try:
            with suppress(OSError, HasysError):
                change()
                return True
            return False
        finally:
            filler.unlink()

    failures = next(n for n in range(64) if check_failure(small_disk / "n1", is_release, attempt))
    assert is_release or failures > 10  # A release first frees the space of the drop-ins.


@pytest.mark.long
@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
@pytest.mark.parametrize("is_release", [False, True])
def test_killed_process_loses_no_job(tmp_path: Path, is_release: bool) -> None:
    limits = iter(range(200))

    def attempt(change: Callable[[], None]) -> bool:
        steps = iter(range(next(limits)))

        def count(event: str, arguments: tuple[str, ...]) -> None:
            if event in ("os.rename", "os.remove") and os.path.lexists(arguments[0]) and next(steps, None) is None:
                os._exit(1)

        if (pid := os.fork()) == 0:
            try:
                sys.addaudithook(count)
                change()
                os._exit(0)
            finally:
                os._exit(2)
        status = os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])
        assert status in (0, 1)
        return status == 0

    assert next(n for n in range(200) if check_failure(tmp_path / "n1", is_release, attempt)) > 10
