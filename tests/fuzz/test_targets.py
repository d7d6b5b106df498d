"""Check that every decoder rejects mutated inputs, random bytes and earlier findings only in its documented way."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tests.fuzz import scratch
from tests.fuzz.strategies import mutated, random_bytes
from tests.fuzz.targets import TARGETS

REGRESSIONS = Path(__file__).parent / "regressions"
"""The inputs that once exposed a bug, in one subdirectory per target."""


@pytest.fixture(scope="module", autouse=True)
def scratch_directory() -> Iterator[None]:
    with scratch.directory():
        yield


each_target = pytest.mark.parametrize("name", list(TARGETS))


@each_target
def test_seeds_and_regression_inputs_pass(name: str) -> None:
    target = TARGETS[name]
    inputs = target.seeds()
    inputs += [file.read_bytes() for file in sorted((REGRESSIONS / name).glob("*"))]
    assert inputs
    for data in (*inputs, b""):
        target.run(data)


@each_target
@given(edits=st.data())
@settings(max_examples=60, deadline=None)
def test_mutated_inputs_are_accepted_or_rejected_as_documented(name: str, edits: st.DataObject) -> None:
    target = TARGETS[name]
    target.run(edits.draw(mutated(target.seeds())))


@each_target
@given(data=random_bytes)
@settings(max_examples=40, deadline=None)
def test_random_bytes_are_rejected_as_documented(name: str, data: bytes) -> None:
    TARGETS[name].run(data)


def test_scratch_files_are_removed_after_run() -> None:
    with scratch.directory():
        file = scratch.path("plan.json")
        file.touch()
    assert not file.parent.exists()


def test_each_scratch_directory_is_prepared_for_targets() -> None:
    for _ in range(2):
        with scratch.directory():
            TARGETS["kept"].run(b"{}")


def test_every_regression_directory_belongs_to_target() -> None:
    assert {entry.name for entry in REGRESSIONS.iterdir() if entry.is_dir()} <= set(TARGETS)
