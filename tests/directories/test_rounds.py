"""A copy at another site: real workers, disks and programs, and a line that can be cut."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest

from hasys.directories import talk
from hasys.model.copyset import SITE
from tests.directories.stage import Stage, flush, stage, tree, until
from tests.proofs import proves

pytestmark = [
    pytest.mark.skipif(os.geteuid() != 0, reason="mounting needs root"),
    proves("A25"),
]


def apart(s: Stage) -> None:
    """The last node is at another site."""
    *home, far = s.nodes
    for node in s.nodes:
        assert node.settings is not None
        others = home if node is far else [far]
        peers = {
            name: talk.Peer(peer.addresses, peer.port, far=name in {other.name for other in others})
            for name, peer in node.settings.peers.items()
        }
        node.settings = talk.Settings(
            **{name: getattr(node.settings, name) for name in node.settings.__slots__} | {"peers": peers}
        )


@pytest.fixture
def two_sites(tmp_path: Path) -> Iterator[Stage]:
    with stage(tmp_path, 2, round_every=0.5) as s:
        apart(s)
        n1, _ = s.nodes
        (n1.path / "before").write_bytes(b"lay there before hasys" * 1000)
        s.begin()
        yield s


def standing(s: Stage) -> talk.Standing:
    return s.nodes[0].state.nodes.get(s.nodes[-1].name, talk.Standing())


def caught_up(s: Stage) -> None:
    """The copy is as what was written until now."""
    n1, *_, far = s.nodes
    flush(n1.path)
    until(lambda: standing(s).until > 0, "the copy has a whole state", *s.nodes)

    def is_equal() -> bool:
        with suppress(FileNotFoundError):  # A batch is being applied.
            return tree(n1.path) == tree(far.path)
        return False

    until(is_equal, "the copy is the same", *s.nodes)


def test_the_copy_follows_in_rounds_and_is_never_in_the_set(two_sites: Stage) -> None:
    n1, _ = two_sites.nodes
    caught_up(two_sites)
    (n1.path / "folder").mkdir()
    (n1.path / "folder" / "file").write_bytes(os.urandom(3_000_000))
    os.rename(n1.path / "before", n1.path / "folder" / "moved")
    caught_up(two_sites)
    with (n1.path / "folder" / "file").open("r+b") as file:
        file.seek(1_000_000)
        file.write(b"changed")
    caught_up(two_sites)
    until(lambda: standing(two_sites).current, "it is current", n1)
    assert dict(two_sites.store.copies.members) == {"n1": n1.state.life}


def test_while_the_line_is_cut_nothing_waits_and_what_changed_comes_later(two_sites: Stage) -> None:
    n1, dr1 = two_sites.nodes
    caught_up(two_sites)
    before = tree(dr1.path)
    dr1.cable.pull()
    for number in range(200):
        (n1.path / f"file{number}").write_bytes(b"x" * 5000)
    (n1.path / "before").unlink()
    assert tree(dr1.path) == before
    dr1.cable.plug()
    caught_up(two_sites)


def test_the_copy_at_the_other_site_takes_over_and_the_first_one_follows_it(two_sites: Stage) -> None:
    n1, dr1 = two_sites.nodes
    caught_up(two_sites)
    dr1.cable.pull()
    (n1.path / "alone").write_bytes(b"nobody else has this")
    n1.kill()
    two_sites.store.copies = two_sites.store.copies.forcing("n2", ahead=SITE)
    dr1.write()
    (dr1.path / "there").write_bytes(b"written at the other site")
    dr1.cable.plug()
    n1.start()
    until(lambda: (n1.path / "there").exists(), "n1 follows", n1, dr1)
    assert not (n1.path / "alone").exists()
    until(lambda: "FilesSetAside" in {event.kind for event in n1.events}, "what n1 had alone is kept", n1, dr1)
