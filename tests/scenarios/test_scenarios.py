"""Test that the commands of each file in ``data`` produce exactly its recorded output and never violate an
invariant.
"""

from pathlib import Path

import pytest

from tests.scenarios.language import run_scenario

FILES = sorted((Path(__file__).parent / "data").glob("*.txt"))


@pytest.mark.parametrize("path", FILES, ids=[path.stem for path in FILES])
def test_scenario_matches_recorded_output(path: Path, request: pytest.FixtureRequest) -> None:
    actual = run_scenario(path)
    if request.config.getoption("--rewrite", default=False):
        path.write_text(actual)
    assert actual == path.read_text()
