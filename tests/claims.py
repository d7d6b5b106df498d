"""Generate the tables of the feature list and the failover matrix: ``python -m tests.claims``.

tests/claims.toml states each claim, and the ``proves`` marks of the tests say how it is tested.
"""

import tomllib
from collections.abc import Iterable

from tests import ROOT
from tests.proofs import Proof, proofs

CLAIMS = tomllib.loads((ROOT / "tests/claims.toml").read_text("utf-8"))
"""The claims by page, section and ID."""
_NOTICE = "<!-- made by tests/claims.py: change tests/claims.toml or the marks of the tests, then run it -->\n"
_COLUMNS = {"features": ("Feature", "Example"), "matrix": ("Fault", "Required behavior")}
_KINDS_OF_TEST = {
    "pure": ("tests/unit/", "tests/sim/", "tests/scenarios/", "tests/project/", "tests/compatibility/", "tests/fuzz/"),
    "processes": ("tests/",),
    "cluster": ("tests/e2e/",),
    "guests": ("tests/e2e/vm/", "tests/e2e/oldkernel/", "tests/e2e/arm64/", "tests/e2e/arbiter/"),
}
"""The longest matching directory decides."""


def claims_of(page: str) -> dict[str, dict[str, str]]:
    """Return the claims of a page by ID."""
    return {id: claim for section in CLAIMS[page].values() for id, claim in section.items()}


def _kinds(tests: Iterable[Proof]) -> str:
    kinds = {directory: kind for kind, directories in _KINDS_OF_TEST.items() for directory in directories}
    found = {kinds[max(filter(test.file.startswith, kinds), key=len)] for test in tests}
    return ", ".join(kind for kind in _KINDS_OF_TEST if kind in found) or "none"


def _cells(id: str, claim: dict[str, str]) -> list[str]:
    if example := claim.get("example"):
        statement = claim["feature"], f"[{example}](../../examples/{example})"
    else:
        statement = claim["fault"], claim["behavior"]
    tests = _kinds(proofs().get(id, ()))
    return [id.removeprefix("row-"), *statement, f"{tests}. **Gap:** {claim['gap']}" if "gap" in claim else tests]


def render(page: str) -> str:
    """Return the page with its own introduction and current tables."""
    text = (ROOT / f"docs/development/{page}.md").read_text("utf-8").partition(_NOTICE)[0] + _NOTICE
    for title, claims in CLAIMS[page].items():
        text += f"\n## {title}\n\n| ID | {' | '.join(_COLUMNS[page])} | Tests |\n|---|---|---|---|\n"
        text += "".join(f"| {' | '.join(_cells(id, claim))} |\n" for id, claim in claims.items())
    return text


if __name__ == "__main__":
    for page in CLAIMS:
        (ROOT / f"docs/development/{page}.md").write_text(render(page), "utf-8")
