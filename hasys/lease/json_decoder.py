"""Strict decoding of the JSON in lease datagrams, with exact lengths, exact types and bounded numbers."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, NoReturn

from hasys.model.buckets import from_hex
from hasys.model.errors import Refused
from hasys.model.networks import FaultLevel, InterfaceFault

MAX_TEXT_CHARS = 1_000
"""The maximum length of a string in a datagram."""
MICROS_PER_SECOND = 1_000_000
"""Datagrams carry durations in microseconds."""
_MAX_GROUPS = 2_000


class DatagramRefused(Refused):
    """The only error that a bad datagram causes.

    ``reason`` is one of a few fixed keywords and is used as a counter key.
    """

    def __init__(self, reason: str, detail: str = "") -> None:
        super().__init__(f"lease datagram refused: {reason}{': ' if detail else ''}{detail}")
        self.reason = reason


class JsonDecoder:
    """Validates JSON values. Each method returns the decoded value or raises :class:`DatagramRefused`."""

    def refuse(self, detail: str) -> NoReturn:
        raise DatagramRefused("malformed", detail)

    def fixed_list(self, value: object, count: int, *defaults: object) -> list[Any]:
        """Return a list of exactly ``count`` values. ``defaults`` supplies the trailing values that may be omitted."""
        omitted = count - len(value) if isinstance(value, list) else -1
        if not isinstance(value, list) or not 0 <= omitted <= len(defaults):
            self.refuse(f"expected {count} values")
        return [*value, *defaults[len(defaults) - omitted :]] if omitted else value

    def bounded_list(self, value: object) -> list[Any]:
        if not isinstance(value, list) or len(value) > _MAX_GROUPS:
            self.refuse("expected a list of groups")
        return value

    def rows(self, value: object, *columns: Callable[[object], Any]) -> tuple[Any, ...]:
        """Decode a list of rows, each of which has a group name followed by one value per decoder in ``columns``."""
        rows = []
        for entry in self.bounded_list(value):
            group, *values = self.fixed_list(entry, 1 + len(columns))
            rows.append((self.text(group), *(decode(cell) for decode, cell in zip(columns, values, strict=True))))
        return tuple(rows)

    def interface_faults(self, value: object) -> tuple[InterfaceFault, ...]:
        faults = []
        for entry in self.bounded_list(value):
            interface, level, text, unreachable, gateway = self.fixed_list(entry, 5)
            if type(level) is not int or level not in tuple(FaultLevel):
                self.refuse("expected a fault")
            names = tuple(self.text(name) for name in self.bounded_list(unreachable))
            faults.append(
                InterfaceFault(self.text(interface), FaultLevel(level), self.text(text), names, self.flag(gateway))
            )
        return tuple(faults)

    def text(self, value: object) -> str:
        if not isinstance(value, str) or len(value) > MAX_TEXT_CHARS or not value.isprintable():
            self.refuse("expected a short printable text")
        return value

    def number(self, value: object) -> int:
        if type(value) is not int or not 0 <= value < 1 << 64:
            self.refuse("expected a number")
        return value

    def buckets(self, value: object) -> int:
        try:
            return from_hex(self.text(value))
        except ValueError:
            self.refuse("expected buckets")

    def seconds(self, value: object) -> float:
        return self.number(value) / MICROS_PER_SECOND

    def flag(self, value: object) -> bool:
        if not isinstance(value, bool):
            self.refuse("expected true or false")
        return value
