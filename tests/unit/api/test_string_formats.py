"""Test that ``runsIn`` accepts only the cgroup of a single program, because everything in it is killed."""

import pytest

from hasys.api.schema.string_formats import check_cgroup
from tests.support.messages import has_message


@pytest.mark.parametrize(
    "text",
    ["machine.slice/machine-qemu*guest1.scope", "docker/web", "vm", r"machine.slice/machine-qemu\x2d1\x2dweb.scope"],
)
def test_cgroup_of_single_program_is_accepted(text: str) -> None:
    assert check_cgroup(text) == ""


@pytest.mark.parametrize(
    "text", ["*", "system.slice", "/system.slice/", "user.*", "machine.slice/*", "s*slice", "machine.slice/a*"]
)
def test_cgroup_that_holds_several_programs_is_rejected(text: str) -> None:
    assert has_message(check_cgroup(text), "cgroup_path.shared")


@pytest.mark.parametrize("text", ["", "a//b", "../x", "machine.slice/../system.slice", "a b", "[ab]cd"])
def test_invalid_cgroup_path_is_rejected(text: str) -> None:
    assert has_message(check_cgroup(text), "cgroup_path.invalid")
