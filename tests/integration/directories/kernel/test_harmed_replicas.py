"""Test the repair of replicas that an earlier release has harmed, whichever of them is the primary."""

import os
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from hasys.directories.control_protocol import Verify
from hasys.directories.storage.verification_file import VerificationFile
from hasys.features.backups.restore.objects import opened
from tests.support.directories.clones import open_on_disk
from tests.support.directories.environment import Environment, Node, create_environment, wait_until
from tests.support.directories.inline_loop import InlineLoop
from tests.support.messages import has_message

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="mounting needs root")
MODES = {"small": 0o4755, "large": 0o2755}


@pytest.fixture
def env(tmp_path: Path) -> Iterator[Environment]:
    """Yield two in-sync replicas with a setuid and a setgid program."""
    with create_environment(tmp_path, loss_timeout=1.0, slow_timeout=30.0) as env:
        n1, _ = env.nodes
        for name, size in (("small", 100), ("large", 300_000)):
            (n1.path / name).write_bytes(b"x" * size)
            os.chown(n1.path / name, 33, 33)
            (n1.path / name).chmod(MODES[name])
        env.start()
        env.wait_in_sync(*env.nodes)
        yield env


def _drop_bits(node: Node) -> None:
    with open_on_disk(node.path) as replica:
        for name in MODES:
            (replica / name).chmod(0o755)


def _modes(node: Node, pattern: str = "[a-z]*") -> dict[str, int]:
    with open_on_disk(node.path) as replica:
        return {path.name: path.stat().st_mode & 0o7777 for path in replica.glob(pattern) if path.name in MODES}


def _wait_for_quarantine(env: Environment, node: Node) -> str:
    wait_until(lambda: any(event.kind == "FilesSetAside" for event in node.events), "files are kept", *env.nodes)
    env.wait_in_sync(*env.nodes)
    return next(event.text for event in node.events if event.kind == "FilesSetAside")


def test_standby_gets_its_bits_back_by_one_verification_after_the_upgrade(env: Environment) -> None:
    n1, n2 = env.nodes
    _drop_bits(n2)
    n1.stop()
    with open_on_disk(n1.path) as replica:
        (replica / ".hasys/compared").write_bytes(b"")
    n1.settings = replace(n1.settings, compare_every=3600.0)
    n1.start()
    n1.promote()
    wait_until(lambda: _modes(n2) == MODES, "the Standby is repaired", n1, n2)
    assert (_modes(n1), _modes(n2, ".hasys/kept-*/*")) == (MODES, {})
    with open_on_disk(n1.path) as replica, opened(None, f"{replica}/.hasys") as metadata:
        wait_until(lambda: not VerificationFile(metadata, InlineLoop()).predates_upgrade, "it is not repeated")


@pytest.mark.parametrize("cause", ["verification", "resync"])
def test_bits_that_the_active_lacks_are_kept_and_reported_but_not_added(env: Environment, cause: str) -> None:
    n1, n2 = env.nodes
    _drop_bits(n1)
    if cause == "verification":
        n1.send(Verify())
    else:
        n2.kill()
        (n1.path / "unrelated").touch()
        n1.stop()  # The next worker knows only which directory has changed, and compares all of its entries.
        n1.start()
        n1.promote()
        n2.start()
    report = _wait_for_quarantine(env, n2)
    assert has_message(report, "directory_replica.setid_bits_differed")
    assert "4755 small" in report
    assert _modes(n1) == _modes(n2) == dict.fromkeys(MODES, 0o755)
    assert _modes(n2, ".hasys/kept-*/*") == MODES


def test_quarantined_directory_shares_no_file_with_the_replica(env: Environment) -> None:
    n1, n2 = env.nodes
    (n1.path / "snapshot").mkdir()
    for name in ("first", "second"):
        os.link(n1.path / "small", n1.path / "snapshot" / name)
    with open_on_disk(n1.path) as replica:  # Only a difference that the log does not explain is preserved.
        for name in ("first", "second"):
            (replica / "snapshot" / name).unlink()
        (replica / "snapshot").rmdir()
    n1.send(Verify())
    _wait_for_quarantine(env, n2)
    assert (n2.path / "small").stat().st_nlink == 1
    (n1.path / "small").write_bytes(b"later")
    with open_on_disk(n2.path) as replica:
        first, second = replica.glob(".hasys/kept-*/snapshot/*")
        assert (first.read_bytes(), first.stat().st_mode & 0o7777) == (b"x" * 100, MODES["small"])
        assert first.samefile(second)
