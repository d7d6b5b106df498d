"""Check every model in this directory with spin.

A model declares each broken variant in a comment line such as ``BREAK=2: the leader forgets a former holder``. With
``BREAK`` defined as 0, no assertion may fail. Each declared value must make one fail, which shows that the model needs
that rule.
"""

import re
import shutil
import subprocess
from pathlib import Path

import pytest

MODELS = sorted(Path(__file__).parent.glob("*.pml"))

pytestmark = pytest.mark.skipif(not shutil.which("spin"), reason="needs spin")


def _broken_variants(model: Path) -> list[int]:
    return [int(number) for number in re.findall(r"^\W*BREAK=(\d+): \S", model.read_text(), re.MULTILINE)]


def _verify(model: Path, variant: int, directory: Path) -> str:
    """Return the report of a search for failed assertions. A process may block forever, as a crashed one does."""
    for command in (
        ("spin", f"-DBREAK={variant}", "-a", str(model)),
        ("gcc", "-w", "-DSAFETY", "-DMEMLIM=512", "-o", "pan", "pan.c"),  # Optimizing takes longer than it saves.
        ("./pan", "-E", "-n", "-m1000000", "-w20"),
    ):
        result = subprocess.run(command, cwd=directory, capture_output=True, text=True, timeout=300, check=False)
        assert result.returncode == 0, result.stdout + result.stderr
    return result.stdout


@pytest.mark.parametrize("model", MODELS, ids=lambda model: model.stem)
def test_model_holds_in_every_state(model: Path, tmp_path: Path) -> None:
    report = _verify(model, 0, tmp_path)
    assert "errors: 0" in report, report
    assert not re.search("Search not completed|depth too small", report), report


@pytest.mark.parametrize("model", MODELS, ids=lambda model: model.stem)
def test_model_declares_its_broken_variants(model: Path) -> None:
    used = {int(number) for number in re.findall(r"BREAK *[=!]= *(\d+)", model.read_text())} - {0}
    assert sorted(_broken_variants(model)) == sorted(used) != []


@pytest.mark.parametrize(
    ("model", "variant"),
    [pytest.param(model, n, id=f"{model.stem}-{n}") for model in MODELS for n in _broken_variants(model)],
)
def test_broken_variant_violates_an_assertion(model: Path, variant: int, tmp_path: Path) -> None:
    report = _verify(model, variant, tmp_path)
    assert "assertion violated" in report, report
    assert "invalid array index" not in report, report
