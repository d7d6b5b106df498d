"""Changes that other programs make while hasys does not protect a replica are detected, quarantined and repaired."""

from __future__ import annotations

import os
import subprocess
import time
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from hasys.directories import exposure, holding, talk, watermark
from hasys.directories.inspection import HEARTBEAT_LAG
from hasys.quarantine import Quarantine
from tests.directories.stage import GROUP, Node, Stage, stage, until
from tests.directories.test_rounds import apart

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="mounting needs root")
ORIGINAL, STRAY = b"original" * 50_000, b"stray"


@pytest.fixture
def pair(tmp_path: Path) -> Iterator[Stage]:
    with stage(tmp_path, directories={"data": {"exclude": ("cache",)}}) as s:
        fill(s)
        yield s


def fill(s: Stage) -> None:
    s.begin()
    (s.nodes[0].path / "books").mkdir()
    (s.nodes[0].path / "books/ledger").write_bytes(ORIGINAL)
    (s.nodes[0].path / "note").write_bytes(b"note")
    s.same()


def shut_down(s: Stage) -> None:
    """Stop the workers and remove the views, as a reboot does."""
    for node in s.nodes:
        node.stop()
        exposure.uncover(str(node.path))


def overwrite(node: Node) -> None:
    """Change the contents of a file, but neither its size nor its mtime."""
    file = node.path / "books/ledger"
    before = file.stat()
    with file.open("r+b") as opened:
        opened.write(STRAY)
        opened.flush()
        os.utime(file, ns=(before.st_atime_ns, before.st_mtime_ns))
        os.fsync(opened.fileno())


def data_dir(node: Node) -> Path:
    assert node.settings is not None
    return Path(node.settings.data_dir)


def quarantined(node: Node) -> set[bytes]:
    """Return the contents of the files that the node's quarantine index leads to."""
    index = Quarantine(data_dir(node) / "quarantine")
    until(lambda: bool(index.entries()), "the quarantine has an entry", node)
    return {file.read_bytes() for entry in index.entries() for file in entry.location.rglob("*") if file.is_file()}


def is_modified(node: Node) -> bool:
    assert node.state.notes is not None
    return node.state.notes.modified


def test_a_modified_standby_is_repaired_and_its_changes_are_quarantined(pair: Stage) -> None:
    n1, n2 = pair.nodes
    before = pair.same()
    shut_down(pair)
    overwrite(n2)
    (n2.path / "new").write_bytes(b"new")
    (n2.path / "note").rename(n2.path / "renamed")
    n1.start()
    n2.start()
    assert (is_modified(n1), is_modified(n2)) == (False, True)
    assert [event.kind for event in n2.events].count("ReplicaModified") == 1
    n1.write()
    assert pair.same() == before
    assert quarantined(n2) == {STRAY + ORIGINAL[len(STRAY) :], b"new"}
    until(lambda: not is_modified(n2), "the replica counts again", n2)


def test_an_untouched_replica_stays_in_sync_whatever_happens_in_excluded_directories(pair: Stage) -> None:
    n1, _ = pair.nodes
    (n1.path / "cache").mkdir(exist_ok=True)
    pair.same()
    lives = dict(pair.store.copies.members)
    shut_down(pair)
    for node in pair.nodes:
        (node.path / "cache/local").write_bytes(b"local")
        node.start()
    assert {node.name: node.state.life for node in pair.nodes} == lives
    assert all(node.state.notes is not None and node.state.notes.line for node in pair.nodes)


def test_a_modified_replica_serves_only_when_a_user_chooses_it(pair: Stage) -> None:
    n1, n2 = pair.nodes
    shut_down(pair)
    overwrite(n1)
    n1.start()
    assert "books/ledger changed while hasys did not protect it" in n1.state.trouble
    n1.kill()
    n1.start()
    assert is_modified(n1), "the finding outlives the worker"
    at_site = holding.at_site(data_dir(n1), GROUP)
    assert at_site is not None
    assert at_site.mixed, "'hasys site recover' does not start it"

    n1.say(talk.Write(replace(pair.store.copies, permitted="n1"), 7))
    n1.say(talk.Hold(0))  # The worker answers this after it has handled the order, and only if it still receives.
    until(lambda: any(event.kind == "GoesOn" for event in n1.events), "the order is handled", n1)
    assert any(event.kind == "Holds" for event in n1.events)

    n2.start()
    pair.store.copies = pair.store.copies.forcing("n1")
    n1.write()
    pair.same()
    assert not is_modified(n1)
    assert (n2.path / "books/ledger").read_bytes().startswith(STRAY)
    assert quarantined(n2) == {ORIGINAL}


def test_a_change_after_a_power_loss_is_detected_and_the_workers_own_writes_are_not(tmp_path: Path) -> None:
    with stage(tmp_path) as s:
        n1, n2 = s.nodes
        for node in s.nodes:
            node.insert_disk(64)
        fill(s)
        with (n1.path / "note").open("ab", buffering=0) as note:
            note.write(b" of the last moment")
            os.fsync(note.fileno())
        for node in s.nodes:
            node.kill()
        for node in s.nodes:
            node.lose_power()
        n1.start()  # Like any reboot, this takes longer than the watermark can lag.
        assert n1.state.notes is not None
        assert n1.state.notes.line, n1.told()
        s.permit(n1)
        n1.write()
        until(lambda: is_past_the_watermark(n2), "the time of a reboot has passed")
        overwrite(n2)
        n2.start()
        s.same()
        assert (n2.path / "books/ledger").read_bytes() == ORIGINAL
        assert STRAY + ORIGINAL[len(STRAY) :] in quarantined(n2)


def is_past_the_watermark(node: Node) -> bool:
    metadata = os.open(node.path / ".hasys", os.O_RDONLY)
    try:
        mark = watermark.read(metadata)
    finally:
        os.close(metadata)
    assert mark is not None
    return time.time_ns() > mark.highest + 2 * HEARTBEAT_LAG


def test_a_replica_of_the_previous_release_is_judged_by_the_time_of_its_metadata(pair: Stage) -> None:
    n1, n2 = pair.nodes
    before = pair.same()
    shut_down(pair)
    for node in pair.nodes:
        os.removexattr(node.path / ".hasys", "trusted.hasys.watermark")
    n1.start()
    assert n1.state.notes is not None
    assert n1.state.notes.line, n1.told()
    overwrite(n2)
    n2.start()
    n1.write()
    assert pair.same() == before
    assert quarantined(n2) == {STRAY + ORIGINAL[len(STRAY) :]}


def test_a_modified_replica_at_another_site_is_repaired(tmp_path: Path) -> None:
    with stage(tmp_path, round_every=0.5) as s:
        apart(s)
        home, remote = s.nodes
        (home.path / "books").mkdir()
        (home.path / "books/ledger").write_bytes(ORIGINAL)
        s.begin()
        until(lambda: is_consistent(remote), "the remote replica is consistent", remote)
        remote.stop()
        exposure.uncover(str(remote.path))
        overwrite(remote)
        remote.start()
        until(lambda: "changed while" in remote.told() and is_consistent(remote), "it is repaired", remote)
        assert (remote.path / "books/ledger").read_bytes() == ORIGINAL
        assert quarantined(remote) == {STRAY + ORIGINAL[len(STRAY) :]}


def is_consistent(remote: Node) -> bool:
    notes = remote.state.notes
    return notes is not None and bool(notes.until and notes.line) and not notes.joining and not notes.modified


def test_a_protected_replica_is_not_inspected(pair: Stage) -> None:
    """The change is made past the view, which no program can do by accident. An inspection would find it."""
    _, n2 = pair.nodes
    for node in pair.nodes:
        node.stop()
    n2.spoil("books/ledger")
    n2.start()
    assert not is_modified(n2)


def test_a_process_that_began_before_the_view_was_mounted_keeps_the_replica_out_of_the_set(pair: Stage) -> None:
    _, n2 = pair.nodes
    shut_down(pair)
    with subprocess.Popen(["sh", "-c", "read _; echo late > note"], cwd=n2.path, stdin=subprocess.PIPE) as service:
        n2.launch()
        until(lambda: f"in use by process {service.pid}" in n2.state.trouble, "the process is named", n2)
        assert not n2.state.life
    until(lambda: n2.state.role == talk.Role.RECEIVING, "the replica is taken", n2)
    assert is_modified(n2)
