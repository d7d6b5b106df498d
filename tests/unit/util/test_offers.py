"""An offer releases only its own files, and only to its readers."""

import os
from pathlib import Path

import pytest

from hasys.model.errors import NotFound, Refused
from hasys.util import offers
from hasys.util.offers import DESCRIPTION, Offer
from tests.proofs import proves
from tests.support.messages import pattern


@pytest.fixture
def offer(tmp_path: Path) -> Offer:
    for name in ("app", "secret"):
        (tmp_path / name).mkdir()
        (tmp_path / name / "file").write_text(name)
    offer = Offer(tmp_path, "one")
    offer.publish(["n2"], b"text")
    offer.add_files({f"{tmp_path}/app/{name}": os.geteuid() for name in ("file", "deleted")})
    return offer


def test_reader_gets_ranges_in_any_order(offer: Offer, tmp_path: Path) -> None:
    ranges = [(f"{tmp_path}/app/deleted", 0, 9), (f"{tmp_path}/app/file", 1, 9), (DESCRIPTION, 0, 2)]
    assert offer.read("n2", ranges) == [None, b"pp", b"te"]


@proves("T75")
def test_other_nodes_get_nothing(offer: Offer) -> None:
    with pytest.raises(NotFound):
        offer.read("witness", [(DESCRIPTION, 0, 9)])


def test_offer_ends(offer: Offer, monkeypatch: pytest.MonkeyPatch) -> None:
    offer.withdraw()
    assert not offer.list_readers()
    monkeypatch.setattr(offers, "LIFETIME_SECONDS", 0)
    offer.publish(["n2"], b"text")
    assert not offer.list_readers()


@proves("T75")
def test_other_files_are_refused_also_behind_a_link(offer: Offer, tmp_path: Path) -> None:
    (tmp_path / "app").rename(tmp_path / "old")
    (tmp_path / "app").symlink_to("secret")
    for name in ("secret", "app"):
        with pytest.raises(Refused, match=pattern("preparation.not_offered")):
            offer.read("n2", [(f"{tmp_path}/{name}/file", 0, 9)])
