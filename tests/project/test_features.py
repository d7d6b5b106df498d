"""Check that docs/development/features.md is complete and claims no more than its examples and tests demonstrate."""

import re

import pytest

from tests import ROOT
from tests.e2e.matrix.table import Row, feature_rows

IDS = [
    *(f"A{n}" for n in range(1, 31)),
    *(f"B{n}" for n in range(1, 13)),
    *(f"C{n}" for n in range(1, 12)),
    *(f"D{n}" for n in range(1, 10)),
    "E1",
    "E2",
    "E3",
    "E5",
    *(f"F{n}" for n in range(1, 17)),
    "I6",
    "J2",
    "J4",
    "J5",
    "J6",
    "J7",
    "J8",
    "J9",
    "J10",
    "K1",
    "K2",
    "K3",
    "K4",
    "K5",
    "K6",
    "K7",
    "K9",
    "K10",
]
FEATURES = feature_rows()


def test_every_feature_is_listed_in_order() -> None:
    assert [f.id for f in FEATURES] == IDS


@pytest.mark.parametrize("feature", FEATURES, ids=lambda f: f.id)
def test_feature_is_proven_or_states_what_is_missing(feature: Row) -> None:
    assert re.fullmatch(r"proven|(partly|not yet): .+", feature.state)
    if not feature.state.startswith("not yet"):
        assert feature.tests
        assert feature.example


def test_referenced_examples_match_example_files() -> None:
    referenced = {feature.example for feature in FEATURES if feature.example}
    assert referenced == {path.name for path in (ROOT / "examples").glob("*.yaml")}
