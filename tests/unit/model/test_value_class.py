"""Test that ``value_class`` behaves like the frozen dataclass that it replaces."""

import operator
from dataclasses import asdict, dataclass, field, replace
from itertools import product

import pytest

from hasys.model.value_class import ordered_value_class, value_class


def build_values(decorator) -> list:
    @decorator
    class Empty:
        pass

    @decorator
    class Single:
        number: int

    @decorator
    class Twin:
        number: int

    @decorator
    class Derived(Single):
        names: tuple[str, ...] = field(default_factory=tuple)
        note: str = field(default="", compare=False)
        secret: str = field(default="", repr=False)

    @decorator
    class Printed:
        number: int

        def __repr__(self) -> str:
            return "custom"

    derived = Derived(1, ("a",))
    variants = [replace(derived, **change) for change in ({}, {"note": "x"}, {"secret": "x"}, {"number": 2})]
    return [Empty(), Empty(), Single(1), Single(1), Single(2), Twin(1), Derived(1), Printed(1), derived, *variants]


@pytest.mark.parametrize("observe", [repr, hash, asdict, lambda value: value.__match_args__])
def test_values_look_like_those_of_a_frozen_dataclass(observe) -> None:
    expected = build_values(dataclass(frozen=True, slots=True))
    assert list(map(observe, build_values(value_class))) == list(map(observe, expected))


def test_values_compare_like_those_of_a_frozen_dataclass() -> None:
    def compare(values: list) -> list[tuple[bool, bool]]:
        return [(left == right, left != right) for left, right in product([*values, (1,), None], repeat=2)]

    assert compare(build_values(value_class)) == compare(build_values(dataclass(frozen=True, slots=True)))


@pytest.mark.parametrize("operation", [operator.lt, operator.le, operator.gt, operator.ge])
def test_ordered_values_sort_like_those_of_an_ordered_dataclass(operation) -> None:
    def attempt(left, right) -> bool | None:
        try:
            return operation(left, right)
        except TypeError:
            return None

    def compare(decorator) -> list[bool | None]:
        return [attempt(left, right) for left, right in product(build_values(decorator), repeat=2)]

    assert compare(ordered_value_class) == compare(dataclass(frozen=True, slots=True, order=True))


def test_values_have_no_dictionary() -> None:
    assert not any(hasattr(value, "__dict__") for value in build_values(value_class))
