"""Check that each feature and each row of the failover matrix has a test, and that their pages are current."""

import pytest

from tests import ROOT
from tests.claims import CLAIMS, claims_of, render
from tests.proofs import proofs


@pytest.mark.parametrize("page", CLAIMS)
def test_every_claim_has_a_test(page: str) -> None:
    assert claims_of(page).keys() - proofs().keys() == set()


@pytest.mark.parametrize("page", CLAIMS)
def test_page_is_up_to_date(page: str) -> None:
    assert (ROOT / f"docs/development/{page}.md").read_text("utf-8") == render(page), "run python -m tests.claims"
