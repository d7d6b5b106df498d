"""Seeded fuzz tests. Set HASYS_FUZZ_ROUNDS for a longer run."""

import os
import random
import re

import pytest

from hasys.features.migration.importing import pacemaker
from hasys.features.migration.importing.pacemaker import PacemakerImport
from hasys.model.errors import Refused
from tests.support.cli.pacemaker_samples import SHOP_CRM, SHOP_XML, SYNTAX_CRM
from tests.unit.features.migration.importing.pacemaker.helpers import crm, faults

ROUNDS = int(os.environ.get("HASYS_FUZZ_ROUNDS", "40"))
ODD_WORDS = [
    "",
    "-inf",
    "0",
    "9" * 5000,
    "²",
    "\0",
    "\\",
    "'",
    "(",
    "]",
    "=",
    ":",
    "/(a*)*b/",
    "rule",
    "é" * 300,
    "{x}",
]


def mutate(text: str, rng: random.Random) -> str:
    """Replace some words, or in XML some names and values, and move or drop some lines."""
    parts = re.split(r'("[^"]*")' if text.startswith("<") else r"([^\s=:]+)", text)
    for _ in range(rng.randint(1, 6)):
        odd = rng.choice(ODD_WORDS)
        word = rng.choice([rng.choice(parts[1::2]), f'"{odd}"' if text.startswith("<") else odd])
        parts[rng.randrange(1, len(parts), 2)] = word
    lines = "".join(parts).split("\n")
    if rng.random() < 0.3:
        lines.insert(rng.randrange(len(lines)), rng.choice([lines.pop(rng.randrange(len(lines))), ""]))
    return "\n".join(lines)


@pytest.mark.parametrize("sample", [SHOP_CRM, SHOP_XML, SYNTAX_CRM], ids=["crm", "xml", "syntax"])
def test_damaged_input_is_refused_or_gives_valid_objects(sample: str) -> None:
    for seed in range(ROUNDS // 2):
        try:
            result = pacemaker.translate(mutate(sample, random.Random(seed)))
        except Refused:
            continue
        assert faults(result) == [], seed


def starts_after(result: PacemakerImport, name: str) -> set[str]:
    """Return the resources that have started before this one may start."""
    specs = {(item["metadata"].get("group"), item["metadata"]["name"]): item["spec"] for item in result.objects}
    found: set[str] = set()
    pending = [name]
    while pending:
        group = result.resources[current := pending.pop()].group
        earlier = {*specs[group, current].get("after", ())}
        earlier |= {key for key, item in result.resources.items() if item.group in specs[None, group].get("needs", ())}
        pending += earlier - found
        found |= earlier
    return found


def test_random_constraints_hold_or_their_resource_is_reported() -> None:
    names = list("abcdefg")
    for seed in range(ROUNDS):
        rng = random.Random(seed)
        kinds = ["order inf", "order inf", "order 0", "colocation inf", "colocation inf", "colocation -inf",
                 "colocation 5", "colocation -5", "location -inf"]  # fmt: skip
        constraints = [(rng.choice(kinds), *rng.sample(names, 2)) for _ in range(rng.randint(1, 9))]
        lines = [f"clone all-{name} {name}" for name in rng.sample(names, rng.choice([0, 0, 1, 2]))]
        for index, (kind, first, second) in enumerate(constraints):
            keyword, score = kind.split()
            operands = f"{first} {score}: n{index % 3 + 1}" if keyword == "location" else f"{score}: {first} {second}"
            lines.append(f"{keyword} c{index} {operands}")
        result = crm("\n".join(lines), " ".join(names))
        assert result.resources.keys() | {item.subject for item in result.losses} >= {*names}, seed
        spec_of = {item["metadata"]["name"]: item["spec"] for item in result.objects if item["kind"] == "Group"}
        for index, (kind, first, second) in enumerate(constraints):
            one, other = (result.resources[name].group if name in result.resources else "" for name in (first, second))
            if kind == "order inf" and other:
                assert first in starts_after(result, second), seed
            elif kind == "location -inf" and one:
                assert f"n{index % 3 + 1}" not in [node["name"] for node in spec_of[one]["nodes"]], seed
            elif kind == "colocation inf" and one:
                follows = spec_of[one].get("placement", {}).get("with") == other
                assert one == other or follows or spec_of[other].get("mode") == "Farm", seed
            elif kind == "colocation -inf" and one and other:
                pairs = ((one, other), (other, one))
                assert any(b in spec_of[a].get("placement", {}).get("apartFrom", ()) for a, b in pairs), seed
